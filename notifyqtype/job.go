package notifyqtype

import (
	"encoding/json"
	"fmt"
	"time"

	"github.com/google/uuid"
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

// Status is the state of a job. The values match the notification_jobs view.
type Status string

// Job statuses. SENT, FAILED, DEAD_LETTERED and CANCELLED are terminal.
const (
	StatusPending      Status = "PENDING"       // waiting for its due time, a retry or a rate-limit slot
	StatusProcessing   Status = "PROCESSING"    // claimed by one worker under a lease
	StatusSent         Status = "SENT"          // the provider accepted it
	StatusFailed       Status = "FAILED"        // the provider returned a permanent error, or the job expired
	StatusDeadLettered Status = "DEAD_LETTERED" // retries are exhausted, or the outcome is unknown under AmbiguousPark
	StatusCancelled    Status = "CANCELLED"     // cancelled by a caller, an operator or the pre-send checks
)

// Terminal reports whether s is a final status, which only a redrive, a delivery report or notifyq.Client.Replay can change.
func (s Status) Terminal() bool {
	return s == StatusSent || s == StatusFailed || s == StatusDeadLettered || s == StatusCancelled
}

// Values of Job.Reason, which explains why a job reached its terminal status. It can also be the text passed to notifyq.Skip,
// or "payload_erased" for a sensitive job that an earlier release redrove. A cancellation stores its own reason, in quotes if that
// equals one of these values.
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

// ReasonCategoryLimit is the Reason of a job that a [CategoryLimit] dropped.
const ReasonCategoryLimit = "category_limit"

// ReasonDigested is the Reason of a CANCELLED job that became part of the digest Job.DigestID.
const ReasonDigested = "digested"

// ReasonReported is the Reason of a SENT job whose unknown outcome was settled by a delivery report, or that notifyq.Client.Replay ended.
const ReasonReported = "reported"

// ReasonSuppressed is the Reason of a job that a [Suppression] stopped. Its ErrorCode is the [SuppressionReason].
const ReasonSuppressed = "suppressed"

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
	ErrorCode      string // the vendor's code for LastError; see notifyq.WithCode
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

	// FallbackID identifies the job's notifyq.Fallback, and FallbackFor a fallback's primary. Otherwise they are uuid.Nil.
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

// Digest makes a notification an item of a summary. A worker combines a recipient's items into a new job, the digest.
// See [docs/guides/digests.md].
//
// A digest for a browser or chat webhook has the newest item's subscription. The default summary puts a Telegram link's
// address after its label.
//
// A digest's ID derives from its items. Its CreatedAt is the end of its window, or its last item's time if that is
// later. Its ScheduledAt is when it was built, for example after quiet hours. A worker builds up to 100 digests in one
// transaction, and sends them without waiting for the remaining windows to be closed.
//
// As for any job, repeated worker crashes can exhaust an item's low MaxAttempts. Redrive the item then.
//
// [docs/guides/digests.md]: https://github.com/notifyq/notifyq/blob/main/docs/guides/digests.md
type Digest struct {
	// Key optionally separates a recipient's digests, such as one for each discussion. It has at most 255 bytes.
	Key string

	// Window is the longest that the item waits for others after its scheduled time, from 1 second to 90 days.
	Window time.Duration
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

// Revealed holds a job, its payload and its message, including personal data.
type Revealed struct {
	Job     Job
	Payload json.RawMessage // as stored; null if the job is sensitive or was erased

	// Message is the payload as a provider gets it, without a working unsubscribe link. A template or digest is rendered again,
	// with the client's templates; see Set.Attach in package templates. Message is nil if it cannot be shown, and for an item of
	// a digest. It is only a preview unless Job.Status is SENT.
	Message json.RawMessage

	// TemplateState is "unchanged", "changed" or "unknown". It compares the client's templates with those that the job was sent
	// with. It is empty if the job was not sent, has no template, is sensitive or was erased.
	TemplateState string

	// Notes are sentences to show with Message. They say why it is missing, or how it may differ from what was sent.
	Notes []string
}

// ListParams holds the filters and pagination options for notifyq.Client.List. A job must match all filters. The zero value
// lists all jobs visible to the client.
type ListParams struct {
	Status    Status
	Recipient string // matched by its RecipientKey, in any case on email channels; Search also matches other spellings
	Channel   Channel
	Tenant    string
	Limit     int    // default 50, 1 to 1,000
	Cursor    string // Page.Next from the previous page

	// Group selects the jobs of a notifyq.Group, and User those of a Notification.User. Both belong to a tenant, so an empty Tenant
	// means the client's tenant or the default tenant.
	Group string
	User  string

	// Category selects the jobs of a category, and DeliveryState those whose reports have led to that state.
	Category      string
	DeliveryState DeliveryState

	// NoTenant and NoCategory select the jobs without one. An empty Tenant or Category matches every job.
	NoTenant   bool
	NoCategory bool

	// Priority selects the jobs of one priority, unless it is zero.
	Priority Priority

	// Since (inclusive) and Until (exclusive) filter by the time the job was created.
	Since time.Time
	Until time.Time

	// ScheduledUntil selects jobs whose ScheduledAt is before this time. Retries and other waits do not change that.
	ScheduledUntil time.Time

	// Error selects unsent jobs with a similar error. Pass a Job.LastError or a FailureKind.Error.
	Error string

	// ErrorContains selects unsent jobs whose error contains this text, or whose ErrorCode equals it, in any case. It
	// searches errors in the form of FailureKind.Error, without addresses and IDs. The maximum length is 300 bytes.
	// With StatusSent, both error filters match Job.Warning instead.
	ErrorContains string

	// ProviderID selects jobs by the provider's message ID. These IDs are not indexed, so finding an old job takes many pages.
	ProviderID string

	// Search selects jobs by ID, idempotency key, user or any spelling of a recipient, and otherwise by key prefix or
	// provider ID; see https://github.com/notifyq/notifyq/blob/main/docs/guides/investigate.md. A user matches in up to 50
	// tenants, and a prefix matches up to 50 keys. A phone number needs 7 digits, and a plus sign on channels other than SMS.
	// Search has up to 2,048 bytes, and cannot be combined with Recipient or ProviderID.
	Search string
}

// Page is one page of jobs, newest first.
type Page struct {
	Jobs []Job

	// Next is the cursor for the next page. Each call scans for a limited time, so a page can be short or empty even
	// though more results follow.
	Next string

	// ScannedTo is the creation time that the scan has reached. Older jobs have not been examined yet. It is zero on the
	// last page.
	ScannedTo time.Time
}

// CancelParams selects jobs for notifyq.Client.CancelMany. The zero value cancels all pending jobs visible to the client.
type CancelParams struct {
	// Filter selects the same pending jobs as in notifyq.Client.List. Search must be empty. Limit is the maximum number of
	// jobs for this call; zero means no limit.
	Filter ListParams

	// DryRun counts the matching jobs without cancelling them.
	DryRun bool

	Operation Operation
}

// Cancelled is the result of notifyq.Client.CancelMany.
type Cancelled struct {
	Count int // jobs that this call cancelled or, in a dry run, counted

	// Until is the start of the call, or Filter.Until if that is earlier. Pass the value from the first dry run as
	// Filter.Until to spare jobs that are created after the count.
	Until time.Time

	// Next is not empty if more jobs may match. Pass it as Filter.Cursor, with the same filters, to continue.
	Next string

	// InboxItems counts the scheduled and paused inbox items that this call removed or, in a dry run, counted.
	InboxItems int

	// WaitingRequests counts the requests of the SQL function notify_json that could still create matching jobs. The call does
	// not stop them. A warning says how to do that; see notifyq.Client.WithWarnings. The count stops at 1,000. It is -1 if the
	// requests could not be counted, for example within a second.
	WaitingRequests int
}
