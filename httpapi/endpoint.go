package httpapi

import (
	"bytes"
	"context"
	"encoding/json"
	"net/http"
	"net/url"
	"reflect"
	"strconv"
	"strings"
	"time"

	"github.com/danielgtaylor/huma/v2"
	"github.com/google/uuid"

	"github.com/notifyq/notifyq"
)

// endpoint describes one route: its access rules, input, responses and implementation. Both the mux and the OpenAPI
// document are built from these values. huma generates the document but does not parse requests, because it accepts
// duplicate members, case-insensitive names and invalid UTF-8, and echoes submitted values in its errors. Requests are
// checked in this order: identity and scope, quota, query, content type and size, JSON syntax, reason, fields.
type endpoint struct {
	op    huma.Operation // method, path, ID and description
	scope Scope
	also  []string // further scopes that are required
	// allTenants rejects callers that are restricted to a tenant.
	allTenants bool
	// sharedWithTenants is like allTenants, unless tenants can have webhook endpoints.
	sharedWithTenants bool
	// anyTenant lets ScopeTenants name a tenant in the query.
	anyTenant bool
	// transfer marks an import or export, which streams rows and may take minutes.
	transfer bool
	// slow gives a change that cannot be split the timeout of a transfer.
	slow bool
	// healthCheck reports every timeout as database_unavailable, which `notifyq check` treats as CRITICAL.
	healthCheck bool
	// grouped marks calls that the client batches, so they need no connection slot.
	grouped bool
	// warns marks a route whose response can have a warning although it is not an operator action.
	warns          bool
	dryRun         bool // it takes an action's body, but needs no reason
	requiresReason bool
	query          []parameter
	body           *bodyType // nil if the route takes no body
	successes      []success
	problems       []int // in addition to the statuses common to all endpoints
	serve          func(ctx context.Context, c *call) (reply, error)
}

// success documents one successful response.
type success struct {
	status  int
	doc     string
	body    any // a value of the response type
	headers map[string]string
}

// call is a request that has passed the common checks.
type call struct {
	client   *notifyq.Client
	actor    string
	query    url.Values
	body     []byte // strict JSON, or nothing where the endpoint allows that
	request  *http.Request
	response http.ResponseWriter // set only for a transfer
	// allTenants means that the caller is not restricted to a tenant.
	allTenants bool
	// actsForTenants means that the caller has ScopeTenants.
	actsForTenants bool
	// listsUsers means that the caller has ScopeRead and ScopeUsers.
	listsUsers bool
	// changesUsers means that the caller has ScopeUsers.
	changesUsers bool
	// tenant is the one that the caller is restricted to.
	tenant string
	// checkItems means that the body is a well-formed batch, but not strict JSON.
	checkItems bool
	// decode fills a pointer to the body's type. The body may name channels, in addition to the server's.
	decode func(into any, channels ...notifyq.Channel) error
}

// reply is a successful response.
type reply struct {
	status  int // 0 is 200
	body    any
	header  [][2]string
	warning string       // with the client's warnings, it becomes the warning member of a body that has none
	sent    bool         // the endpoint has written the response itself
	encoded bytes.Buffer // the body, once it is ready to be sent
}

// pathID parses the {id} of a job or a redrive.
func (c *call) pathID() (uuid.UUID, error) {
	text := c.request.PathValue("id")
	id, err := uuid.Parse(text)
	if err != nil || len(text) != len(uuid.UUID{}.String()) { // uuid.Parse also accepts braces, urn:uuid: and no hyphens
		return uuid.Nil, invalidRequest("id", "must be a UUID")
	}
	return id, nil
}

// operation returns the audit record for the call.
func (c *call) operation(reason string) notifyq.Operation {
	return notifyq.Operation{Actor: c.actor, Reason: reason}
}

// add registers an endpoint and documents it.
func (a *apiHandler) add(e endpoint) {
	e.requiresReason = a.cfg.RequireReason && e.changes() && e.takesReason() && !e.dryRun
	if e.anyTenant {
		how := "too"
		if e.scope == ScopeSchedule {
			how = "instead"
		}
		e.query = append(e.query, parameter{"tenant", "Act as this tenant, which requires the tenants scope " + how + ". Defaults to the key's tenant, " +
			"or to the default tenant for a key with access to all tenants", &huma.Schema{Type: huma.TypeString}})
	}
	op := a.document(e)
	a.register(op, func(w http.ResponseWriter, r *http.Request) {
		c := &call{request: r}
		c.decode = func(into any, channels ...notifyq.Channel) error {
			d := decoder{api: a, channels: channels, response: reflect.TypeOf(e.body.response)}
			return d.decode(c.body, into)
		}
		if err := a.authorize(c, r, &e); err != nil {
			a.fail(w, r, err)
			return
		}
		q := a.quotas.forRequest(c.actor)
		defer q.end()
		done, err := a.respond(w, r, &e, c, q)
		if err != nil {
			a.fail(w, r, err)
			return
		}
		if !done.sent {
			done.send(w)
		}
	})
}

// respond validates and serves an authorized request.
func (a *apiHandler) respond(w http.ResponseWriter, r *http.Request, e *endpoint, c *call, q *requestQuota) (*reply, error) {
	if err := a.admit(w, r, e, c, q); err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(r.Context(), a.cfg.Timeout+a.cfg.Timeout/10*time.Duration(len(c.body)>>20))
	defer cancel()
	served := a.served.Load()
	if err := q.acquireSlot(ctx, e, c.body); err != nil {
		return nil, a.waitError(ctx, served, e.healthCheck, err)
	}
	defer q.releaseSlot()
	if e.transfer || e.slow {
		ctx, cancel = context.WithTimeout(r.Context(), transferTimeout)
		defer cancel()
		c.response = w
		_ = http.NewResponseController(w).SetWriteDeadline(time.Now().Add(transferTimeout)) // a host's writer may not support it
	}
	ctx, age := notifyq.WithReadAge(ctx)
	warnings := func() string { return "" }
	if e.changes() || e.warns {
		ctx, warnings = c.client.WithWarnings(ctx)
	}
	done, err := e.serve(ctx, c)
	if err == nil || problemFor(err).code != codeUnavailable {
		a.served.Add(1)
	}
	if err != nil {
		return nil, withWarning(a.timeoutError(ctx, e.healthCheck, err), warnings())
	}
	done.warning = strings.TrimSpace(done.warning + " " + warnings())
	if done.sent {
		return &done, nil
	}
	if age.FromReplica() {
		done.header = append(done.header, [2]string{headerReplicaAge, replicaAge(age)})
	}
	done.encode()
	return &done, q.keep(r.Method, done.encoded.Cap())
}

// headerReplicaAge is on every response that came from a replica.
const headerReplicaAge = "Replica-Age"

const replicaAgeDoc = "Present if a read replica served the response: the maximum age of the data in seconds, or unknown"

func replicaAge(age *notifyq.ReadAge) string {
	most, known := age.Max()
	if !known {
		return "unknown"
	}
	up := most.Truncate(time.Millisecond) + time.Millisecond // round up
	return strconv.FormatFloat(up.Seconds(), 'f', 3, 64)
}

// admit takes a request slot, then reads the query and the body.
func (a *apiHandler) admit(w http.ResponseWriter, r *http.Request, e *endpoint, c *call, q *requestQuota) (err error) {
	if err := q.request.Take(1); err != nil {
		if r.ContentLength != 0 {
			return quotaProblem(err, closing()...)
		}
		return quotaProblem(err)
	}
	if c.query, err = readQuery(r.URL.RawQuery, e.query); err != nil {
		return err
	}
	if c.body, err = readBody(w, r, e.body, q); err != nil {
		return err
	}
	var object []byte
	if !e.body.isCSV() {
		err = c.checkJSON(e.body)
		object = c.body
	}
	if err == nil && e.requiresReason && c.query.Get("dryRun") != "true" {
		err = requireReason(c.query.Get("reason"), object)
	}
	return err
}

func (done *reply) encode() {
	encoder := json.NewEncoder(&done.encoded)
	encoder.SetEscapeHTML(false)
	if err := encoder.Encode(done.body); err != nil {
		panic(err) // the bodies are structs of strings, numbers and times
	}
	done.encoded.Truncate(done.encoded.Len() - 1) // drop the trailing newline
	done.body = nil
	var has struct{ Warning json.RawMessage }
	if done.warning != "" && json.Unmarshal(done.encoded.Bytes(), &has) == nil && has.Warning == nil {
		text, _ := json.Marshal(done.warning)
		done.encoded.Truncate(done.encoded.Len() - 1)
		done.encoded.WriteString(`,"warning":` + string(text) + "}")
	}
}

func (done *reply) send(w http.ResponseWriter) {
	h := w.Header()
	for _, line := range done.header {
		h.Set(line[0], line[1])
	}
	h.Set("Content-Type", "application/json")
	h.Set("Content-Length", strconv.Itoa(done.encoded.Len()))
	if done.status != 0 {
		w.WriteHeader(done.status)
	}
	_, _ = w.Write(done.encoded.Bytes()) // a failed write means that the client is gone
}
