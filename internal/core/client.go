package core

import (
	"context"
	"log/slog"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/notifyq/notifyq/internal/base/timing"
	"github.com/notifyq/notifyq/internal/policy/category"
	"github.com/notifyq/notifyq/internal/store"
	"github.com/notifyq/notifyq/internal/wire/journal"
)

// Client is what a sibling package may use of a notifyq.Client, besides its public methods.
type Client interface {
	// ForTenant is like the client's method.
	ForTenant(tenant string) Client
	// Tenant is nil unless the client came from ForTenant.
	Tenant() *string

	Store() *store.Store
	Pool() *pgxpool.Pool
	Log() *slog.Logger
	// HasPoolHook reports whether results may depend on the values of the caller's context; see dbpool.HasAcquireHook.
	HasPoolHook() bool
	// ReportEvents returns ClientConfig.ReportEvents.
	ReportEvents() bool
	// Margins are zero except in tests.
	Margins() timing.Margins
	// AlwaysShares returns testmode.Options.AlwaysShare.
	AlwaysShares() bool
	// SampleTemplates calls the function in [ClientStages], or else returns nil.
	SampleTemplates(category, user string) Templates

	// Users returns what package users has added, or else the zero value. The clients from ForTenant share it.
	Users() Users
	// SetUsers replaces that. If u has no templates, it keeps those of an earlier call.
	SetUsers(u Users)

	// Wake is like the client's method, but has a context for the pool's hooks.
	Wake(ctx context.Context)
	// ReadStats runs a query on the read replica if possible, and maps its error like DatabaseError.
	ReadStats(ctx context.Context, what string, query func(ctx context.Context, pool *pgxpool.Pool) error) error
	// ServedChannels returns the channels of the registered workers as of a second ago, or none after an error.
	ServedChannels(ctx context.Context) []string
	// KnownChannels returns the channels of the client's configuration and, unless it fails, of the registered workers.
	KnownChannels(ctx context.Context) ([]string, error)
	// WarnOfCopies reports and returns the Warning of a notifyq.Erased for some recipients.
	WarnOfCopies(ctx context.Context, tenant *string, user string, recipients []string) string
	// ReplayRequest ends the new jobs of a request of notify_json as the events that the request has kept say.
	ReplayRequest(ctx context.Context, tx store.Querier, events journal.RequestEvents, jobs []uuid.UUID) error

	// Canonical returns the form of a recipient that the suppression list uses.
	Canonical(channel, recipient string) string
	// Canonicals returns those forms for all channels.
	Canonicals(recipient string) []string

	// DatabaseError maps an error to one that is safe to log. Errors of the root package pass through.
	DatabaseError(what string, err error) error
}

// The rest of the interface needs the root package's types. They are functions, because a generic Client would add about 85
// functions to every importer. C is *notifyq.Client, and A is its adapter.

// With returns a copy of client that has these options instead of its own.
func With[C hasPort[A], A interface{ With(C, Options) C }, Options any](client C, options Options) C {
	var adapter A
	return adapter.With(client, options)
}

// Check returns an error if no client would accept n.
func Check[C hasPort[A], A interface{ Check(Notification) error }, Notification any](n Notification) error {
	var adapter A
	return adapter.Check(n)
}

// Jobs converts stored jobs.
func Jobs[C hasPort[A], A interface{ Jobs([]store.Job) []Job }, Job any](rows []store.Job) []Job {
	var adapter A
	return adapter.Jobs(rows)
}

// Rules validates a policy, and returns its stored form.
func Rules[C hasPort[A], A ruleMaker[Policy], Policy any](p *Policy) (category.Rules, error) {
	var adapter A
	return adapter.Rules(p)
}

type ruleMaker[Policy any] interface {
	Rules(*Policy) (category.Rules, error)
}
