// Package core gives packages users and console a client's rules and schema without adding to the public API.
package core

import (
	"context"
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/google/uuid"

	"github.com/notifyq/notifyq/internal/base/sample"
	"github.com/notifyq/notifyq/internal/policy/category"
	"github.com/notifyq/notifyq/internal/store"
	"github.com/notifyq/notifyq/internal/wire/journal"
)

// Client is a *notifyq.Client, which this package cannot import.
type Client interface{ Wake() }

// Parts are the parts of a client that those packages share.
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

	// MissingFiles is called by the health report, if it is set.
	MissingFiles *atomic.Pointer[func(context.Context) ([]sample.MissingFile, error)]
	// Templates holds the templates with which Reveal renders messages, if any.
	Templates *atomic.Pointer[sample.Source]
	// Directory holds the person.Directory of package users, which the console must not import.
	Directory *atomic.Value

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
	// Rules validates a *notifyq.Policy, and returns its stored form.
	Rules func(policy any) (category.Rules, error)
	// Collect adds a warning to those of notifyq.Client.WithWarnings, if ctx came from it.
	Collect func(ctx context.Context, warning string)
	// WarnOfCopies reports and returns the Warning of a notifyq.Erased for some recipients.
	WarnOfCopies func(ctx context.Context, tenant *string, user string, recipients []string) string
	// Warn is like Collect, but logs a warning that nobody collects.
	Warn func(ctx context.Context, action string, warnings ...string)
	// ServedChannels returns the channels of the registered workers as of a second ago, or none after an error.
	ServedChannels func(ctx context.Context) []string
	// KnownChannels returns the channels of the client's configuration and, unless it fails, of the registered workers.
	KnownChannels func(ctx context.Context) ([]string, error)

	// The console reads these. Each is limited to the client's tenant, except that the caller must check a group's.
	Waits              func(ctx context.Context, jobs []uuid.UUID) (map[uuid.UUID]Wait, error)
	RecentReports      func(ctx context.Context) (store.RecentReports, error)
	Cancellations      func(ctx context.Context) (store.Cancellations, error)
	GroupCancellations func(ctx context.Context, g store.GroupKey) (store.Cancellations, error)
}

// Wait is the main reason why an unfinished job has not been sent.
type Wait struct {
	Code string    // a notifyq.CauseCode
	Due  time.Time // zero if the job is due, or if no time decides when it is
}

// Restorer replays events about stored users. The value in Parts.Directory implements it.
type Restorer interface {
	// ReplayPreference reports whether the event was newer than the user's stored choice.
	ReplayPreference(ctx context.Context, id string, e *journal.Event) (bool, error)
	ReplayErasure(ctx context.Context, tenant, id string, by store.By) error
	// ReplayWithdrawal reports whether it changed anything. keys has the known keys by their store.TombstoneRef.
	ReplayWithdrawal(ctx context.Context, e *journal.Event, w store.Withdrawal, keys map[uuid.UUID]string) (bool, error)
	// ReplayRemoval removes a contact unless it was registered after at.
	ReplayRemoval(ctx context.Context, k store.Contact, at time.Time) (bool, error)
}

// Of returns a client's parts. The root package sets it during initialization.
var Of func(client Client) Parts

type actorKey struct{}

// WithActor names the caller for the audit log, for the calls that take no notifyq.Operation.
func WithActor(ctx context.Context, actor string) context.Context {
	return context.WithValue(ctx, actorKey{}, actor)
}

// ActorOf returns the actor of [WithActor], or "".
func ActorOf(ctx context.Context) string {
	actor, _ := ctx.Value(actorKey{}).(string)
	return actor
}

type skipCopiesKey struct{}

// SkipCopies returns a context in which an erasure does not search other people's jobs for the address.
func SkipCopies(ctx context.Context) context.Context {
	return context.WithValue(ctx, skipCopiesKey{}, true)
}

// SkipsCopies reports whether ctx came from [SkipCopies].
func SkipsCopies(ctx context.Context) bool { return ctx.Value(skipCopiesKey{}) != nil }

type userMaskKey struct{}

// WithUserMask limits the users that warnings name. mask returns the ID to show, or "" if the caller may not see the user.
func WithUserMask(ctx context.Context, mask func(tenant, id string) string) context.Context {
	return context.WithValue(ctx, userMaskKey{}, mask)
}

// MaskUser applies the function of [WithUserMask], if there is one.
func MaskUser(ctx context.Context, tenant, id string) string {
	if mask, ok := ctx.Value(userMaskKey{}).(func(tenant, id string) string); ok {
		return mask(tenant, id)
	}
	return id
}

// Attachment records that an Attach method has wrapped the hooks of a configuration C. It is embedded in notifyq.ClientConfig and
// notifyq.WorkerConfig under an unexported name, and adds no exported field or method to them.
type Attachment[C any] struct{ record Record[C] }

// Record is the content of an [Attachment].
type Record[C any] struct {
	wrap func(*C)
	// Calls counts the calls of Attach.
	Calls int
	// Templates are those that were attached to a client.
	Templates *sample.Source
	// AcceptsRecipient is set if all of a client's validators are built in. It reports whether they accept a recipient with
	// any valid payload.
	AcceptsRecipient func(tenant, channel, recipient string) bool
	// NeedsPrepare selects the jobs for a worker's Prepare hook, or is nil for all. It is called after Resolve, and must not block.
	NeedsPrepare func(*store.Claimed) bool
	// ListsReviewed is set if the caller has reported the mistakes in a worker's lists of allowed recipients.
	ListsReviewed bool
}

func (a *Attachment[C]) attached() *Record[C] { return &a.record }

// Config is a pointer to a configuration that embeds an [Attachment].
type Config[C any] interface {
	*C
	attached() *Record[C]
}

// RecordOf returns the record in cfg.
func RecordOf[C any, P Config[C]](cfg P) *Record[C] { return cfg.attached() }

// Attach calls wrap, which wraps the hooks in cfg. The constructor calls it again through [Reattach], because the application may
// have assigned a hook since. A hook that is wrapped twice must therefore do its work once.
func Attach[C any, P Config[C]](cfg P, wrap func(*C)) {
	r := cfg.attached()
	r.wrap, r.Calls = wrap, r.Calls+1
	wrap(cfg)
}

// Reattach repeats the last [Attach], if there was one.
func Reattach[C any, P Config[C]](cfg P) {
	if wrap := cfg.attached().wrap; wrap != nil {
		wrap(cfg)
	}
}
