package core

// This is the only file that compares code pointers.
//
// A notice for 300 users is rendered once if its validator is smtp.Check. It is rendered 300 times for an application's validator,
// which must see every job. Both are plain functions in a public field, and programs copy such fields from one configuration to
// another. A flag beside the field would be lost or go stale. So only a function's identity tells them apart.
//
// A function that is not recognized only costs time: it is treated as the application's own.

import (
	"encoding/json"
	"reflect"
)

// providerChecks is written only while packages are initialized.
var providerChecks = map[uintptr]bool{}

// RegisterCheck records a provider's Check function. Call it from the provider's init function.
func RegisterCheck(check func(json.RawMessage) error) {
	providerChecks[codeOf(check)] = true
}

// ProviderCheck marks a validator that only calls the checks of providers.
//
//go:noinline
func ProviderCheck[T any](check func(T) error) func(T) error {
	return func(v T) error { return check(v) } // IsProviderCheck recognizes this code, which inlining would duplicate
}

// IsProviderCheck reports whether check is nil, registered, or a result of [ProviderCheck]. Call it while a client is configured,
// and not for each job.
func IsProviderCheck[T any](check func(T) error) bool {
	if check == nil {
		return true
	}

	code := codeOf(check)
	return providerChecks[code] || code == codeOf(ProviderCheck(check))
}

func codeOf(function any) uintptr { return reflect.ValueOf(function).Pointer() }
