package notifyqtype

import (
	"time"

	"github.com/google/uuid"
)

// Topics of the events that notifyq writes when a job finishes. Cancelling a job does not write an event.
const (
	TopicSent         = "notification.sent"
	TopicFailed       = "notification.failed"
	TopicDeadLettered = "notification.dead_lettered"
)

// TopicRequestFinished is the topic of the event that has the outcome of an idempotency key: sent, unknown, failed or
// cancelled. It covers the key's fallback or digest. See notifyq.WorkerConfig.RequestEvents.
const TopicRequestFinished = "request.finished"

// TopicEndpointDisabled is the topic of the event for a tenant's webhook endpoint that a relay has disabled. Its key is the
// endpoint's ID. Its body has "tenant", "endpointId", "endpointName" and "reason", which is "gone" or "failing".
//
// It goes only to the operator's outbox. It is written once a relay that takes the topic is running, if the endpoint is still
// disabled and has been for less than seven days. Disabling an endpoint manually causes no event.
const TopicEndpointDisabled = "notifyq.endpoint.disabled"

// JobEvent is an outbox event that reports a job's outcome.
type JobEvent struct {
	ID           uuid.UUID
	Topic        string
	RedriveCount int // the job's RedriveCount when it finished
	CreatedAt    time.Time

	// PublishedAt and ParkedAt are when the event was published or parked. NextAttemptAt is set only while the event is
	// pending: it is when the event is due or, if a relay has claimed it, when the lease expires.
	PublishedAt   time.Time
	ParkedAt      time.Time
	NextAttemptAt time.Time

	Reason   ParkedReason // why the event is parked
	Failures int          // failed attempts since the event was created or redriven

	// Endpoint names the webhook endpoint, if known, and LastError is the error from the last failed attempt. Both are
	// empty for a tenant-scoped client.
	Endpoint  string
	LastError string
}

// ParkedReason explains why an event is parked.
type ParkedReason string

// Reasons for parking an event.
const (
	ParkedExhausted ParkedReason = "exhausted" // the event reached its attempt limit
	ParkedRefused   ParkedReason = "refused"   // the publisher returned a permanent error
	ParkedDisabled  ParkedReason = "disabled"  // the event's endpoint is disabled
)

// ParkedNoRelay is the reason of an ordered event or a forwarded request that has been due for 30 s, in which relays ran and none
// took its topic. The event needs no redrive: it is published as soon as a relay takes the topic. Lists examine the oldest 200,000
// events of such a topic.
const ParkedNoRelay ParkedReason = "no_relay"

// ParkedEvent is an event that is no longer retried. Redrive it to publish it again.
//
// The list of a topic also has events that are not parked. Their ParkedAt is zero, and their Reason is empty or [ParkedNoRelay].
type ParkedEvent struct {
	ID        uuid.UUID
	Topic     string
	Key       string
	JobID     uuid.UUID // zero for application events
	Endpoint  string    // empty if the publisher has no endpoints
	Reason    ParkedReason
	Failures  int
	LastError string // sanitized and truncated to 4 KB
	CreatedAt time.Time
	ParkedAt  time.Time

	// Tenant and IdempotencyKey identify the notification in a request of package forward, and are empty for other events.
	// The key is also empty if the body does not start with a valid one, or the database role may not read bodies.
	Tenant         string
	IdempotencyKey string
}

// ParkedParams holds the filter and pagination options for notifyq.Client.ListParked.
type ParkedParams struct {
	Endpoint string // empty means all endpoints
	Limit    int    // default 50, 1 to 1,000
	Cursor   string // ParkedPage.Next from the previous page

	// Topic lists all failing events of one topic instead: those that are parked, are retried after a failure, or have
	// [ParkedNoRelay]. It is an exact name, and cannot be combined with Endpoint.
	Topic string
}

// ParkedPage is one page of parked events, ordered by ID.
type ParkedPage struct {
	Events []ParkedEvent
	Next   string
}

// BlockedKey is a key whose first ordered event has failed, is parked or has [ParkedNoRelay]. Its later events wait until that
// event is published or discarded.
type BlockedKey struct {
	Tenant  string
	Key     string
	Waiting int // the number of later events, capped at 1,000

	// The remaining fields describe the first event.
	EventID   uuid.UUID
	Topic     string
	Reason    ParkedReason // empty while the event is still retried
	Failures  int
	LastError string // sanitized and truncated to 4 KB
	CreatedAt time.Time
}

// BlockedParams holds the pagination options for notifyq.Client.ListBlocked.
type BlockedParams struct {
	Limit  int    // default 50, 1 to 1,000
	Cursor string // BlockedPage.Next from the previous page
}

// BlockedPage is one page of blocked keys, ordered by EventID.
type BlockedPage struct {
	Keys []BlockedKey
	Next string
}

// RedriveEventsParams selects events for notifyq.Client.RedriveEvents. The zero value redrives the first 100 parked events
// immediately.
type RedriveEventsParams struct {
	// Endpoint and Reason are optional filters.
	Endpoint string
	Reason   ParkedReason

	// Since excludes events that were parked before this time.
	Since time.Time

	// Limit is the maximum number of events to redrive, up to 1,000. The default is 100. To redrive more, repeat the
	// call until Redriven.Remaining is 0.
	Limit int

	// PerSecond staggers the due times, like RedriveParams.PerSecond. The maximum is 1,000,000, and zero means no
	// limit.
	PerSecond float64

	// Topic redrives all events of one topic instead, if they are parked or are retried after a failure. Endpoint, Reason, Since
	// and Limit must be zero. One call redrives each event once, and Redriven.Remaining counts those that a relay was already
	// sending. If it redrives none, it returns [ErrNotParked] or [ErrEventInFlight].
	Topic string

	Operation Operation
}

// DiscardEventsParams holds the arguments of notifyq.Client.DiscardEvents. Set either DryRun or Confirmation.
type DiscardEventsParams struct {
	Topic        string // an exact name; required
	DryRun       bool   // only count the events
	Confirmation string // from a dry run of the last hour
	Operation    Operation
}

// DiscardedEvents is the result of notifyq.Client.DiscardEvents. A counted event that is neither discarded nor in flight was already
// gone, or no longer failing. With ParkedOnly, it may also have been redriven.
type DiscardedEvents struct {
	Counted      int    // by the dry run
	Confirmation string // stands for the counted events; empty if there are none
	Discarded    int    // by this call
	InFlight     int    // kept because a relay is sending them; repeat the call with the same Confirmation

	ParkedOnly bool // the discard takes only parked requests of package forward
	Waiting    int  // with ParkedOnly, the topic's failing requests that are kept because they are not parked
}

// EndpointStatus describes the health of an event endpoint.
type EndpointStatus struct {
	Name         string
	Failures     int64     // since the last success
	FailingSince time.Time // zero if the endpoint is healthy
	DisabledAt   time.Time // zero if the endpoint is enabled
	Reason       string    // why it was disabled: gone or failing
	SlowedDown   bool      // it gets a lower rate, because it has been answering 429, 502 or 503
}

// EnableParams holds the arguments of notifyq.Client.EnableEndpoint.
type EnableParams struct {
	Name string

	// PerSecond staggers the missed events; see RedriveEventsParams.PerSecond.
	PerSecond float64

	// Limit is the maximum number of events to redrive, up to 1,000,000. Zero means no limit. Repeat the call until it
	// returns less than Limit. After a few seconds, a relay redrives any events still held for the endpoint, without
	// staggering them.
	Limit int

	Operation Operation
}
