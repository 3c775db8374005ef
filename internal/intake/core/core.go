// Package core gives package users a client's rules and schema without adding to the public API.
package core

import (
	"context"
	"log/slog"

	"github.com/notifyq/notifyq/internal/store"
)

// Client is a *notifyq.Client, which this package cannot import.
type Client interface{ Wake() }

// Parts are the parts of a client that package users shares.
type Parts struct {
	Store  *store.Store
	Log    *slog.Logger
	Scoped bool // the client came from ForTenant
	// ReportEvents is ClientConfig.ReportEvents.
	ReportEvents bool
	// Hooked means that results may depend on the values of the caller's context; see dbpool.HasAcquireHook.
	Hooked bool
	// Wake is like the client's method, but has a context for the pool's hooks.
	Wake func(ctx context.Context)

	// DatabaseError maps an error to one that is safe to log. Errors of the root package pass through.
	DatabaseError func(what string, err error) error
	// CheckText rejects long text and control characters. CheckName also rejects blank text.
	CheckText, CheckName func(field, value string, maxBytes int) error
	// CheckChannel validates the name of a channel or category.
	CheckChannel func(field, name string) error
	// Canonical returns the form of a recipient that the suppression list uses.
	Canonical func(channel, recipient string) string
	// Canonicals returns those forms for all channels.
	Canonicals func(recipient string) []string
}

// Of returns a client's parts. The root package sets it during initialization.
var Of func(client Client) Parts

// Preparer is the part of a worker's Prepare hook that package users adds. D is *notifyq.Delivery.
type Preparer[D any] struct {
	// Wrap returns the whole hook. own is the application's, which may be nil.
	Wrap func(own func(context.Context, D) error) func(context.Context, D) error
	// Applies reports whether a job needs the hook if the application has none. It is called after Resolve, and must not block.
	Applies func(*store.Claimed) bool
	// Repeated is true if it has replaced another Preparer, whose templates would be lost.
	Repeated bool
}

// Slot is embedded in notifyq.WorkerConfig. It exports no field or method, so it is invisible to users.
type Slot[D any] struct{ preparer Preparer[D] }

func (s *Slot[D]) slot() *Preparer[D] { return &s.preparer }

// PreparerOf returns the Preparer in a *notifyq.WorkerConfig. Its fields are nil until package users sets them.
func PreparerOf[D any](cfg interface{ slot() *Preparer[D] }) *Preparer[D] { return cfg.slot() }
