package core

import (
	"context"
	"log/slog"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/notifyq/notifyq/internal/policy/category"
	"github.com/notifyq/notifyq/internal/store"
)

// Client is all that a sibling package may use of a notifyq.Client, besides its public methods. Queue is notifyq.Client. The other
// type parameters are the root package's types of the same names.
type Client[Queue, Notification, Job, Policy any] interface {
	// With returns a copy of queue that has these options instead of its own. queue may be scoped to a tenant.
	With(queue *Queue, options Options) *Queue

	// ForTenant is like the client's method.
	ForTenant(tenant string) Client[Queue, Notification, Job, Policy]
	// Tenant is nil unless the client came from ForTenant.
	Tenant() *string

	Store() *store.Store
	Pool() *pgxpool.Pool
	Log() *slog.Logger
	// HasPoolHook reports whether results may depend on the values of the caller's context; see dbpool.HasAcquireHook.
	HasPoolHook() bool
	// ReportEvents returns ClientConfig.ReportEvents.
	ReportEvents() bool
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

	// Canonical returns the form of a recipient that the suppression list uses.
	Canonical(channel, recipient string) string
	// Canonicals returns those forms for all channels.
	Canonicals(recipient string) []string

	// The remaining methods also work for a nil client.

	// DatabaseError maps an error to one that is safe to log. Errors of the root package pass through.
	DatabaseError(what string, err error) error
	// Check returns an error if no client would accept n.
	Check(n Notification) error
	// Jobs converts stored jobs.
	Jobs(rows []store.Job) []Job
	// Rules validates a policy, and returns its stored form.
	Rules(p *Policy) (category.Rules, error)
}
