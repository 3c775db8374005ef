// Package declared reads the optional methods of a provider, for the worker and for providers that wrap another.
package declared

import (
	"encoding/json"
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
