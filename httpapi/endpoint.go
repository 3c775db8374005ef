package httpapi

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"net/http"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/google/uuid"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/server/auth"
	"github.com/notifyq/notifyq/internal/server/route"
)

// response is a reply that is ready to be sent.
type response struct {
	route.Reply
	encoded bytes.Buffer
}

// pathID parses the {id} of a job or a redrive.
func pathID(c *route.Call) (uuid.UUID, error) {
	text := c.Request.PathValue("id")
	id, err := uuid.Parse(text)
	if err != nil || len(text) != len(uuid.UUID{}.String()) { // uuid.Parse also accepts braces, urn:uuid: and no hyphens
		return uuid.Nil, invalidRequest("id", "must be a UUID")
	}
	return id, nil
}

// add registers and documents a route that has Serve. huma generates the document but does not parse requests, because it accepts
// duplicate members, case-insensitive names and invalid UTF-8, and echoes submitted values in its errors.
func (a *apiHandler) add(e route.Route) {
	e.MaxBodyBytes = cmp.Or(e.MaxBodyBytes, maxBodyBytes)
	if e.Batch {
		e.MaxBodyBytes = max(maxBatchBytes, a.maxScheduleBytes())
	}

	if e.AnyTenant {
		how := "too"
		if e.Scope == auth.ScopeSchedule {
			how = "instead"
		}
		e.Query = append(e.Query, route.Text("tenant", "Act as this tenant, which requires the tenants scope "+how+". Defaults to the key's tenant, "+
			"or to the default tenant for a key with access to all tenants"))
	}

	a.register(a.document(&e), func(w http.ResponseWriter, r *http.Request) {
		c := a.newCall(&e, r)
		if err := a.authorize(c, r, &e); err != nil {
			a.fail(w, r, err)
			return
		}

		q := a.quotas.forRequest(c.Actor)
		defer q.end()

		done, err := a.respond(w, r, &e, c, q)
		if err != nil {
			a.fail(w, r, err)
			return
		}

		if !done.Sent {
			done.send(w)
		}
	})
}

func (a *apiHandler) newCall(e *route.Route, r *http.Request) *route.Call {
	c := &route.Call{Request: r}
	c.Limit = func() (int, error) { return readLimit(c.Query) }
	c.Bool = func(name string) (bool, error) { return readBool(c.Query, name) }
	c.Decode = func(into any, channels ...notifyq.Channel) error {
		if reflect.TypeOf(into).Elem() != e.Body.Type {
			panic("httpapi: " + e.Op.OperationID + " decodes another type than it declares")
		}

		d := decoder{
			api:         a,
			channels:    slices.Concat(e.Channels, channels),
			response:    e.Body.Response,
			unknownLast: e.UnknownLast,
		}

		return d.decode(c.Body, into)
	}

	return c
}

// respond validates and serves an authorized request.
func (a *apiHandler) respond(w http.ResponseWriter, r *http.Request, e *route.Route, c *route.Call, q *requestQuota) (*response, error) {
	if err := a.admit(w, r, e, c, q); err != nil {
		return nil, err
	}

	ctx, cancel := context.WithTimeout(r.Context(), a.cfg.Timeout+a.cfg.Timeout/10*time.Duration(len(c.Body)>>20))
	defer cancel()

	served := a.served.Load()
	if err := q.acquireSlot(ctx, e, c.Body); err != nil {
		return nil, a.waitError(ctx, served, e.HealthCheck, err)
	}
	defer q.releaseSlot()

	if e.Transfer || e.Slow {
		ctx, cancel = context.WithTimeout(r.Context(), transferTimeout)
		defer cancel()
		c.Response = w
		_ = http.NewResponseController(w).SetWriteDeadline(time.Now().Add(transferTimeout)) // a host's writer may not support it
	}

	ctx, age := notifyq.WithReadAge(ctx)
	warnings := func() string { return "" }
	if changes(e) || e.Warns {
		ctx, warnings = c.Client.WithWarnings(ctx)
	}

	result, err := e.Serve(ctx, c)
	if err == nil || problemFor(err).code != codeUnavailable {
		a.served.Add(1)
	}
	if err != nil {
		return nil, withWarning(a.timeoutError(ctx, e.HealthCheck, err), warnings())
	}

	done := response{Reply: result}
	done.Warning = strings.TrimSpace(done.Warning + " " + warnings())
	if done.Sent {
		return &done, nil
	}

	if age.FromReplica() {
		done.Header = append(done.Header, [2]string{headerReplicaAge, replicaAge(age)})
	}

	done.encode()
	return &done, q.keep(r.Method, done.encoded.Cap())
}

// headerReplicaAge is on every response that came from a replica.
const headerReplicaAge = "Replica-Age"

var replicaAgeHeader = route.Header{
	Name: headerReplicaAge,
	Doc:  "Present if a read replica served the response: the maximum age of the data in seconds, or unknown",
}

func replicaAge(age *notifyq.ReadAge) string {
	most, known := age.Max()
	if !known {
		return "unknown"
	}
	up := most.Truncate(time.Millisecond) + time.Millisecond // round up
	return strconv.FormatFloat(up.Seconds(), 'f', 3, 64)
}

// admit takes a request slot, then reads the query and the body.
func (a *apiHandler) admit(w http.ResponseWriter, r *http.Request, e *route.Route, c *route.Call, q *requestQuota) (err error) {
	if err := q.request.Take(1); err != nil {
		if r.ContentLength != 0 {
			return quotaProblem(err, closing()...)
		}
		return quotaProblem(err)
	}

	c.Query, err = readQuery(r.URL.RawQuery, e.Query)
	if err != nil {
		return err
	}

	c.Body, err = readBody(w, r, e, q)
	if err != nil {
		return err
	}

	var object []byte
	if e.Body == nil || e.Body.File == "" {
		err = checkJSON(c, e)
		object = c.Body
	}
	if err == nil && a.requiresReason(e) && c.Query.Get("dryRun") != "true" {
		err = requireReason(c.Query.Get("reason"), object)
	}
	return err
}

func (done *response) encode() {
	encoder := json.NewEncoder(&done.encoded)
	encoder.SetEscapeHTML(false)

	if err := encoder.Encode(done.Body); err != nil {
		panic(err) // the bodies are structs of strings, numbers and times
	}

	done.encoded.Truncate(done.encoded.Len() - 1) // drop the trailing newline
	done.Body = nil
	var has struct{ Warning json.RawMessage }
	if done.Warning != "" && json.Unmarshal(done.encoded.Bytes(), &has) == nil && has.Warning == nil {
		text, _ := json.Marshal(done.Warning)
		done.encoded.Truncate(done.encoded.Len() - 1)
		done.encoded.WriteString(`,"warning":` + string(text) + "}")
	}
}

func (done *response) send(w http.ResponseWriter) {
	h := w.Header()
	for _, line := range done.Header {
		h.Set(line[0], line[1])
	}

	h.Set("Content-Type", "application/json")
	h.Set("Content-Length", strconv.Itoa(done.encoded.Len()))

	if done.Status != 0 {
		w.WriteHeader(done.Status)
	}

	_, _ = w.Write(done.encoded.Bytes()) // a failed write means that the client is gone
}
