// Package core is the interface between the root package and its siblings, such as users and the console. It adds nothing to the
// public API.
//
// A sibling obtains a [Client] once, in its constructor:
//
//	r.core = core.InterfaceOf(client)
//
// It passes [Options] to change what a public method does:
//
//	core.With(client, action.Options{SkipCopies: true}).Erase(ctx, params)
//
// In the other direction, a sibling adds stages to a configuration, and the root package runs them:
//
//	core.Of(&workerConfig).Users = stages
//
// The root package imports this one, so its types appear here as type parameters. Its side of the interface is in stages.go.
// Avoid methods on generic types, because every importer of the root package compiles them again.
package core

// Port gives a public type an internal interface, which the adapter A implements. The type embeds it under an unexported alias.
type Port[A any] struct{}

func (*Port[A]) adapter(A) {} //nolint:unused // it only lets the compiler infer A

type hasPort[A any] interface{ adapter(A) }

// InterfaceOf returns the [Client] of a *notifyq.Client, or the [Templates] of a *templates.Set.
func InterfaceOf[V hasPort[A], A interface{ Wrap(V) I }, I any](v V) I {
	var adapter A
	return adapter.Wrap(v)
}

// Hidden gives a public struct internal fields, such as [ClientStages]. The struct embeds it under an unexported alias.
type Hidden[T any] struct{ value T }

func (h *Hidden[T]) hidden() *T { return &h.value }

// Of returns the fields that are hidden in v.
func Of[T any](v interface{ hidden() *T }) *T { return v.hidden() }
