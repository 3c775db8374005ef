package notifyq

import (
	"errors"

	"github.com/notifyq/notifyq/internal/policy/breaker"
	"github.com/notifyq/notifyq/internal/store"
)

// Scope is the set of a channel's jobs that a failure affects. Workers hold back or slow down only that set.
type Scope string

// The scopes, narrowest first.
const (
	ScopeMessage     Scope = "message"     // this notification only
	ScopeRecipient   Scope = "recipient"   // one mailbox, phone number, device or chat
	ScopeDestination Scope = "destination" // the recipient's mail domain or URL host
	ScopeTenant      Scope = "tenant"      // one tenant's notifications, for example because of its sender
	ScopeProvider    Scope = "provider"    // the whole account or service
)

// WithScope states which jobs the failure err affects. It can be combined in any order with [SlowDown], [Misconfigured]
// and the other error classes. It returns nil if err is nil.
//
// State a scope only if the response proves it. Without one, the worker infers it from which calls succeed. A failure
// never counts against a wider scope than the stated one. A delay of more than a second pauses the whole scope, for up to
// an hour; for ScopeRecipient, only a delay from [SlowDown] does. [Misconfigured] with ScopeProvider, as for a refused
// login, is never blamed on a job and is probed only every 5 to 25 seconds.
func WithScope(err error, scope Scope) error {
	if err == nil {
		return nil
	}
	return &scopedError{error: err, scope: scope}
}

// ScopeOf returns the outermost scope that [WithScope] attached to err, or "" if there is none.
func ScopeOf(err error) Scope {
	var scoped *scopedError
	if errors.As(err, &scoped) {
		return scoped.scope
	}
	return ""
}

type scopedError struct {
	error
	scope Scope
}

func (e *scopedError) Unwrap() error { return e.error }

// kind returns 0 for an unknown scope.
func (s Scope) kind() store.ScopeKind {
	switch s {
	case ScopeMessage:
		return breaker.ScopeMessage
	case ScopeRecipient:
		return store.ScopeRecipient
	case ScopeDestination:
		return store.ScopeDestination
	case ScopeTenant:
		return store.ScopeTenant
	case ScopeProvider:
		return store.ScopeProvider
	}
	return 0
}
