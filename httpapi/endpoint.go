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
	const rule = "must be a UUID"

	// uuid.Parse also accepts braces, urn:uuid: and no hyphens.
	text := c.Request.PathValue("id")
	if len(text) != len(uuid.Nil.String()) {
		return uuid.Nil, invalidRequest("id", rule)
	}

	id, err := uuid.Parse(text)
	if err != nil {
		return uuid.Nil, invalidRequest("id", rule)
	}
	return id, nil
}

// add registers and documents a route that has Serve. huma generates the document but does not parse requests, because it accepts
// duplicate members, case-insensitive names and invalid UTF-8, and echoes submitted values in its errors.
func (a *apiHandler) add(rt route.Route) {
	rt.MaxBodyBytes = cmp.Or(rt.MaxBodyBytes, maxBodyBytes)
	if rt.Batch {
		rt.MaxBodyBytes = max(maxBatchBytes, a.maxScheduleBytes())
	}

	if rt.AnyTenant {
		how := "too"
		if rt.Scope == auth.ScopeSchedule {
			how = "instead"
		}
		doc := "Act as this tenant, which requires the tenants scope " + how + ". Defaults to the key's tenant, " +
			"or to the default tenant for a key with access to all tenants"
		rt.Query = append(rt.Query, route.Text("tenant", doc))
	}

	a.register(a.document(&rt), func(w http.ResponseWriter, r *http.Request) {
		a.serveRoute(w, r, &rt)
	})
}

func (a *apiHandler) serveRoute(w http.ResponseWriter, r *http.Request, rt *route.Route) {
	c := a.newCall(rt, r)
	if err := a.authorize(c, r, rt); err != nil {
		a.fail(w, r, err)
		return
	}

	q := a.quotas.forRequest(c.Actor)
	defer q.end()

	resp, err := a.respond(w, r, rt, c, q)
	if err != nil {
		a.fail(w, r, err)
		return
	}

	if !resp.Sent {
		resp.send(w)
	}
}

func (a *apiHandler) newCall(rt *route.Route, r *http.Request) *route.Call {
	c := &route.Call{Request: r}
	c.Limit = func() (int, error) { return readLimit(c.Query) }
	c.Bool = func(name string) (bool, error) { return readBool(c.Query, name) }
	c.Decode = func(into any, channels ...notifyq.Channel) error {
		if reflect.TypeOf(into).Elem() != rt.Body.Type {
			panic("httpapi: " + rt.Op.OperationID + " decodes another type than it declares")
		}

		d := decoder{
			api:         a,
			channels:    slices.Concat(rt.Channels, channels),
			response:    rt.Body.Response,
			unknownLast: rt.UnknownLast,
		}

		return d.decode(c.Body, into)
	}

	return c
}

// respond validates and serves an authorized request.
func (a *apiHandler) respond(w http.ResponseWriter, r *http.Request, rt *route.Route, c *route.Call, q *requestQuota) (*response, error) {
	if err := a.admit(w, r, rt, c, q); err != nil {
		return nil, err
	}

	ctx, cancel := context.WithTimeout(r.Context(), a.timeoutFor(c.Body))
	defer cancel()

	served := a.served.Load()
	if err := q.acquireSlot(ctx, rt, c.Body); err != nil {
		return nil, a.waitError(ctx, served, rt.HealthCheck, err)
	}
	defer q.releaseSlot()

	if rt.Transfer || rt.Slow {
		ctx, cancel = context.WithTimeout(r.Context(), transferTimeout)
		defer cancel()
		c.Response = w
		_ = http.NewResponseController(w).SetWriteDeadline(time.Now().Add(transferTimeout)) // a host's writer may not support it
	}

	ctx, age := notifyq.WithReadAge(ctx)
	warnings := func() string { return "" }
	if changes(rt) || rt.Warns {
		ctx, warnings = c.Client.WithWarnings(ctx)
	}

	result, err := rt.Serve(ctx, c)
	if err != nil {
		if problemFor(err).code != codeUnavailable {
			a.served.Add(1)
		}
		err = a.timeoutError(ctx, rt.HealthCheck, err)
		return nil, withWarning(err, warnings())
	}
	a.served.Add(1)

	resp := response{Reply: result}
	resp.Warning = strings.TrimSpace(resp.Warning + " " + warnings())
	if resp.Sent {
		return &resp, nil
	}

	if age.FromReplica() {
		resp.Header = append(resp.Header, [2]string{headerReplicaAge, replicaAge(age)})
	}

	resp.encode()
	if err := q.keep(r.Method, resp.encoded.Cap()); err != nil {
		return nil, err
	}

	return &resp, nil
}

// headerReplicaAge is on every response that came from a replica.
const headerReplicaAge = "Replica-Age"

var replicaAgeHeader = route.Header{
	Name: headerReplicaAge,
	Doc:  "Present if a read replica served the response: the maximum age of the data in seconds, or unknown",
}

func replicaAge(age *notifyq.ReadAge) string {
	maxAge, known := age.Max()
	if !known {
		return "unknown"
	}
	up := maxAge.Truncate(time.Millisecond) + time.Millisecond // round up
	return strconv.FormatFloat(up.Seconds(), 'f', 3, 64)
}

// admit takes a request slot, then reads the query and the body.
func (a *apiHandler) admit(w http.ResponseWriter, r *http.Request, rt *route.Route, c *route.Call, q *requestQuota) error {
	if err := q.request.Take(1); err != nil {
		if r.ContentLength != 0 {
			return quotaProblem(err, closing()...)
		}
		return quotaProblem(err)
	}

	var err error
	c.Query, err = readQuery(r.URL.RawQuery, rt.Query)
	if err != nil {
		return err
	}

	c.Body, err = readBody(w, r, rt, q)
	if err != nil {
		return err
	}

	var jsonBody []byte
	if rt.Body == nil || rt.Body.File == "" {
		if err := checkJSON(c, rt); err != nil {
			return err
		}
		jsonBody = c.Body
	}

	if a.requiresReason(rt) && c.Query.Get("dryRun") != "true" {
		return requireReason(c.Query.Get("reason"), jsonBody)
	}
	return nil
}

func (resp *response) encode() {
	encoder := json.NewEncoder(&resp.encoded)
	encoder.SetEscapeHTML(false)
	if err := encoder.Encode(resp.Body); err != nil {
		panic(err) // the bodies are structs of strings, numbers and times
	}

	resp.encoded.Truncate(resp.encoded.Len() - 1) // drop the trailing newline
	resp.Body = nil

	if resp.Warning != "" {
		resp.appendWarning()
	}
}

// appendWarning adds the member "warning" to the encoded body, if that is an object without one.
func (resp *response) appendWarning() {
	var existing struct{ Warning json.RawMessage }
	if err := json.Unmarshal(resp.encoded.Bytes(), &existing); err != nil {
		return
	}
	if existing.Warning != nil {
		return
	}

	text, _ := json.Marshal(resp.Warning)
	resp.encoded.Truncate(resp.encoded.Len() - 1) // drop the closing brace
	resp.encoded.WriteString(`,"warning":` + string(text) + "}")
}

func (resp *response) send(w http.ResponseWriter) {
	h := w.Header()
	for _, line := range resp.Header {
		h.Set(line[0], line[1])
	}

	h.Set("Content-Type", "application/json")
	h.Set("Content-Length", strconv.Itoa(resp.encoded.Len()))

	if resp.Status != 0 {
		w.WriteHeader(resp.Status)
	}

	_, _ = w.Write(resp.encoded.Bytes()) // a failed write means that the client is gone
}
