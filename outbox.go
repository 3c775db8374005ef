package notifyq

import (
	"cmp"
	"context"
	"errors"
	"math"
	"slices"
	"time"

	"github.com/google/uuid"

	"github.com/notifyq/notifyq/internal/base/timing"
	"github.com/notifyq/notifyq/internal/store"
)

// Topics of the events that notifyq writes when a job finishes. Cancelling a job does not write an event.
const (
	TopicSent         = "notification.sent"
	TopicFailed       = "notification.failed"
	TopicDeadLettered = "notification.dead_lettered"
)

// TopicRequestFinished is the topic of the event that has the outcome of an idempotency key: sent, unknown, failed or
// cancelled. It covers the key's fallback or digest. See WorkerConfig.RequestEvents.
const TopicRequestFinished = "request.finished"

// Event is a message in the transactional outbox. It is published at least once. ID is the same on every attempt, so
// receivers can use it to deduplicate.
type Event struct {
	ID    uuid.UUID
	Topic string
	Key   string // passed to the broker, where it may choose the partition
	Body  []byte // the exact bytes to send

	// Headers are sent with the body, such as Content-Type. ClientConfig.TraceContext adds traceparent.
	Headers map[string]string

	// Ordered makes the event wait until the earlier ordered events with its Tenant and Key are acknowledged. An event is
	// earlier if it was written before this one in the same transaction, or was committed before this one was written.
	Ordered bool

	CreatedAt time.Time
	Attempt   int // starts at 1

	// AttemptedAt is the start of this attempt according to the database clock. Use it for signatures and timestamps,
	// because the local clock may be wrong.
	AttemptedAt time.Time

	// The remaining fields describe the job, so that a publisher can route the event without a lookup. An application
	// event can have only a Tenant.
	Tenant         string
	Channel        Channel
	IdempotencyKey string // masked or empty after the recipient is erased
	User           string // empty after an erasure
	Group          string
	Category       string
	Reason         string // the job's Reason when the event was written
}

// Publisher sends events to a message broker or a webhook. Implementations must be safe for concurrent use.
//
// Classify a failure with [NotSent], [Rejected], [Unavailable], [Gone] or [RetryAfter]. [Permanent] parks the event
// immediately. Wrappers can be combined, as in RetryAfter(Rejected(err), d). An unclassified error or a panic means
// that the outcome is unknown.
//
// Both methods must honor their context, even if the broker's client blocks. Unavailable delays all events, so do not
// return it for one receiver among many. If receivers can fail independently, implement [EndpointPublisher]. Run
// notifyqtest.TestPublisher against a real broker.
type Publisher interface {
	// Start begins sending e and must not wait for the acknowledgement. If it succeeds, the outcome is unknown until
	// Wait returns. The publisher must not modify e.Body or e.Headers, or retain them after Wait returns.
	Start(ctx context.Context, e Event) (Pending, error)
}

// Pending represents an in-flight event. Wait is called once. It returns nil when the receiver accepts the event, or an
// error if publishing fails or ctx is done.
type Pending interface {
	Wait(ctx context.Context) error
}

// PublisherFunc makes a [Publisher] of a function that sends an event, and returns nil once the broker has stored it. A relay
// calls it concurrently, and retries the event after any error that is not [Permanent].
type PublisherFunc func(ctx context.Context, e Event) error

// Start implements [Publisher]. The result's Wait calls f.
func (f PublisherFunc) Start(ctx context.Context, e Event) (Pending, error) {
	if err := ctx.Err(); err != nil {
		return nil, NotSent(err)
	}
	return pendingCall{send: f, event: e}, nil
}

type pendingCall struct {
	send  PublisherFunc
	event Event
}

func (p pendingCall) Wait(ctx context.Context) error { return p.send(ctx, p.event) }

// EndpointPublisher is a [Publisher] whose receivers, such as webhook endpoints, are limited and disabled individually.
// The relay tracks their health in the webhook_endpoints table.
type EndpointPublisher interface {
	Publisher
	// Endpoint returns the destination of e, or the zero Endpoint if it has none. It must not perform I/O, and
	// endpoints with the same name must be equal. For the zero Event, a publisher with a single endpoint returns that
	// endpoint, and other publishers return the zero Endpoint.
	Endpoint(e Event) Endpoint
}

// Endpoint describes one receiver of events.
type Endpoint struct {
	// Name identifies the endpoint in the database, metrics and logs. It must be 1 to 255 bytes and must not contain
	// secrets.
	Name string

	// Target identifies the receiver's address, in at most 255 bytes. When it changes, the endpoint's failure history
	// is reset. It is stored in the database, so use a hash if the address contains a secret.
	Target string

	// Concurrency is the maximum number of in-flight events per relay. Zero means RelayConfig.Concurrency.
	Concurrency int

	// MaxAttempts is the number of failures after which an event is parked. Zero means RelayConfig.MaxAttempts.
	MaxAttempts int

	// DisableAfter is how long the endpoint can fail continuously before it is disabled. Zero means never.
	// After that time, it is disabled by a NotSent error, or when a new event fails after at least three others.
	DisableAfter time.Duration

	// Schedule sets the retry delays, unless RelayConfig.Retry is set. Empty means the relay's default backoff.
	Schedule RetrySchedule
}

// RetrySchedule names a predefined sequence of retry delays.
type RetrySchedule string

// ScheduleWebhooks is the retry schedule recommended by Standard Webhooks: 5 s, 5 min, 30 min, 2 h, 5 h, 10 h, 14 h, 20
// h and then every 24 h, with 10% jitter. Ten attempts span three days, which covers a weekend outage.
const ScheduleWebhooks RetrySchedule = "webhooks"

// delay returns the retry delay after the given number of failures.
func (s RetrySchedule) delay(failures int, random float64) time.Duration {
	waits := [...]time.Duration{
		5 * time.Second,
		5 * time.Minute,
		30 * time.Minute,
		2 * time.Hour,
		5 * time.Hour,
		10 * time.Hour,
		14 * time.Hour,
		20 * time.Hour,
		24 * time.Hour,
	}

	step := min(failures, len(waits)) // the last wait repeats
	return timing.Jitter(waits[step-1], random)
}

type publishError struct {
	class publishClass
	err   error
}

type publishClass uint8

const (
	classNotSent publishClass = iota + 1
	classUnavailable
	classRejected
	classGone
)

func (e *publishError) Error() string { return e.err.Error() }

func (e *publishError) Unwrap() error { return e.err }

// NotSent marks err as a failure that occurred before any data was sent. Both publishers and providers can use it.
func NotSent(err error) error { return classifyPublish(classNotSent, err) }

// Rejected marks err as a negative response from the receiver, which is retried. Both publishers and providers can use
// it.
func Rejected(err error) error { return classifyPublish(classRejected, err) }

// Unavailable marks err as an outage in which no data was sent. The event is released without counting a failure, and
// the relay backs off for up to a second. A [Provider] can use it when its gateway is unreachable; the attempt is then
// refunded, unless other deliveries are succeeding.
func Unavailable(err error) error { return classifyPublish(classUnavailable, err) }

// Gone marks err as a request from the receiver to stop sending events. The endpoint is disabled, and the event is held
// until it is enabled again. For a publisher without endpoints, Gone is equivalent to [Rejected].
func Gone(err error) error { return classifyPublish(classGone, err) }

func classifyPublish(class publishClass, err error) error {
	if err == nil {
		return nil
	}
	return &publishError{class: class, err: err}
}

// IsNotSent reports whether err was marked by NotSent or Unavailable.
func IsNotSent(err error) bool {
	class := publishClassOf(err)
	return class == classNotSent || class == classUnavailable
}

// IsUnavailable reports whether err was marked by Unavailable.
func IsUnavailable(err error) bool { return publishClassOf(err) == classUnavailable }

// IsRejected reports whether err was marked by Rejected or Gone.
func IsRejected(err error) bool {
	class := publishClassOf(err)
	return class == classRejected || class == classGone
}

// IsGone reports whether err was marked by Gone.
func IsGone(err error) bool { return publishClassOf(err) == classGone }

// publishClassOf returns the outermost classification of err, or 0.
func publishClassOf(err error) publishClass {
	var marked *publishError
	if errors.As(err, &marked) {
		return marked.class
	}
	return 0
}

// ParkedReason explains why an event is parked.
type ParkedReason string

// Reasons for parking an event.
const (
	ParkedExhausted ParkedReason = "exhausted" // the event reached its attempt limit
	ParkedRefused   ParkedReason = "refused"   // the publisher returned a permanent error
	ParkedDisabled  ParkedReason = "disabled"  // the event's endpoint is disabled
)

// ParkedEvent is an event that is no longer retried. Redrive it to publish it again.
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
}

// ParkedParams holds the filter and pagination options for [Client.ListParked].
type ParkedParams struct {
	Endpoint string // empty means all endpoints
	Limit    int    // default 50, 1 to 1,000
	Cursor   string // ParkedPage.Next from the previous page
}

// ParkedPage is one page of parked events, ordered by ID.
type ParkedPage struct {
	Events []ParkedEvent
	Next   string
}

// ListParked returns one page of parked events. A tenant-scoped client gets [ErrInvalid].
func (c *Client) ListParked(ctx context.Context, p ParkedParams) (ParkedPage, error) {
	if err := c.checkOutboxAccess(); err != nil {
		return ParkedPage{}, err
	}

	p.Limit = cmp.Or(p.Limit, defaultPageSize)
	if err := checkPageSize(p.Limit); err != nil {
		return ParkedPage{}, err
	}

	if err := checkText("Endpoint", p.Endpoint, maxEndpointBytes); err != nil {
		return ParkedPage{}, err
	}

	after, err := parkedCursor.decode(p.Cursor)
	if err != nil {
		return ParkedPage{}, err
	}

	rows, err := c.store.Parked(ctx, c.pool, p.Endpoint, after, p.Limit)
	if err != nil {
		return ParkedPage{}, databaseError("list", err)
	}

	page := ParkedPage{Events: fromRows(rows, parkedFromRow)}
	if len(rows) == p.Limit {
		page.Next = parkedCursor.encode(rows[len(rows)-1].ID)
	}
	return page, nil
}

const maxEndpointBytes = 255

var parkedCursor = cursorFormat[uuid.UUID]{
	marshal: func(id uuid.UUID) []byte { return id[:] },
	unmarshal: func(b []byte) (uuid.UUID, bool) {
		id, err := uuid.FromBytes(b)
		return id, err == nil
	},
}

func parkedFromRow(r *store.ParkedEvent) ParkedEvent {
	e := ParkedEvent{
		ID:        r.ID,
		Topic:     r.Topic,
		Key:       r.Key,
		JobID:     r.JobID,
		Endpoint:  r.Endpoint,
		Reason:    ParkedReason(r.Reason),
		Failures:  int(r.Failures),
		LastError: r.LastError,
		CreatedAt: utc(r.CreatedAt),
		ParkedAt:  utc(r.ParkedAt),
	}

	if r.JobID != uuid.Nil {
		e.Topic = topicOf(r.Status)
		e.Key = r.JobID.String()
	}
	return e
}

// BlockedKey is a key whose first ordered event has failed or is parked. Its later events wait until that event is published or
// discarded.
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

// BlockedParams holds the pagination options for [Client.ListBlocked].
type BlockedParams struct {
	Limit  int    // default 50, 1 to 1,000
	Cursor string // BlockedPage.Next from the previous page
}

// BlockedPage is one page of blocked keys, ordered by EventID.
type BlockedPage struct {
	Keys []BlockedKey
	Next string
}

// ListBlocked returns one page of blocked keys. A tenant-scoped client gets [ErrInvalid].
func (c *Client) ListBlocked(ctx context.Context, p BlockedParams) (BlockedPage, error) {
	p.Limit = cmp.Or(p.Limit, defaultPageSize)
	if err := cmp.Or(c.checkOutboxAccess(), checkPageSize(p.Limit)); err != nil {
		return BlockedPage{}, err
	}

	after, err := parkedCursor.decode(p.Cursor)
	if err != nil {
		return BlockedPage{}, err
	}

	rows, err := c.store.Blocking(ctx, c.pool, after, p.Limit)
	if err != nil {
		return BlockedPage{}, databaseError("list", err)
	}

	page := BlockedPage{Keys: fromRows(rows, blockedFromRow)}
	if len(rows) == p.Limit {
		page.Next = parkedCursor.encode(rows[len(rows)-1].ID)
	}
	return page, nil
}

func blockedFromRow(r *store.BlockingEvent) BlockedKey {
	return BlockedKey{
		Tenant:    r.Tenant,
		Key:       r.Key,
		Waiting:   r.Waiting,
		EventID:   r.ID,
		Topic:     r.Topic,
		Reason:    ParkedReason(r.Reason),
		Failures:  r.Failures,
		LastError: r.LastError,
		CreatedAt: utc(r.CreatedAt),
	}
}

// RedriveEvent makes an event due immediately, with the same ID and a reset attempt count. The event must be parked, or be
// the first of a [BlockedKey]. Otherwise it returns [ErrNotParked]. It can also return [ErrNotFound] or [ErrEventInFlight].
func (c *Client) RedriveEvent(ctx context.Context, id uuid.UUID, op Operation) error {
	_, err := perform(ctx, c, ownTx, action[none]{
		name:          "redrive",
		op:            op,
		validationErr: c.checkOutboxAccess(),
		run: func(q store.Querier) (none, error) {
			change, err := c.store.RedriveEvent(ctx, q, id, store.By(op))
			if err != nil {
				return none{}, err
			}
			return none{}, eventChangeError(change, ErrNotParked)
		},
		onCommit: func(none) { c.log.Info("event.redriven", "eventId", id, "actor", op.Actor) },
		wakes:    c.relayWakers,
	})

	return err
}

// DiscardEvent deletes an event that has failed or is parked. If the event is ordered, the next one of its key is published. An
// earlier attempt with an unknown outcome may still have reached the broker.
//
// It returns [ErrNotFound], [ErrNotDiscardable] or [ErrEventInFlight] if it changed nothing.
func (c *Client) DiscardEvent(ctx context.Context, id uuid.UUID, op Operation) error {
	_, err := perform(ctx, c, ownTx, action[none]{
		name:          "discard",
		op:            op,
		validationErr: c.checkOutboxAccess(),
		run: func(q store.Querier) (none, error) {
			change, err := c.store.DiscardEvent(ctx, q, id, store.By(op))
			if err != nil {
				return none{}, err
			}
			return none{}, eventChangeError(change, ErrNotDiscardable)
		},
		onCommit: func(none) { c.log.Info("event.discarded", "eventId", id, "actor", op.Actor) },
		wakes:    c.relayWakers,
	})

	return err
}

// eventChangeError returns wrongState if the action does not apply to the event.
func eventChangeError(change store.EventChange, wrongState error) error {
	switch {
	case change.Done:
		return nil
	case change.InFlight:
		return ErrEventInFlight
	case change.Found:
		return wrongState
	default:
		return ErrNotFound
	}
}

// RedriveEventsParams selects events for [Client.RedriveEvents]. The zero value redrives the first 100 parked events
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

	Operation Operation
}

// RedriveEvents redrives parked events in ID order. Concurrent calls redrive different events.
func (c *Client) RedriveEvents(ctx context.Context, p RedriveEventsParams) (Redriven, error) {
	filter, every, err := c.parkedFilter(&p)
	if err != nil {
		return Redriven{}, err
	}
	done, _, err := c.redriveEvents(ctx, filter, p.Limit, every, p.Operation)
	return done, err
}

func (c *Client) parkedFilter(p *RedriveEventsParams) (filter store.ParkedFilter, every time.Duration, err error) {
	reasons := []ParkedReason{ParkedExhausted, ParkedRefused, ParkedDisabled}
	if p.Reason != "" && !slices.Contains(reasons, p.Reason) {
		return filter, 0, invalid("Reason", "must be exhausted, refused or disabled")
	}

	p.Limit = cmp.Or(p.Limit, defaultRedrive)
	if p.Limit < 1 || p.Limit > maxRedrive {
		return filter, 0, invalid("Limit", "must be between 1 and 1,000")
	}

	every, err = redriveInterval(p.PerSecond)
	if err != nil {
		return filter, 0, err
	}

	err = cmp.Or(
		c.checkOutboxAccess(),
		checkText("Endpoint", p.Endpoint, maxEndpointBytes),
		checkTime("Since", p.Since),
		checkOperation(p.Operation),
	)
	if err != nil {
		return filter, 0, err
	}

	return store.ParkedFilter{Endpoint: p.Endpoint, Reason: string(p.Reason), Since: p.Since}, every, nil
}

func (c *Client) redriveEvents(
	ctx context.Context, filter store.ParkedFilter, limit int, every time.Duration, op Operation,
) (done Redriven, last uuid.UUID, err error) {
	err = c.inPieces(ctx, limit, func(q store.Querier, limit int) (err error) {
		done.Retried, last, err = c.store.RedriveEvents(ctx, q, filter, limit, every, store.By(op))
		return err
	})
	if err != nil {
		return Redriven{}, uuid.Nil, databaseError("redrive", err)
	}

	done.Remaining = c.store.EventsLeft(ctx, c.pool, filter)
	c.log.Info("events.redriven", "endpoint", filter.Endpoint, "retried", done.Retried, "remaining", done.Remaining, "actor", op.Actor)

	if done.Retried > 0 {
		c.relayWakers.wake(ctx)
	}
	return done, last, nil
}

// EndpointStatus describes the health of an event endpoint.
type EndpointStatus struct {
	Name         string
	Failures     int64     // since the last success
	FailingSince time.Time // zero if the endpoint is healthy
	DisabledAt   time.Time // zero if the endpoint is enabled
	Reason       string    // why it was disabled: gone or failing
}

// Endpoints returns up to 1,000 endpoints that relays have used, ordered by name.
func (c *Client) Endpoints(ctx context.Context) ([]EndpointStatus, error) {
	if err := c.checkOutboxAccess(); err != nil {
		return nil, err
	}

	rows, err := c.store.ListEndpoints(ctx, c.pool, maxPageSize)
	if err != nil {
		return nil, databaseError("list", err)
	}

	list := make([]EndpointStatus, len(rows))
	for i, r := range rows {
		list[i] = EndpointStatus{
			Name:         r.Name,
			Failures:     r.Failures,
			FailingSince: utc(r.FailingSince),
			DisabledAt:   utc(r.DisabledAt),
			Reason:       r.Reason,
		}
	}

	return list, nil
}

// EnableParams holds the arguments of [Client.EnableEndpoint].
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

// EnableEndpoint enables an endpoint, redrives the events it missed and returns their number.
//
// The missed events are those held while it was disabled and those parked since it started failing. For events from an
// earlier outage, use [Client.RedriveEvents]. Relays pick up the change within seconds.
//
// After an error, call it again to continue. It returns [ErrNotFound] if no relay has used an endpoint with that name.
func (c *Client) EnableEndpoint(ctx context.Context, p EnableParams) (int, error) {
	if err := cmp.Or(c.checkOutboxAccess(), checkName("Name", p.Name, maxEndpointBytes)); err != nil {
		return 0, err
	}

	every, err := redriveInterval(p.PerSecond)
	if err != nil {
		return 0, err
	}
	if p.Limit < 0 || p.Limit > maxEnable {
		return 0, invalid("Limit", "must be between 0 and 1,000,000")
	}

	since, err := perform(ctx, c, ownTx, action[time.Time]{
		name: "enable",
		op:   p.Operation,
		run: func(q store.Querier) (time.Time, error) {
			since, found, err := c.store.EnableEndpoint(ctx, q, p.Name, store.By(p.Operation))
			if err != nil {
				return time.Time{}, err
			}
			if !found {
				return time.Time{}, ErrNotFound
			}
			return since, nil
		},
		onCommit: func(time.Time) { c.log.Info("endpoint.enabled", "endpoint", p.Name, "actor", p.Operation.Actor) },
	})
	if err != nil {
		return 0, err
	}

	missed := store.ParkedFilter{Endpoint: p.Name, OrHeld: true, Reason: string(ParkedDisabled)}
	if !since.IsZero() {
		// The first failures may have been recorded before the endpoint was marked as failing.
		missed.Reason = ""
		missed.Since = since.Add(-time.Minute)
	}

	limit := cmp.Or(p.Limit, math.MaxInt)
	total, err := c.redriveMissed(ctx, missed, limit, every, p.Operation)
	if err != nil {
		return total, err
	}
	if total == limit || since.IsZero() { // at the limit, the next call still needs since
		return total, nil
	}

	err = c.store.ClearMissedSince(ctx, c.pool, p.Name, since)
	return total, databaseError("enable", err)
}

// maxEnable bounds EnableParams.Limit.
const maxEnable = 1_000_000

// redriveMissed redrives up to limit matching events in batches.
func (c *Client) redriveMissed(ctx context.Context, filter store.ParkedFilter, limit int, every time.Duration, op Operation) (int, error) {
	total := 0
	for total < limit {
		done, last, err := c.redriveEvents(ctx, filter, min(limit-total, maxRedrive), every, op)
		if err != nil {
			return total, err
		}
		if done.Retried == 0 {
			break
		}

		total += done.Retried
		filter.After = last
	}

	return total, nil
}
