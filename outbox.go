package notifyq

import (
	"context"
	"errors"
	"time"

	"github.com/google/uuid"

	"github.com/notifyq/notifyq/internal/base/timing"
)

// Topics of the events that notifyq writes when a job finishes. Cancelling a job does not write an event.
const (
	TopicSent         = "notification.sent"
	TopicFailed       = "notification.failed"
	TopicDeadLettered = "notification.dead_lettered"
)

// Size limits for application events.
const (
	MaxTopicBytes     = 255
	MaxEventKeyBytes  = 255
	MaxEventBodyBytes = 1 << 20
)

// Event is a message in the transactional outbox. It is published at least once. ID is the same on every attempt, so
// receivers can use it to deduplicate.
type Event struct {
	ID        uuid.UUID
	Topic     string
	Key       string // passed to the broker; notifyq does not order events by key
	Body      []byte // the exact bytes to send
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
	Group          string
	Category       string
	Reason         string // the job's Reason when the event was written
}

// Publisher sends events to a message broker or a webhook. Publishing has two phases: Start begins sending, and
// Pending.Wait waits for the acknowledgement. Implementations must be safe for concurrent use.
//
// Wrap an error to classify the failure:
//
//	NotSent       no data was sent
//	Rejected      the receiver responded but did not accept the event
//	Permanent     retrying cannot succeed; the event is parked immediately
//	RetryAfter    the receiver requested a delay
//	Unavailable   the broker is unavailable; the relay backs off
//	Gone          the receiver has permanently stopped accepting events; its endpoint is disabled
//
// Wrappers can be combined, as in RetryAfter(Rejected(err), d). An unclassified error or a panic means that the outcome
// is unknown. An unacknowledged event always stays in the outbox, and retries use the same ID.
type Publisher interface {
	// Start begins sending e and must not wait for the acknowledgement. If it succeeds, the outcome is unknown until
	// Wait returns. The publisher must not modify e.Body or retain it after Wait returns.
	Start(ctx context.Context, e Event) (Pending, error)
}

// Pending represents an in-flight event. Wait is called once. It returns nil when the receiver accepts the event, or an
// error if publishing fails or ctx is done.
type Pending interface {
	Wait(ctx context.Context) error
}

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
		5 * time.Second, 5 * time.Minute, 30 * time.Minute, 2 * time.Hour, 5 * time.Hour, 10 * time.Hour, 14 * time.Hour, 20 * time.Hour,
		24 * time.Hour,
	}
	return timing.Jitter(waits[min(failures, len(waits))-1], random)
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

// NotSent marks err as a failure that occurred before any data was sent. Both publishers and providers can use it. It
// returns nil if err is nil.
func NotSent(err error) error { return ofPublish(classNotSent, err) }

// Rejected marks err as a negative response from the receiver, which is retried. Both publishers and providers can use
// it. It returns nil if err is nil.
func Rejected(err error) error { return ofPublish(classRejected, err) }

// Unavailable marks err as an outage in which no data was sent. The event is released without counting a failure, and
// the relay backs off for up to 30 s. A [Provider] can use it when its gateway is unreachable; the attempt is then
// refunded, unless other deliveries are succeeding. It returns nil if err is nil.
func Unavailable(err error) error { return ofPublish(classUnavailable, err) }

// Gone marks err as a request from the receiver to stop sending events. The endpoint is disabled, and the event is held
// until it is enabled again. For a publisher without endpoints, Gone is equivalent to [Rejected]. It returns nil if err
// is nil.
func Gone(err error) error { return ofPublish(classGone, err) }

func ofPublish(class publishClass, err error) error {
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
