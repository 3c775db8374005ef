package httpapi

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"net/http"
	"net/url"
	"strconv"
	"time"

	"github.com/danielgtaylor/huma/v2"
	"github.com/google/uuid"

	"github.com/notifyq/notifyq"
)

// endpoint is one route.
type endpoint struct {
	op    huma.Operation // method, path, id, and words
	scope Scope
	// allTenants marks what is not a tenant's: a key that is bound to one is refused.
	allTenants bool
	// grouped marks what goes to the database together with others of its kind, and so needs no turn there.
	grouped   bool
	asksWhy   bool // there has to be a reason
	query     []parameter
	body      *bodyType // nil: it takes none
	successes []success
	problems  []int // besides those that every endpoint has
	serve     func(ctx context.Context, c *call) (reply, error)
}

// success documents one way in which an endpoint succeeds.
type success struct {
	status  int
	words   string
	body    any // of the type that is sent
	headers map[string]string
}

// call is a request that has passed the gates.
type call struct {
	client  *notifyq.Client
	actor   string
	query   url.Values
	body    []byte // strict JSON, or nothing where the endpoint allows that
	request *http.Request
}

// reply is what is sent of a success.
type reply struct {
	status  int // 0 is 200
	body    any
	header  [][2]string
	encoded bytes.Buffer // the body, once it is ready to be sent
}

// jobID is the {id} of the path: of a job, or of a redrive.
func (c *call) jobID() (uuid.UUID, error) {
	text := c.request.PathValue("id")
	id, err := uuid.Parse(text)
	if err != nil || len(text) != len(uuid.UUID{}.String()) { // it would also take braces, urn:uuid: and bare digits
		return uuid.Nil, invalidRequest("id", "must be a UUID")
	}
	return id, nil
}

// operation is who asked, and why.
func (c *call) operation(reason string) notifyq.Operation {
	return notifyq.Operation{Actor: c.actor, Reason: reason}
}

// add makes an endpoint reachable and documents it.
func (a *api) add(e endpoint) {
	e.asksWhy = a.cfg.RequireReason && e.changes() && e.takesReason()
	op := a.document(e)
	a.Handle(op, func(w http.ResponseWriter, r *http.Request) {
		c := &call{request: r}
		if err := a.authorize(c, r, &e); err != nil {
			a.fail(w, r, err)
			return
		}
		v := a.quotas.visit(c.actor)
		defer v.end()
		done, err := a.answer(w, r, &e, c, v)
		if err != nil {
			a.fail(w, r, err)
			return
		}
		done.send(w)
	})
}

// answer takes a request that may be made through the other gates, and serves it.
func (a *api) answer(w http.ResponseWriter, r *http.Request, e *endpoint, c *call, v *visit) (*reply, error) {
	if err := a.admit(w, r, e, c, v); err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(r.Context(), a.cfg.Timeout)
	defer cancel()
	served := a.served.Load()
	if err := v.turn(ctx, e, len(c.body)); err != nil {
		return nil, a.blame(ctx, served, err)
	}
	defer v.endTurn()
	ctx, age := notifyq.WithReadAge(ctx)
	done, err := e.serve(ctx, c)
	if err == nil || refusalOf(err).code != codeUnavailable {
		a.served.Add(1)
	}
	if err != nil {
		return nil, err
	}
	if age.FromReplica() {
		done.header = append(done.header, [2]string{headerReplicaAge, replicaAge(age)})
	}
	done.encode()
	return &done, v.keep(r.Method, done.encoded.Cap())
}

// blame is why a request got no turn. If the database has answered nobody since it came, it is not the others of the key who are slow.
func (a *api) blame(ctx context.Context, served int64, err error) error {
	if a.served.Load() == served {
		return cmp.Or(ctx.Err(), err)
	}
	return err
}

// headerReplicaAge is on every answer that came from a replica.
const headerReplicaAge = "Replica-Age"

const replicaAgeWords = "On what a replica answered: how many seconds old it is at most, or unknown"

func replicaAge(age *notifyq.ReadAge) string {
	most, known := age.Max()
	if !known {
		return "unknown"
	}
	up := most.Truncate(time.Millisecond) + time.Millisecond // to be no younger
	return strconv.FormatFloat(up.Seconds(), 'f', 3, 64)
}

// admit takes a request through the gates after that of its key.
func (a *api) admit(w http.ResponseWriter, r *http.Request, e *endpoint, c *call, v *visit) (err error) {
	if err := v.request.Take(1); err != nil {
		if r.ContentLength != 0 {
			return refuseShare(err, closing()...)
		}
		return refuseShare(err)
	}
	if c.query, err = readQuery(r.URL.RawQuery, e.query); err != nil {
		return err
	}
	if c.body, err = readBody(w, r, e.body, v); err == nil && e.asksWhy {
		err = requireReason(c)
	}
	return err
}

func (done *reply) encode() {
	encoder := json.NewEncoder(&done.encoded)
	encoder.SetEscapeHTML(false)
	if err := encoder.Encode(done.body); err != nil {
		panic(err) // the bodies are structs of strings, numbers and times
	}
	done.encoded.Truncate(done.encoded.Len() - 1) // the encoder's line end
	done.body = nil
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
	_, _ = w.Write(done.encoded.Bytes()) // who no longer listens can't be told
}
