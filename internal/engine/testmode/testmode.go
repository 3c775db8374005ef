// Package testmode tells a worker that it runs in a service's test, where notifyqtest.RunDue lets no time pass between two attempts.
package testmode

import "context"

type key struct{}

// With makes a worker that runs under ctx a rehearsal.
func With(ctx context.Context) context.Context { return context.WithValue(ctx, key{}, true) }

// Is tells whether it is one.
func Is(ctx context.Context) bool { return ctx.Value(key{}) != nil }
