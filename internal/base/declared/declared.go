// Package declared reads what a provider declares through optional methods and marked errors. It serves the worker, and providers
// that wrap another.
package declared

import (
	"encoding/json"
	"errors"
	"reflect"
	"time"
)

// Timeout returns the provider's DefaultTimeout, or 0.
func Timeout(provider any) time.Duration {
	if p, ok := provider.(interface{ DefaultTimeout() time.Duration }); ok {
		return p.DefaultTimeout()
	}
	return 0
}

// CheckPayload returns the result of the provider's CheckPayload, or nil.
func CheckPayload(provider any, payload json.RawMessage) error {
	if p, ok := provider.(interface{ CheckPayload(json.RawMessage) error }); ok {
		return p.CheckPayload(payload)
	}
	return nil
}

// CheckRecipient returns the result of the provider's CheckRecipient, or nil.
func CheckRecipient(provider any, recipient string) error {
	if p, ok := provider.(interface{ CheckRecipient(string) error }); ok {
		return p.CheckRecipient(recipient)
	}
	return nil
}

// CloseIdleConnections calls the provider's CloseIdleConnections, if it has one.
func CloseIdleConnections(provider any) {
	if p, ok := provider.(interface{ CloseIdleConnections() }); ok {
		p.CloseIdleConnections()
	}
}

// IsTypedNil reports whether the provider is a nil pointer, function, map or slice.
func IsTypedNil(provider any) bool {
	value := reflect.ValueOf(provider)
	switch value.Kind() {
	case reflect.Pointer, reflect.Func, reflect.Map, reflect.Slice:
		return value.IsNil()
	default:
		return false
	}
}

// Marks tell the worker that a retry may not be deduplicated. They are part of an error, so they pass through wrappers.
var (
	// ErrKeyMayBeIgnored means that a retry is safe only if ProviderConfig.Deduplicates is set.
	ErrKeyMayBeIgnored = errors.New("the service may ignore the idempotency key")
	// ErrKeyMayChange means that a retry can be a duplicate even if ProviderConfig.Deduplicates is set.
	ErrKeyMayChange = errors.New("a retry may have another idempotency key")
)

// ErrPostponed marks a NotSent error of a provider that chose not to make the call. The job uses no attempt.
var ErrPostponed = errors.New("the provider postponed the call")

// Mark returns an error with the text and chain of err, in which errors.Is also finds mark.
func Mark(err, mark error) error { return &markedError{error: err, mark: mark} }

type markedError struct {
	error
	mark error
}

func (e *markedError) Unwrap() error        { return e.error }
func (e *markedError) Is(target error) bool { return target == e.mark }
