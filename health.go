package notifyq

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/google/uuid"
)

// HealthLevel is the severity of a [Problem], or of the most severe problem in a report.
type HealthLevel string

// The levels, least severe first.
const (
	HealthOK       HealthLevel = "ok"
	HealthWarning  HealthLevel = "warning"
	HealthUnknown  HealthLevel = "unknown" // a check did not complete
	HealthCritical HealthLevel = "critical"
)

func (l HealthLevel) rank() int {
	return slices.Index([]HealthLevel{HealthOK, HealthWarning, HealthUnknown, HealthCritical}, l)
}

// HealthParams configures [Client.Health]. The zero value is ready to use.
type HealthParams struct {
	// LagWarning and LagCritical are how long a job can be due before it is reported at each level. The defaults are
	// one minute and ten minutes.
	LagWarning, LagCritical time.Duration
	// Timeout limits all checks together. The default is three seconds.
	Timeout time.Duration
}

// Health is a report on the state of the queue.
type Health struct {
	Level HealthLevel // HealthOK only if there are no problems
	// CheckedAt is when the checks started, on the database's clock. No figure in the report is older.
	CheckedAt time.Time
	Problems  []Problem // most severe first
	// Unchecked names the checks that did not complete: "database", "workers", "holds", "failures", "redrives",
	// "events", "channels", "leases" or "deliveries".
	Unchecked []string
	// Channels is empty if Unchecked contains "channels". A tenant gets the channels on which it has pending jobs, with
	// only Channel, PausedAt, Due, Lag and ReadyLag set.
	Channels []ChannelState
}

// Problem is a condition that needs attention.
type Problem struct {
	Code  ProblemCode
	Level HealthLevel
	// Text describes the problem, and Do suggests an action. Both are meant for display and may change between
	// releases; programs should use Code.
	Text, Do string
	// Command is a notifyq command line that performs Do, quoted for a POSIX shell. It is empty if there is none.
	Command string
	// Since is the earliest known time of the problem, or zero.
	Since time.Time
	// Count is the number of affected jobs, events, workers or holds, or zero if they were not counted.
	Count int

	// The remaining fields identify what is affected, where they apply.
	Channel  Channel
	Tenant   string
	Endpoint string
	Status   Status    // as in FailureKind
	Error    string    // as in FailureKind
	JobID    uuid.UUID // a job that shows the problem
}

// ProblemCode identifies the kind of a [Problem]. Later releases may add codes.
type ProblemCode string

// The problems that [Client.Health] reports.
const (
	ProblemUnchecked        ProblemCode = "unchecked"         // a check failed or timed out
	ProblemWritesBlocked    ProblemCode = "writes_blocked"    // a table is locked, or the database is read-only
	ProblemNoWorker         ProblemCode = "no_worker"         // no worker is running for Channel, or at all
	ProblemWorkersOffline   ProblemCode = "workers_offline"   // workers were killed or are frozen
	ProblemWorkersOutdated  ProblemCode = "workers_outdated"  // workers of an earlier release ignore a feature that is in use
	ProblemChannelPaused    ProblemCode = "channel_paused"    // an operator paused the channel
	ProblemCircuitOpen      ProblemCode = "circuit_open"      // a circuit is open, and nothing on the channel succeeds
	ProblemChannelLagging   ProblemCode = "channel_lagging"   // due jobs are not claimed in time
	ProblemChannelFailing   ProblemCode = "channel_failing"   // most recent jobs have failed or are retrying
	ProblemJobsHeld         ProblemCode = "jobs_held"         // a [Hold] delays some of the channel's jobs
	ProblemFailedOver       ProblemCode = "failed_over"       // a provider is failing, and another takes its jobs
	ProblemJobsStalled      ProblemCode = "jobs_stalled"      // claimed jobs are neither finished nor recovered
	ProblemJobsFailed       ProblemCode = "jobs_failed"       // jobs failed or were dead-lettered in the last hour
	ProblemRedriveFailed    ProblemCode = "redrive_failed"    // a background redrive stopped at an error
	ProblemEndpointDisabled ProblemCode = "endpoint_disabled" // a webhook endpoint is disabled
	ProblemEventsFailing    ProblemCode = "events_failing"    // publishing keeps failing
	ProblemEventsLagging    ProblemCode = "events_lagging"    // due events are not claimed in time
	ProblemEventsParked     ProblemCode = "events_parked"     // events are no longer retried
)

// Health checks the queue and reports its problems. It reads from the primary, on two connections, and caches nothing.
// A check that fails or times out is reported as a problem with the level [HealthUnknown]. If no check completes,
// Health returns that report together with an error.
//
// For a client returned by [Client.ForTenant], the report covers the tenant's jobs and webhook endpoints. It omits the
// outbox and all details of other tenants, operators and workers.
func (c *Client) Health(ctx context.Context, p HealthParams) (Health, error) {
	if err := cmp.Or(c.broken, p.check()); err != nil {
		return Health{Level: HealthUnknown}, err
	}
	p.LagCritical = cmp.Or(p.LagCritical, 10*time.Minute)
	p.LagWarning = min(cmp.Or(p.LagWarning, time.Minute), p.LagCritical)
	ctx, cancel := context.WithTimeout(ctx, cmp.Or(p.Timeout, 3*time.Second))
	defer cancel()
	s, err := c.snapshot(ctx, p)
	return s.report(), databaseError("health", err)
}

func (p HealthParams) check() error {
	switch {
	case p.LagWarning < 0:
		return invalid("LagWarning", "must not be negative")
	case p.LagCritical < 0:
		return invalid("LagCritical", "must not be negative")
	case p.Timeout < 0:
		return invalid("Timeout", "must not be negative")
	}
	return nil
}
