package console

import (
	"context"
	"time"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/store"
)

// pausable is a channel or a tenant.
type pausable struct {
	noun  string // in lower case
	name  string
	page  string
	state func(ctx context.Context, q store.Querier, name string, since time.Time) (store.PauseState, error)
	set   func(paused bool, op notifyq.Operation) error
}

func (req *request) pause(p pausable, done string) error {
	return req.conclude(p.page, req.setPaused(p, true), messages{
		done:     done,
		noEffect: "The " + p.noun + " was already paused.",
		stale:    "Nothing was paused, because somebody has resumed the " + p.noun + " since you opened the page. Pause it again if you still want to.",
	})
}

func (req *request) resume(p pausable, done string) error {
	return req.conclude(p.page, req.setPaused(p, false), messages{
		done:     done,
		noEffect: "The " + p.noun + " was not paused.",
		stale:    "Nothing was resumed, because somebody has paused the " + p.noun + " again since you opened the page.",
	})
}

// setPaused needs no lock. A concurrent repeat changes nothing, and the opposite change would have to follow within milliseconds.
func (req *request) setPaused(p pausable, paused bool) error {
	op, asOf, err := req.confirmation()
	if err != nil {
		return err
	}

	state, err := p.state(req.ctx(), req.core.Pool(), p.name, asOf.Time)
	switch {
	case err != nil:
		return req.core.DatabaseError("read pause", err)
	case state.Paused == paused:
		return store.ErrNoEffect
	case state.Changed:
		return store.ErrStale
	}

	return p.set(paused, op)
}
