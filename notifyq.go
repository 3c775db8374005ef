package notifyq

import (
	"encoding/json"
	"fmt"
	"time"

	"github.com/google/uuid"
)

// Limits and defaults for notifications. Scheduling returns an [*InvalidError] for the first limit that is exceeded.
// Horizon is how far ahead a notification can be scheduled, unless [TenantLimits] sets another horizon.
const (
	MaxIdempotencyKeyBytes = 255
	MaxRecipientBytes      = 320      // RFC 5321: 64 for the local part, 255 for the domain, and the @
	MaxPayloadBytes        = 64 << 10 // default for channels other than EMAIL
	MaxPayloadDepth        = 64       // the top-level value has depth 1
	MaxChannelBytes        = 64
	MaxTenantBytes         = 64
	MaxUserBytes           = 255
	MaxAttemptsLimit       = 1000
	MaxBatch               = 10_000   // notifications per ScheduleMany call
	MaxBatchPayloadBytes   = 64 << 20 // total payload size per ScheduleMany call
	Horizon                = 365 * 24 * time.Hour
	DefaultMaxAttempts     = MaxAttemptsLimit // retries are limited by RetryPolicy.GiveUpAfter instead
	DefaultSchema          = "notifyq"
)

// Channel identifies a delivery method and selects the provider. Applications can define their own channels. A name
// starts with a letter and has up to 64 letters, digits, '_', '-' and '.'.
type Channel string

// Predefined channels.
const (
	ChannelEmail Channel = "EMAIL"
	ChannelSMS   Channel = "SMS"
	ChannelPush  Channel = "PUSH"
)

// Priority orders due jobs. Workers claim higher priorities first, unless WorkerConfig.LowPriorityShare is set.
type Priority int

// Priority levels. A zero Notification.Priority means PriorityNormal.
const (
	PriorityLow    Priority = 1
	PriorityNormal Priority = 2
	PriorityHigh   Priority = 3
)

// String returns LOW, NORMAL or HIGH, as in the notification_jobs view.
func (p Priority) String() string {
	switch p {
	case PriorityLow:
		return "LOW"
	case PriorityNormal:
		return "NORMAL"
	case PriorityHigh:
		return "HIGH"
	default:
		return fmt.Sprintf("Priority(%d)", int(p))
	}
}

// AmbiguousPolicy determines what happens when the outcome of an attempt is unknown, for example because the provider
// did not respond or the worker crashed during the call.
type AmbiguousPolicy string

const (
	// AmbiguousRetry retries with the same delivery key (at-least-once delivery).
	AmbiguousRetry AmbiguousPolicy = "retry"
	// AmbiguousPark dead-letters the job with ReasonAmbiguous for an operator to review (at-most-once delivery).
	AmbiguousPark AmbiguousPolicy = "park"
)

// Notification is a request to deliver one message to one recipient.
type Notification struct {
	// IdempotencyKey identifies the request within its tenant. It must be 1 to 255 bytes and not blank, and is compared
	// byte for byte. Repeating a request returns the original job; using the key for a different request returns
	// ErrKeyReused. A repeat that omits MaxAttempts or OnAmbiguous matches any original value.
	IdempotencyKey string

	// Recipient is the address, phone number, device token or user ID, such as "Ann Lee <ann@example.com>". It has 1 to
	// 320 bytes without control characters, or up to 2,048 for a URL such as a Web Push endpoint. See
	// Client.NormalizeRecipient for its stored form.
	Recipient string

	// Channel selects the provider. If no worker serves the channel, the job stays pending.
	Channel Channel

	// Payload is any JSON value with up to 64 nesting levels. ClientConfig.PayloadLimits limits its size. The provider
	// receives it byte for byte, with references expanded; see Client.StoreContent.
	Payload json.RawMessage

	// Priority defaults to PriorityNormal.
	Priority Priority

	// SendAt is the earliest delivery time. A zero or past time means now. It cannot be combined with Delay.
	SendAt time.Time

	// Delay sets the earliest delivery time relative to the database clock.
	Delay time.Duration

	// ExpiresAt is the delivery deadline. A job that is still pending at that time fails with ReasonExpired. It must be
	// after the due time. Zero means no deadline.
	ExpiresAt time.Time

	// Tenant identifies the customer in a multi-tenant application. A tenant-scoped client sets it automatically.
	Tenant string

	// User optionally identifies the person behind Recipient within the tenant. It is an opaque ID of up to 255 bytes
	// without control characters, and is compared byte for byte. A job with a user is sent only by a worker that has
	// WorkerConfig.Resolve.
	User string

	// MaxAttempts is the number of attempts after which the job is dead-lettered, from 1 to 1,000. It defaults to
	// ClientConfig.MaxAttempts.
	MaxAttempts int

	// OnAmbiguous defaults to ClientConfig.OnAmbiguous.
	OnAmbiguous AmbiguousPolicy

	// Group names a set of the tenant's jobs, such as a campaign or one booking's reminders, in up to 255 bytes.
	Group string

	// Replace cancels the group's unfinished jobs from earlier calls, in the transaction that stores this job. It needs
	// a new IdempotencyKey: repeating the request of a cancelled or replaced job returns that job with a Warning. See
	// https://github.com/notifyq/notifyq/blob/main/docs/guides/campaigns.md.
	//
	// At REPEATABLE READ and above, the second of two concurrent replacements gets a serialization failure.
	Replace bool

	// Category selects a stored policy, such as "marketing". It has the syntax of a channel name.
	Category string

	// TimeZone is the recipient's IANA time zone, for the category's quiet hours and the times in a template.
	TimeZone string

	// Sensitive keeps the payload from being revealed or archived, and erases it when the job ends. See
	// https://github.com/notifyq/notifyq/blob/main/docs/guides/login-codes.md.
	Sensitive bool

	// Fallback is sent instead if this notification fails or misses a deadline.
	Fallback *Fallback

	// Digest combines the notification with others into one summary. It cannot be used with Sensitive or Fallback.
	Digest *Digest
}

// Values of Job.Reason, which explains why a job reached its terminal status. It can also be the text passed to [Skip],
// or "payload_erased" for a sensitive job that an earlier release redrove.
const (
	ReasonExpired      = "expired"       // FAILED: ExpiresAt or Policy.ExpireAfter passed before delivery; ErrorCode may name quiet hours
	ReasonRefused      = "refused"       // FAILED: the provider returned a permanent error
	ReasonNotAllowed   = "not_allowed"   // FAILED: by WorkerConfig.AllowedRecipients or AllowedRecipientsByChannel
	ReasonStateLost    = "state_lost"    // FAILED: the job is a fallback, and a row of its primary was deleted with SQL
	ReasonExhausted    = "exhausted"     // DEAD_LETTERED: the last attempt failed
	ReasonLeaseExpired = "lease_expired" // DEAD_LETTERED: the leases of the last attempts expired without a result
	ReasonAmbiguous    = "ambiguous"     // DEAD_LETTERED: the outcome is unknown, and AmbiguousPark or MaxUnansweredCalls forbids a retry
	ReasonErased       = "erased"        // CANCELLED: by EraseRecipient

	ReasonReplaced        = "replaced"         // CANCELLED: by Notification.Replace, or by the parts of a split digest
	ReasonRetracted       = "retracted"        // CANCELLED: by Retract or RetractForUser of package users
	ReasonGroupCancelled  = "group_cancelled"  // CANCELLED: by Group.Cancel
	ReasonCopied          = "copied"           // CANCELLED: by Client.CancelCopy
	ReasonCancelRequested = "cancel_requested" // CANCELLED: by CancelByKey, while the job was in flight
	ReasonFallbackStarted = "fallback_started" // CANCELLED: the job was still pending at its fallback's deadline
	ReasonFallbackUnused  = "fallback_unused"  // CANCELLED: the job is a fallback that was not needed
	ReasonUnreachable     = "unreachable"      // CANCELLED: by WorkerConfig.Resolve; ErrorCode says why
)

// Job is the current state of a notification, without its payload. It corresponds to a row of the notification_jobs
// view. Times come from the database clock and are in UTC; times that do not apply are zero.
type Job struct {
	ID             uuid.UUID // also the delivery key of every attempt
	Status         Status
	Tenant         string
	IdempotencyKey string
	Recipient      string
	Channel        Channel
	Priority       Priority
	ScheduledAt    time.Time
	NextAttemptAt  time.Time // zero once the job is finished
	ExpiresAt      time.Time
	AttemptCount   int // attempts started since the last redrive, excluding refunded attempts
	MaxAttempts    int
	LastError      string // error of the last failed attempt, or of a misconfigured provider
	ErrorCode      string // the vendor's code for LastError; see [WithCode]
	Reason         string // a Reason constant, or the reason supplied by an operator
	ProviderID     string // message ID assigned by the provider
	Provider       string // name of the provider last called, if the channel has several

	// Warning describes a probable mistake, or a part of the request that was not followed. A result of Schedule can
	// have one too. https://github.com/notifyq/notifyq/blob/main/docs/reference/jobs.md gives examples.
	Warning string

	LockedBy       string // ID of the worker that holds the lease; informational only
	LeasedUntil    time.Time
	SentAt         time.Time
	FailedAt       time.Time
	DeadLetteredAt time.Time
	CancelledAt    time.Time
	ErasedAt       time.Time
	RedriveCount   int
	LastRedrivenAt time.Time

	// ReconciliationGranted reports whether recovery allowed one extra attempt because the outcome of the final attempt
	// was unknown.
	ReconciliationGranted bool

	CreatedAt time.Time
	UpdatedAt time.Time
	Group     string
	Category  string
	TimeZone  string
	Sensitive bool
	User      string // empty once the job is erased

	// FallbackID identifies the job's [Fallback], and FallbackFor a fallback's primary. Otherwise they are uuid.Nil.
	FallbackID  uuid.UUID
	FallbackFor uuid.UUID

	// FallbackStarted is set on both jobs once the fallback has taken the primary's place.
	FallbackStarted bool

	// An item of a digest has Digest, and DigestID once its window has ended. The digest itself has Digest.Key and
	// DigestSize, its number of items.
	Digest     Digest
	DigestID   uuid.UUID
	DigestSize int

	// DeliveryState comes from delivery reports and is independent of Status. DeliveryStateAt is that report's time.
	DeliveryState   DeliveryState
	DeliveryStateAt time.Time
}

// Attempt records one delivery attempt.
type Attempt struct {
	RedriveCount int // number of redrives before this attempt
	Number       int // starts at 1, and restarts after each redrive
	StartedAt    time.Time
	EndedAt      time.Time
	Class        string // sent, transient, permanent, ambiguous, timeout, panic or lease_expired
	Error        string // sanitized and truncated to 2 KB
	Worker       string
	ErrorCode    string // the vendor's code for Error
	Provider     string // set if the channel has several providers
}

// Scheduled is the result of scheduling one notification.
type Scheduled struct {
	ID uuid.UUID

	// Replayed reports whether the same request was already scheduled. If so, Job is the current state of the original
	// job.
	Replayed bool
	Job      Job

	// Err is set by ScheduleMany if the item was not stored. It is one of the rejections of Client.Schedule.
	Err error

	// Replaced counts the pending jobs that Notification.Replace cancelled, and InFlight the processing jobs, which may
	// still be sent. In a batch, they are set on each group's first new item with Replace.
	Replaced int
	InFlight int
}

// Operation records who requested a change and why, for the audit log. Each field has up to 255 bytes without control
// characters.
type Operation struct {
	Actor  string
	Reason string
}
