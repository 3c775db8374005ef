package notifyq

import (
	"context"
	"errors"
	"time"

	"github.com/google/uuid"

	"github.com/notifyq/notifyq/internal/base/timing"
	"github.com/notifyq/notifyq/notifyqtype"
)

// Topics of the events that notifyq writes when a job finishes. See [notifyqtype.TopicSent].
const (
	TopicSent         = notifyqtype.TopicSent
	TopicFailed       = notifyqtype.TopicFailed
	TopicDeadLettered = notifyqtype.TopicDeadLettered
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
	if class.overrules(err) {
		err = overruledError{err}
	}
	return &publishError{class: class, err: err}
}

// overrules reports whether c contradicts a class that err already has, such as that of a failed request for a token.
func (c publishClass) overrules(err error) bool {
	if _, marked := errors.AsType[*deliveryError](err); !marked {
		return false
	}

	switch c {
	case classUnavailable:
		return true
	case classNotSent:
		return !IsTransient(err) || wrapsAmbiguous(err)
	default: // a refusal does not rule out that the message was accepted
		return !IsTransient(err) && !wrapsAmbiguous(err)
	}
}

// overruledError hides the classes of its error. errors.Is and errors.As still find everything else in it.
type overruledError struct{ error }

func (e overruledError) Is(target error) bool { return errors.Is(e.error, target) }

func (e overruledError) As(target any) bool {
	_, wantsClass := target.(**deliveryError)
	return !wantsClass && errors.As(e.error, target)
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
