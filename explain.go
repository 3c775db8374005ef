package notifyq

import (
	"context"
	"slices"
	"time"

	"github.com/google/uuid"

	"github.com/notifyq/notifyq/internal/policy/breaker"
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
	// Text describes the cause, and Do suggests an action or is empty. Both are meant for display and may change between
	// releases; programs should use Code.
	Text, Do string
	// Until is when the cause is expected to clear without intervention, or zero if that is unknown.
	Until time.Time
	// By names the operator, worker or webhook endpoint involved. Reason is the operator's reason or the event's last
	// error. Both are empty for a client returned by [Client.ForTenant].
	By, Reason string
	// JobID identifies a job, possibly a different one, whose error led to the open circuit or lowered rate. For
	// CauseDigested, it is the digest. It is uuid.Nil if there is none.
	JobID uuid.UUID
	// EventID identifies the job's event, if the cause concerns it.
	EventID uuid.UUID
	// Command is a notifyq command line that performs Do, quoted for a POSIX shell. It is empty if there is none.
	Command string
}

// CauseCode identifies the kind of a [Cause]. Later releases may add codes.
type CauseCode string

// Causes for pending and processing jobs, in the order that [Client.Explain] returns them.
const (
	CauseCancelling        CauseCode = "cancelling"          // the job was cancelled and gets no further attempt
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
	CauseFallback          CauseCode = "fallback"            // the job is a fallback that waits for its primary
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

// Explain reports why a job is pending, which worker is processing it, or how it finished. It reads from the primary
// and returns [ErrNotFound] if the job does not exist or belongs to another tenant.
//
// For a client returned by [Client.ForTenant], the result omits details of other tenants, operators and workers.
func (c *Client) Explain(ctx context.Context, id uuid.UUID) (Explanation, error) {
	if c.broken != nil {
		return Explanation{}, c.broken
	}
	at, ok, err := c.store.Situation(ctx, c.pool, id, c.tenant)
	switch {
	case err != nil:
		return Explanation{}, databaseError("explain", err)
	case !ok:
		return Explanation{}, ErrNotFound
	}
	job := jobFromRow(&at.Job)
	if job.Status == StatusPending {
		scopes := slices.Collect(breaker.TraitsOf(job.Tenant, job.Recipient).Scopes)
		if at.Holds, err = c.store.HoldsOn(ctx, c.pool, string(job.Channel), scopes); err != nil {
			return Explanation{}, databaseError("explain", err)
		}
	}
	causes, err := c.withGroupCause(ctx, &at.Job, explain(&job, &at))
	if err == nil {
		causes, err = c.withUsageCause(ctx, &job, &at, causes)
	}
	if err != nil {
		return Explanation{}, databaseError("explain", err)
	}
	if c.tenant != nil {
		job = c.job(&at.Job)
		for i := range causes {
			causes[i].redactForTenant()
		}
	}
	return Explanation{Job: job, Causes: causes}, nil
}

// redactForTenant removes details that tenants must not see and advice that only an operator can follow.
func (c *Cause) redactForTenant() {
	if c.Code == CauseDigested { // the digest belongs to the same tenant
		return
	}
	c.By, c.Reason, c.JobID = "", "", uuid.Nil
	switch c.Code {
	case CauseFallback, CauseCancelling, CauseGroupPaused:
	case CauseExpired, CauseRateLimited, CauseRetry, CauseNotDue, CauseSent, CauseFailed, CauseDeadLettered, CauseCancelled:
	case CauseAwaitingReport, CauseDropped, CauseDelivered, CauseBounced, CauseComplained:
	case CauseQuietHours, CauseCategoryLimit, CauseDigestWindow:
	default:
		c.Do, c.Command = adviceOperator, ""
	}
}

// KnownWorker describes a worker that is registered in the database. Workers from releases that predate registration
// are not listed.
type KnownWorker struct {
	Name      string // the worker's WorkerConfig.ID
	Version   string // the notifyq version that the worker runs
	Channels  []Channel
	StartedAt time.Time
	// Alive reports whether the worker is running or draining. A worker is removed after a graceful shutdown. One that
	// goes offline unexpectedly stays listed for a day.
	Alive bool
	// Unresponsive reports that an offline worker is still connected but sends no heartbeats, as when it is frozen.
	Unresponsive bool
	// SeenAt is the latest time at which the worker is known to have been running.
	SeenAt time.Time
	// GoneAt is when the worker went offline, to within about 30 seconds. It is zero if the worker is alive, or if no
	// other worker observed the time.
	GoneAt   time.Time
	Draining bool
	// LeftAlone lists the channels on which the worker has an open circuit and no other call succeeds.
	LeftAlone []LeftAlone
}

// LeftAlone describes an open circuit: a channel's provider keeps failing, so the worker sends it only probes.
type LeftAlone struct {
	Channel Channel
	Until   time.Time // when the next probe is allowed; may be in the past while no job is due
	JobID   uuid.UUID // a job whose LastError shows the failure; uuid.Nil if another worker opened the circuit
}

// Workers returns up to 1,000 registered workers, with offline workers last. It reads from the primary. It fails with
// a validation error on a client returned by [Client.ForTenant].
func (c *Client) Workers(ctx context.Context) ([]KnownWorker, error) {
	if err := c.checkWhole("workers serve all tenants"); err != nil {
		return nil, err
	}
	rows, err := c.store.Workers(ctx, c.pool)
	known := make([]KnownWorker, len(rows))
	for i := range rows {
		known[i] = workerFromRow(&rows[i])
	}
	return known, databaseError("workers", err)
}

func workerFromRow(r *store.KnownWorker) KnownWorker {
	w := KnownWorker{
		Name: r.Name, Version: r.Version, StartedAt: utc(r.StartedAt), Alive: r.Alive, Draining: r.Draining,
		SeenAt: utc(r.SeenAt), GoneAt: utc(r.OfflineSince()), Unresponsive: r.Connected && !r.Alive,
		Channels: make([]Channel, len(r.Channels)), LeftAlone: make([]LeftAlone, len(r.LeftAlone)),
	}
	for i, name := range r.Channels {
		w.Channels[i] = Channel(name)
	}
	for i, l := range r.LeftAlone {
		w.LeftAlone[i] = LeftAlone{Channel: Channel(l.Channel), Until: utc(l.Until), JobID: l.Job}
	}
	return w
}

// ChannelState describes a channel's current state and backlog.
type ChannelState struct {
	Channel Channel
	// PausedAt, PausedBy and PausedFor record when the channel was paused, by whom and why. They are zero if the channel
	// is not paused.
	PausedAt  time.Time
	PausedBy  string
	PausedFor string
	// DoubtedAt is when a circuit opened, if no call on the channel has succeeded since, and ProbeAt is the time of the
	// next probe. Otherwise both are zero. [Client.Holds] lists all open circuits.
	DoubtedAt, ProbeAt time.Time
	// Workers is the number of running workers registered for the channel, excluding draining workers.
	Workers int
	// Due is the number of due jobs, capped at 10,001. Lag is how long the oldest of them has been due, ignoring
	// jobs that wait for their tenant's limits.
	Due int
	Lag time.Duration
	// ReadyLag is like Lag, but ignores the jobs of tenants, destinations and recipients that are held back.
	ReadyLag time.Duration
	// Limited is the number of jobs deferred by a recipient's rate limit. It is a lower bound: only the next 300 jobs to
	// become due in each priority are examined.
	Limited int
	// Reports holds the counts behind the bounce and complaint rates.
	Reports ReportRates
}

// ChannelStates returns every channel that is paused, or has a worker, pending jobs or recent reports. It reads from the primary. It
// fails with a validation error on a client returned by [Client.ForTenant].
func (c *Client) ChannelStates(ctx context.Context) ([]ChannelState, error) {
	if err := c.checkWhole("channels are shared by all tenants"); err != nil {
		return nil, err
	}
	rows, err := c.store.ChannelStates(ctx, c.pool)
	if err != nil {
		return nil, databaseError("channels", err)
	}
	workers, err := c.Workers(ctx)
	if err != nil {
		return nil, err
	}
	serving := map[Channel]int{}
	for i := range workers {
		if workers[i].Alive && !workers[i].Draining {
			for _, channel := range workers[i].Channels {
				serving[channel]++
			}
		}
	}
	states := make([]ChannelState, len(rows))
	for i := range rows {
		r := &rows[i]
		states[i] = ChannelState{
			Channel: Channel(r.Name), PausedAt: utc(r.PausedAt), PausedBy: r.PausedBy.Actor, PausedFor: r.PausedBy.Reason,
			DoubtedAt: utc(r.DoubtedAt), ProbeAt: utc(r.ProbeAt), Workers: serving[Channel(r.Name)], Due: r.Due, Lag: r.Lag, Limited: r.Limited,
			ReadyLag: r.Lag, Reports: ReportRates(r.Reports),
		}
	}
	if err := c.excludeHeld(ctx, states); err != nil {
		return nil, databaseError("channels", err)
	}
	return states, nil
}

// checkWhole rejects a tenant-scoped client for operations that span all tenants.
func (c *Client) checkWhole(why string) error {
	if c.broken != nil {
		return c.broken
	}
	if c.tenant != nil {
		return invalid("Tenant", "must not be set: "+why)
	}
	return nil
}
