package notifyq

import (
	"cmp"
	"context"
	"sync/atomic"
	"time"

	"github.com/google/uuid"

	"github.com/notifyq/notifyq/internal/base/timing"
	"github.com/notifyq/notifyq/internal/core"
	"github.com/notifyq/notifyq/internal/diagnose"
	"github.com/notifyq/notifyq/internal/store"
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

// Causes for pending and processing jobs, in the order that [Client.Explain] returns them.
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

// Explain reports why a job is pending, which worker is processing it, or how it finished. It returns [ErrNotFound] for
// an unknown job. See [docs/guides/investigate.md].
//
// A job under a [Hold] has [CauseProviderLeftAlone] if the circuit covers the provider, or if nothing else on the
// channel succeeds. The holds of providers that the tenant's latest jobs did not use are omitted.
//
// For a tenant-scoped client, the result omits details of other tenants, operators and workers.
//
// [docs/guides/investigate.md]: https://github.com/notifyq/notifyq/blob/main/docs/guides/investigate.md
func (c *Client) Explain(ctx context.Context, id uuid.UUID) (Explanation, error) {
	if c.scopeErr != nil {
		return Explanation{}, c.scopeErr
	}

	row, found, err := c.diagnosticReader().Explain(ctx, id)
	if err != nil {
		return Explanation{}, databaseError("explain", err)
	}
	if row == nil {
		return Explanation{}, ErrNotFound
	}

	causes := make([]Cause, len(found))
	for i, f := range found {
		causes[i] = Cause{
			Code:    CauseCode(f.Code),
			Text:    f.Text,
			Do:      f.Do,
			Command: f.Command,
			Until:   utc(f.Until),
			By:      f.By,
			Reason:  f.Reason,
			JobID:   f.JobID,
			EventID: f.EventID,
		}
	}

	return Explanation{Job: c.visibleJob(row), Causes: causes}, nil
}

func (c *Client) diagnosticReader() diagnose.Reader {
	return diagnose.Reader{
		Store:              c.store,
		Pool:               c.pool,
		Tenant:             c.tenant,
		Logger:             c.log,
		WithoutCaveat:      c.options.WithoutCaveat,
		WithGroupCanceller: c.options.WithGroupCanceller,
	}
}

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

	// Provider is set if the channel has a [Route]. FailedOver then reports whether another provider is taking the scope's
	// jobs, except those that this one may have accepted.
	Provider   string
	FailedOver bool
}

// Holds returns up to 1,000 current holds, widest scope first. Those of providers from Route.LookUp come last. A lowered rate
// is listed until about 20 seconds after the last throttled call. Scopes that are only slow are not listed.
//
// A tenant-scoped client gets [ErrInvalid], and can use [Client.Explain] instead.
func (c *Client) Holds(ctx context.Context) ([]Hold, error) {
	if err := c.checkUnscoped("holds can span tenants"); err != nil {
		return nil, err
	}

	rows, err := c.store.Holds(ctx, c.pool)
	if err != nil {
		return nil, databaseError("holds", err)
	}

	holds := make([]Hold, len(rows))
	for i := range rows {
		h := diagnose.HoldFromRow(&rows[i])
		holds[i] = Hold{
			Channel:     Channel(h.Channel),
			Scope:       Scope(h.Scope),
			AllTenants:  h.AllTenants,
			Tenant:      h.Tenant,
			Destination: h.Destination,
			CircuitOpen: h.CircuitOpen,
			Cause:       h.Cause,
			JobID:       h.JobID,
			Since:       utc(h.Since),
			ProbeAt:     utc(h.ProbeAt),
			Provider:    h.Provider,
			FailedOver:  h.FailedOver,
		}
	}

	return holds, nil
}

// checkUnscoped rejects a tenant-scoped client for operations that span all tenants.
func (c *Client) checkUnscoped(why string) error {
	if c.scopeErr != nil {
		return c.scopeErr
	}
	if c.tenant != nil {
		return invalid("Tenant", "must not be set: "+why)
	}
	return nil
}

// WithWarnings returns a context that collects the warnings of operator actions, and a function that returns them as
// one text, or "". A warning means that an action probably missed its target.
//
// Call it on the client that has the reader's access. Unless c is tenant-scoped, warnings can name any tenant, even
// those of actions on c.ForTenant. Actions in a caller's transaction are not checked, except those of a [Group].
//
// These actions get a warning, in addition to those in [docs/reference/jobs.md] and [docs/guides/investigate.md]:
//
//   - A cancellation by filter or a background redrive that leaves similar jobs on a subchannel.
//   - A cancellation whose group, user or category matches nothing, but exists in another tenant or case. Job lists get
//     the warning about groups and users too, but it is never logged.
//   - A cancellation whose Until is over 15 minutes ago and matches jobs that are scheduled for the future, unless it
//     has Since, ScheduledUntil or a group.
//   - An erasure that leaves stored users. The warning names up to 20 whom the caller may list, and the log names none.
//   - Setting default limits while one of the newest 1,000 jobs has no tenant, so that only a budget can limit it.
//   - Scheduling a batch of which some items were refused. This is logged at most once a minute.
//
// Dry runs of redrives, erasures and imports get these warnings too. An import is checked for its first 100 tenants and
// channels.
//
// [docs/reference/jobs.md]: https://github.com/notifyq/notifyq/blob/main/docs/reference/jobs.md
// [docs/guides/investigate.md]: https://github.com/notifyq/notifyq/blob/main/docs/guides/investigate.md
func (c *Client) WithWarnings(ctx context.Context) (_ context.Context, warnings func() string) {
	list := &core.Warnings{Tenant: c.tenant}
	return core.WithWarnings(ctx, list), list.String
}

// warn reports the probable mistakes in an action's target.
func (c *Client) warn(ctx context.Context, action string, target diagnose.Target) {
	reader := diagnose.Reader{Store: c.store, Pool: c.pool}
	if list := core.WarningsOf(ctx); list != nil {
		reader.Tenant = list.Tenant
	}

	ctx, cancel := context.WithTimeout(ctx, timing.WarningTimeout+c.margins.Warning)
	defer cancel()

	found, err := reader.Warnings(ctx, target)
	if err != nil {
		c.log.Debug("operation.check_failed", "action", action, "error", store.Describe(err))
	}

	core.Warn(ctx, c.log, action, found...)
}

// lastLogged has the time at which each frequent warning was last logged.
type lastLogged struct {
	withdrawn  atomic.Pointer[time.Time]
	refused    atomic.Pointer[time.Time]
	future     atomic.Pointer[time.Time]
	unsearched atomic.Pointer[time.Time]
	template   atomic.Pointer[time.Time]
}

// warnSparingly always passes text to a collector, but logs it at most once a minute.
func (c *Client) warnSparingly(ctx context.Context, action string, loggedAt *atomic.Pointer[time.Time], text string) {
	if core.WarningsOf(ctx) != nil {
		core.Warn(ctx, c.log, action, text)
		return
	}

	last := loggedAt.Load()
	due := last == nil || time.Since(*last) > time.Minute
	if due && loggedAt.CompareAndSwap(last, new(time.Now())) {
		core.Warn(ctx, c.log, action, text)
	}
}

// warningTarget is the target of an action that takes an optional tenant and channel.
func (c *Client) warningTarget(tenant string, channel Channel) diagnose.Target {
	return diagnose.Target{Tenants: []string{cmp.Or(tenant, c.tenantName())}, Channels: []string{string(channel)}}
}

func (c *Client) limitsTarget(tenant string, quotas map[Channel]Quota) diagnose.Target {
	var target diagnose.Target
	if tenant != store.DefaultLimits {
		target = c.warningTarget(tenant, "")
	}

	target.Stored = store.HasLimits
	target.Covering = true
	for channel := range quotas {
		target.Channels = append(target.Channels, string(channel))
	}
	return target
}
