package core

import "time"

// Link is what the page of an address's unsubscribe link shows.
type Link struct {
	Tenant   string
	Channel  string
	Category string
	Title    string // of the category, if it is declared with one

	Essential bool // the category has become essential, so no opt-out stops it

	Unsubscribed bool      // as in notifyq.Subscription
	Blocked      string    // the reason of another suppression that stops the category
	OptedOutAt   time.Time // the latest of all those entries, except dead addresses
}

// TypeError marks an InvalidError about the type of a suppression. In Go, both that type and the audit log's text are fields
// named Reason, but HTTP must tell them apart.
type TypeError struct {
	Err  error
	Rule string
}

func (e *TypeError) Error() string { return e.Err.Error() }

func (e *TypeError) Unwrap() error { return e.Err }
