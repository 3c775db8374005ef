package console

import "github.com/notifyq/notifyq"

// pausable is a channel or a tenant.
type pausable struct {
	noun string // in lower case
	page string
	set  func(client *notifyq.Client, paused bool, op notifyq.Operation) error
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

func (req *request) setPaused(p pausable, paused bool) error {
	op, asOf, err := req.confirmation()
	if err != nil {
		return err
	}
	return p.set(req.clientAsOf(asOf), paused, op)
}
