package declared

import "errors"

// Marks tell the worker that a retry may not be deduplicated. They are part of an error, so they pass through wrappers.
var (
	// ErrKeyMayBeIgnored means that a retry is safe only if ProviderConfig.Deduplicates is set.
	ErrKeyMayBeIgnored = errors.New("the service may ignore the idempotency key")
	// ErrKeyMayChange means that a retry can be a duplicate even if ProviderConfig.Deduplicates is set.
	ErrKeyMayChange = errors.New("a retry may have another idempotency key")
)

// Mark returns an error with the text and chain of err, in which errors.Is also finds mark.
func Mark(err, mark error) error { return &markedError{err, mark} }

type markedError struct {
	error
	mark error
}

func (e *markedError) Unwrap() error        { return e.error }
func (e *markedError) Is(target error) bool { return target == e.mark }
