package console

import (
	"net/http"
	"strconv"
	"time"
)

// pauseID identifies a pause in the form that ends it.
func pauseID(pausedAt time.Time) string { return strconv.FormatInt(pausedAt.UnixMicro(), 10) }

// pausable is a channel or a tenant.
type pausable struct {
	noun     string // in lower case
	page     string
	pausedAt time.Time // zero if it is not paused
	set      func(paused bool) error
}

var errPausedAgain = &pageError{
	status: http.StatusConflict,
	title:  "Nothing was resumed",
	Do:     "Somebody has resumed and paused again since you opened the page. Check the new pause before you end it.",
}

func (req *request) pause(p pausable, message string) error {
	if !p.pausedAt.IsZero() {
		return req.unchanged(p.page, "The "+p.noun+" was already paused.")
	}

	if err := p.set(true); err != nil {
		return err
	}
	return req.done(p.page, message)
}

// resume ends only the pause that the form showed.
func (req *request) resume(p pausable, message string) error {
	if p.pausedAt.IsZero() {
		return req.unchanged(p.page, "The "+p.noun+" was not paused.")
	}
	if shown := req.r.URL.Query().Get("pause"); shown != "" && shown != pauseID(p.pausedAt) {
		return errPausedAgain
	}

	if err := p.set(false); err != nil {
		return err
	}
	return req.done(p.page, message)
}
