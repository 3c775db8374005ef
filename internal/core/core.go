// Package core lets the root package and its siblings, such as users and the console, share what is not public API.
//
// [Of] returns the internal part of a public struct. For a notifyq.Client, that is the argument of the functions in
// internal/operate:
//
//	link, err := suppressions.Link(ctx, core.Of(client), token)
//
// In the other direction, a sibling adds stages to a configuration, and the root package runs them:
//
//	core.Of(&workerConfig).Users = stages
//
// The root package imports this one, so its types appear here as type parameters. Avoid methods on generic types, because
// every importer of the root package compiles them again.
package core

// Hidden gives a public struct internal fields, such as [ClientStages]. The struct embeds it under an unexported alias.
type Hidden[T any] struct{ value T }

func (h *Hidden[T]) hidden() *T { return &h.value }

// Of returns the fields that are hidden in v.
func Of[T any](v interface{ hidden() *T }) *T { return v.hidden() }
