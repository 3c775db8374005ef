package console

import (
	"errors"
	"net/http"
	"time"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/action"
	"github.com/notifyq/notifyq/internal/sibling"
	"github.com/notifyq/notifyq/internal/store"
)

// A page reads the database's clock before it reads the state that it shows. Its forms return that time in the field asOfField,
// and their actions leave whatever has changed since. See action.Options.AsOf.
const asOfField = "asOf"

var errNotShown = &pageError{
	status: http.StatusBadRequest,
	title:  "The form is incomplete",
	Do:     "Reload its page, and submit it again.",
}

// stamp is the time as of which a page shows the state.
type stamp struct{ time.Time }

// String returns the value of asOfField.
func (s stamp) String() string { return s.UTC().Format(time.RFC3339Nano) }

// maxClockSkew allows for a page that was read from another server, such as the primary before a failover.
const maxClockSkew = time.Minute

// parseStamp never returns a time in the future, which would turn the checks off like a zero time.
func (req *request) parseStamp(text string) (stamp, error) {
	t, err := time.Parse(time.RFC3339Nano, text)
	if err != nil {
		return stamp{}, errNotShown
	}

	now, err := req.newStamp()
	switch {
	case err != nil:
		return stamp{}, err
	case t.Unix() <= 0, t.After(now.Add(maxClockSkew)):
		return stamp{}, errNotShown
	case t.After(now.Time):
		return now, nil
	}
	return stamp{t}, nil
}

func (req *request) newStamp() (stamp, error) {
	now, err := req.base.Store.Cutoff(req.ctx(), req.base.Pool, time.Time{})
	return stamp{now}, action.DatabaseError("read the clock", err)
}

// postedStamp returns the stamp of the parsed form. A form without one applies to the current state.
func (req *request) postedStamp() (stamp, error) {
	if !req.r.PostForm.Has(asOfField) {
		return req.newStamp()
	}
	return req.parseStamp(req.r.PostForm.Get(asOfField))
}

// confirmation returns the actor and the reason of a form, and the time of the state that it showed.
func (req *request) confirmation() (notifyq.Operation, stamp, error) {
	op, err := req.operation()
	if err != nil {
		return op, stamp{}, err
	}

	asOf, err := req.postedStamp()
	return op, asOf, err
}

func (req *request) clientAsOf(asOf stamp) *notifyq.Client {
	return sibling.With(req.client, action.Options{AsOf: asOf.Time})
}

// messages are the possible results of a confirmed action.
type messages struct {
	done     string
	noEffect string
	stale    string
}

// conclude ends a confirmed action that has returned err.
func (req *request) conclude(page string, err error, m messages) error {
	switch {
	case errors.Is(err, store.ErrNoEffect):
		return req.unchanged(page, m.noEffect)
	case errors.Is(err, store.ErrStale):
		return req.unchanged(page, m.stale)
	case err != nil:
		return err
	}
	return req.done(page, m.done)
}

// Shown returns the form with the stamp of its page.
func (f reasonForm) Shown(asOf stamp) reasonForm {
	f.AsOf = asOf.String()
	return f
}
