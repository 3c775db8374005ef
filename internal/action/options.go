package action

import (
	"context"
	"time"

	"github.com/google/uuid"

	"github.com/notifyq/notifyq/internal/store"
	"github.com/notifyq/notifyq/internal/wire/journal"
)

// Options change what a client's public methods do; see [Client.With]. The zero value changes nothing.
type Options struct {
	// Notice says that the jobs of ScheduleManyTx belong to one notice.
	Notice *Notice

	// Forwarded has an entry for each notification of one call of ScheduleMany.
	Forwarded []Forwarded

	// OnPrimary keeps reads off the replica. It does not apply to Get, whose calls share their queries.
	OnPrimary bool

	// SkipProviderIDs keeps List from scanning the history for a provider ID if a search has no other match.
	SkipProviderIDs bool

	// SkipCopies keeps Erase from naming other people's jobs that have the address.
	SkipCopies bool

	// AllTenants means that the caller of Erase may access all tenants, although the client is scoped to one.
	AllTenants bool

	// AuditID makes the calls of Erase or WebhookEndpoints.Replay that share it one entry of the audit log.
	AuditID uuid.UUID

	// SkipRequests keeps Erase from removing an address from the new users of notice requests.
	SkipRequests bool

	// MaskUser limits the users that the warnings of Erase name. It returns the ID to show, or "" for a hidden user.
	MaskUser func(tenant, id string) string

	// MaskKeys makes ListParked mask the recipient in a request's idempotency key. Its callers never get the recipient.
	MaskKeys bool

	// PrepareEndpoint runs before a tenant's webhook endpoint is created or changed, under the lock that orders those changes.
	// The change applies to the endpoint as this function leaves it. An error prevents the change.
	PrepareEndpoint func(ctx context.Context, tx store.Querier, endpoint *store.TenantEndpoint) error

	// ReplayedAt is the time of the event that the calls repeat after a restore. Erase then keeps newer data, and no call
	// writes a restore event.
	ReplayedAt time.Time

	// SeenOptOut makes Resubscribe keep an opt-out that was made or repeated later.
	SeenOptOut time.Time

	// AsOf is the database's time when an operator saw what the call acts on. Redrives and CancelMany then leave the jobs that
	// have changed since. A call that would repeat or undo a later change returns store.ErrNoEffect or store.ErrStale.
	// Suppressions.Remove keeps an entry that was repeated since.
	AsOf time.Time

	// WithoutSuppressionCap lets an operator add suppressions through a tenant's client, beyond that tenant's cap.
	WithoutSuppressionCap bool

	// WithoutRequestCount keeps CancelMany from counting the waiting notice requests, and from warning of them.
	WithoutRequestCount bool

	// WithGroupCanceller makes Explain say who cancelled a job's group and why, instead of the code group_cancelled.
	WithGroupCanceller bool

	// WithoutCaveat makes Explain omit diagnose.Unconfirmed. A page that lists many jobs says it once.
	WithoutCaveat bool
}

// Notice lets the validation of jobs call back into the notice that they belong to.
type Notice struct {
	Renders func(channel string, payload []byte) bool // reports whether a complete payload can be rendered
	Warn    func(text string)                         // gets a likely mistake in a template

	// WrittenAt is when the application wrote the notice, if it has Tails.
	WrittenAt time.Time

	// Transits is nil, or has for each job of the batch how long it was due before its request was applied.
	Transits []time.Duration

	// Tails has an entry for each job of the batch, if the notice comes from a request or repeats one.
	Tails []Tails
}

// Tails has the ends of the IDs of a job and its fallback.
type Tails struct {
	Job      journal.Tail
	Fallback journal.Tail
}

// Forwarded is what package forward knows about one notification of a batch.
type Forwarded struct {
	Trace          string
	WrittenAt      time.Time
	GroupCancelled bool          // see store.NewJob
	Transit        time.Duration // how long it has been due
	Refusal        error         // applies unless the notification repeats the request of an existing job
}

// RequestMark and the tenant form the Reason of an event from package forward.
//
// The topic cannot be the mark, because applications may use any. A header or an ID would be lost when the caller sets its own. An
// unexported field would make cmp.Diff panic on every event.
const RequestMark = "\x01notifyq.forward:"
