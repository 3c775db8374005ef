package notifyqtype

import (
	"time"

	"github.com/google/uuid"
)

// Explanation describes why a job is in its current state.
type Explanation struct {
	Job Job

	// Causes lists what is delaying the job or how it finished, most important first. It is never empty.
	Causes []Cause
}

// Cause is one reason for a job's current state.
type Cause struct {
	Code CauseCode

	// Text describes the cause, and Do suggests an action or is empty. Programs should use Code.
	Text string
	Do   string

	// Until is when the cause is expected to clear without intervention, or zero if that is unknown. If Text says "at
	// least", it is only a lower bound.
	Until time.Time

	// By names the operator, worker or webhook endpoint involved. Reason is the operator's reason or the event's last
	// error. Both are empty for a tenant-scoped client.
	By     string
	Reason string

	// JobID identifies a job, possibly a different one, whose error led to the open circuit or lowered rate. For
	// CauseDigested, it is the digest. It is uuid.Nil if there is none.
	JobID uuid.UUID

	// EventID identifies the job's event, if the cause concerns it.
	EventID uuid.UUID

	// Command is a notifyq command line that performs Do, quoted for a POSIX shell. It is empty if there is none.
	Command string
}

// CauseCode identifies the kind of a [Cause].
type CauseCode string

// Causes for jobs that wait for the Prepare hook or their category's [Policy].
const (
	CauseSnoozed        CauseCode = "snoozed"            // WorkerConfig.Prepare returned Snooze
	CauseNoPolicy       CauseCode = "policy_unavailable" // the pre-send checks could not read their rules
	CauseQuietHours     CauseCode = "quiet_hours"        // the recipient is in the category's quiet hours
	CauseCategoryLimit  CauseCode = "category_limit"     // the recipient has reached one of the category's limits
	CausePolicyUnusable CauseCode = "policy_unusable"    // a worker lacks the time zone or UnsubscribeURL, or the policy is malformed or lacks links
)

// Causes for jobs that wait for a hook. Either no worker of the channel has it, or it has failed.
const (
	CauseUnresolved CauseCode = "unresolved" // the job has a user, and waits for WorkerConfig.Resolve
	CauseUnrendered CauseCode = "unrendered" // the job has a template, and waits for a WorkerConfig.Prepare that renders it
)

// Causes that concern delivery reports. A delivery state follows the cause of the job's status.
const (
	CauseAwaitingReport CauseCode = "awaiting_report" // a retry waits for a report about an unknown outcome
	CauseDropped        CauseCode = "dropped"
	CauseDelivered      CauseCode = "delivered"
	CauseBounced        CauseCode = "bounced"
	CauseComplained     CauseCode = "complained"
)

// Causes for jobs that wait for their tenant's rate limit or quota; see [TenantLimits].
const (
	CauseTenantRate  CauseCode = "tenant_rate"  // the tenant is sending at its maximum rate
	CauseTenantQuota CauseCode = "tenant_quota" // the tenant has used its quota for the channel, or all but its reserve
)

// CauseChannelBudget means that the job's channel has used its [Budget], or all but its reserve.
const CauseChannelBudget CauseCode = "channel_budget"

// CauseTenantPaused means that an operator paused the job's tenant; see [TenantLimits].
const CauseTenantPaused CauseCode = "tenant_paused"

// CauseUserTiming means that the job waits for the digest or the quiet hours that its user has chosen.
const CauseUserTiming CauseCode = "user_timing"

// CauseStateLost means that the job's queue row or outcome was deleted with SQL. The job may have been sent. It reads as
// pending, but is never requeued.
const CauseStateLost CauseCode = "state_lost"

// Causes for the items of a digest.
const (
	CauseDigestWindow CauseCode = "digest_window" // the item is waiting for its window to end
	CauseDigested     CauseCode = "digested"      // the item is part of the digest Cause.JobID
)

// Causes for pending and processing jobs, in the order that notifyq.Client.Explain returns them.
const (
	CauseCancelling        CauseCode = "cancelling"          // the job was cancelled and gets no further attempt
	CauseDatabaseCopied    CauseCode = "database_copied"     // the job came with a copy of the database; see Client.ReleaseCopy
	CauseGroupPaused       CauseCode = "group_paused"        // the job's group is paused
	CauseDelivering        CauseCode = "delivering"          // a worker is processing the job
	CauseWorkerGone        CauseCode = "worker_gone"         // the job's worker is offline or its lease expired
	CauseExpired           CauseCode = "expired"             // the job expired before it was sent
	CauseChannelPaused     CauseCode = "channel_paused"      // an operator paused the channel
	CauseNoWorker          CauseCode = "no_known_worker"     // no running worker is registered for the channel
	CauseProviderLeftAlone CauseCode = "provider_left_alone" // the job's circuit is open, and the channel as a whole is failing
	CauseCircuitOpen       CauseCode = "circuit_open"        // the circuit of the job's recipient, destination or tenant is open
	CauseThrottled         CauseCode = "throttled"           // the rate is lowered because the provider is throttling
	CauseRateLimited       CauseCode = "rate_limited"        // the recipient has reached the rate limit
	CauseRetry             CauseCode = "retry"               // an attempt failed and the retry is not due yet
	CauseFallback          CauseCode = "fallback"            // the job is a fallback that waits for its primary, or for a report on it
	CauseNotDue            CauseCode = "not_due"             // the job is scheduled for later
	CauseBehind            CauseCode = "behind_others"       // other due jobs will be claimed first
	CauseNext              CauseCode = "next"                // the job is first among its tenant's jobs
)

// Causes for finished jobs and their unpublished events.
const (
	CauseSent             CauseCode = "sent"
	CauseFailed           CauseCode = "failed"
	CauseDeadLettered     CauseCode = "dead_lettered"
	CauseCancelled        CauseCode = "cancelled"
	CauseEventWaiting     CauseCode = "event_waiting"     // the event is pending
	CauseEventParked      CauseCode = "event_parked"      // the event is parked because publishing failed
	CauseReceiverDisabled CauseCode = "receiver_disabled" // the event is parked until its endpoint is enabled
)

// Hold describes a set of a channel's jobs that workers are holding back or slowing down.
type Hold struct {
	Channel Channel
	Scope   Scope // never ScopeMessage

	// AllTenants reports whether the hold applies to every tenant. Otherwise it applies to Tenant, which is empty for
	// jobs without a tenant.
	AllTenants bool
	Tenant     string

	// Destination is the mail domain or URL host. It is set only for ScopeDestination.
	Destination string

	// CircuitOpen is true if the scope's circuit is open, and false if its rate is lowered. A scope can have one hold of
	// each type.
	CircuitOpen bool

	// Cause is "failing", "unanswered", "misconfigured", "unavailable", "throttled" or "lookup_failed".
	Cause string

	// JobID identifies a job in the scope whose error led to the hold. For ScopeRecipient, it also identifies the
	// recipient.
	JobID uuid.UUID

	Since time.Time

	// ProbeAt is the earliest time of the next probe, and may be in the past. It is zero unless CircuitOpen is true.
	ProbeAt time.Time

	// Provider is set if the channel has a notifyq.Route. FailedOver then reports whether another provider is taking the scope's
	// jobs, except those that this one may have accepted.
	Provider   string
	FailedOver bool
}

// CauseSuppressed means that the recipient was on the suppression list.
const CauseSuppressed CauseCode = "suppressed"

// Causes for a job whose address is suppressed now. They come first if that is sure to stop a pending job, and otherwise last.
const (
	CauseAddressSuppressed CauseCode = "address_suppressed" // by an entry or an opt-out that a redrive does not remove
	CauseAddressRefused    CauseCode = "address_refused"    // only by a provider's refusal
)

// Scope is the set of a channel's jobs that a failure affects. Workers hold back or slow down only that set.
type Scope string

// The scopes, narrowest first.
const (
	ScopeMessage     Scope = "message"     // this notification only
	ScopeRecipient   Scope = "recipient"   // one mailbox, phone number, device or chat
	ScopeDestination Scope = "destination" // the recipient's mail domain or URL host
	ScopeTenant      Scope = "tenant"      // one tenant's notifications, for example because of its sender
	ScopeProvider    Scope = "provider"    // the whole account or service
)
