package notifyq

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/notifyq/notifyq/internal/base/errorkind"
	"github.com/notifyq/notifyq/internal/diagnose"
	"github.com/notifyq/notifyq/internal/postgres/replica"
	"github.com/notifyq/notifyq/internal/store"
)

// Stats is a snapshot of the queue.
type Stats struct {
	// Jobs is the number of jobs in each status. Every status has an entry.
	Jobs map[Status]int64

	// Estimated reports whether any count is approximate. The number of sent jobs is estimated above one million. For a
	// tenant it is a lower bound, based on the latest 100,000 jobs.
	Estimated bool

	// QueueLag is how long the oldest due job has waited to be claimed, ignoring paused channels and jobs that wait for
	// their tenant's limits. A slow or failing provider from Route.LookUp counts only for its tenant. Use QueueLag to decide
	// when to add workers. On a read replica it includes the replication lag; see WithReadAge.
	QueueLag time.Duration

	// DeadRows is PostgreSQL's estimate of the dead tuples in the queue table. SnapshotAge is the age, in transactions,
	// of the oldest snapshot that may prevent their removal. If both keep growing, vacuum is blocked.
	//
	// Both are zero for a tenant-scoped client, and -1 if the replica served the call while the primary was
	// unavailable.
	DeadRows    int64
	SnapshotAge int64

	// Outbox holds the event statistics. It is zero for a tenant-scoped client.
	Outbox OutboxStats
}

// Stats returns job and event counts and the queue lag. Its cost is bounded however many jobs have finished; see
// Stats.Estimated.
func (c *Client) Stats(ctx context.Context) (Stats, error) {
	var rows store.Stats
	var outbox store.Outbox
	err := c.read(ctx, statsTimeout, func(ctx context.Context, from replica.Server) (complete bool, err error) {
		if c.tenant != nil {
			rows, err = c.store.TenantStats(ctx, from.Pool, *c.tenant)
		} else {
			rows, err = c.store.Stats(ctx, from.Pool)
		}
		if err != nil {
			return true, err
		}

		rows.Lag, err = c.lagWithoutLimits(ctx, from.Pool, rows.Lag)
		if err != nil {
			return true, err
		}
		if c.tenant != nil {
			return true, nil
		}

		if from.Standby { // only the primary has vacuum statistics
			rows.DeadRows, rows.SnapshotAge = c.deadRows(ctx)
		}

		outbox, err = c.store.Outbox(ctx, from.Pool, failureThresholds())
		return true, err
	})
	if err != nil {
		return Stats{}, databaseError("stats", err)
	}

	stats := Stats{
		Jobs:        make(map[Status]int64, len(statuses)),
		Estimated:   rows.Estimated,
		QueueLag:    rows.Lag,
		DeadRows:    rows.DeadRows,
		SnapshotAge: rows.SnapshotAge,
	}

	for i, status := range statuses {
		stats.Jobs[status] = rows.ByStatus[int16(i)]
	}

	if c.tenant == nil {
		stats.Outbox = outboxStats(outbox)
	}
	return stats, nil
}

// deadRows reads DeadRows and SnapshotAge from the primary. The timeout is short because Stats is useful without them.
func (c *Client) deadRows(ctx context.Context) (rows, age int64) {
	ctx, cancel := context.WithTimeout(ctx, time.Second+c.margins.Timeout)
	defer cancel()

	rows, age, err := c.store.Dead(ctx, c.pool)
	if err != nil {
		return -1, -1
	}
	return rows, age
}

// lagWithoutLimits lowers the queue's lag by ignoring the jobs that wait for their tenant's limits or own account.
func (c *Client) lagWithoutLimits(ctx context.Context, pool *pgxpool.Pool, lag time.Duration) (time.Duration, error) {
	if lag == 0 {
		return 0, nil
	}

	rules, err := c.store.Rules(ctx, pool)
	if err != nil {
		return lag, err
	}

	accounts, err := c.store.AccountWaits(ctx, pool, c.tenant)
	if err != nil {
		return lag, err
	}
	if !rules.Has(store.RuleTenantLimits) && len(accounts) == 0 {
		return lag, nil
	}

	rows, err := c.store.ChannelStates(ctx, pool, false)
	if err != nil {
		return lag, err
	}

	var channels []string
	for i := range rows {
		if rows[i].Due > 0 && rows[i].PausedAt.IsZero() {
			channels = append(channels, rows[i].Name)
		}
	}

	reader := diagnose.Reader{Store: c.store, Pool: pool, Tenant: c.tenant}
	partitions, err := reader.LongestBacklogs(ctx, channels, nil)
	if err != nil {
		return lag, err
	}
	return diagnose.ReadyLag(partitions, nil, lag), nil
}

// OutcomesParams selects the time series returned by [Client.Outcomes]. The zero value selects the last three hours in
// one-minute steps.
type OutcomesParams struct {
	Since   time.Time     // defaults to three hours before Until
	Until   time.Time     // defaults to now
	Step    time.Duration // whole minutes, default 1; the range can have at most 1,500 steps
	Channel Channel       // empty means all channels
}

// Outcomes counts a channel's delivery results in one time step. Workers flush their counts every 10 s, so the
// latest minute is incomplete and a crashed worker loses its last counts. Jobs that finish without an attempt, such as
// expired jobs, are not counted.
type Outcomes struct {
	At      time.Time // start of the step
	Channel Channel

	Sent         int
	Retried      int // failed attempts whose jobs were scheduled for a retry
	Failed       int
	DeadLettered int

	// MeanLate and MostLate are the mean and maximum delay between the due time and the start of delivery.
	MeanLate time.Duration
	MostLate time.Duration
}

// The maximum number of steps and the default time range of Outcomes.
const (
	maxOutcomesSteps = 1500
	outcomesSpan     = 3 * time.Hour
)

// Outcomes returns a time series of delivery results and latency, ordered by time and channel. Data is kept for eight
// days. Steps are aligned to 2000-01-01 UTC, and empty steps are omitted. A tenant-scoped client gets [ErrInvalid].
func (c *Client) Outcomes(ctx context.Context, p OutcomesParams) ([]Outcomes, error) {
	if err := c.checkUnscoped("outcomes are counted for all tenants"); err != nil {
		return nil, err
	}

	p.Step = cmp.Or(p.Step, time.Minute)
	if err := p.check(time.Now()); err != nil {
		return nil, err
	}

	var rows []store.OutcomesStep
	err := c.read(ctx, statsTimeout, func(ctx context.Context, from replica.Server) (complete bool, err error) {
		rows, err = c.store.Outcomes(ctx, from.Pool, p.Since, p.Until, p.Step, string(p.Channel))
		return true, err
	})
	if err != nil {
		return nil, databaseError("outcomes", err)
	}

	all := make([]Outcomes, len(rows))
	for i := range rows {
		r := &rows[i]
		all[i] = Outcomes{
			At:           utc(r.At),
			Channel:      Channel(r.Channel),
			Sent:         r.Sent,
			Retried:      r.Retried,
			Failed:       r.Failed,
			DeadLettered: r.DeadLettered,
			MeanLate:     r.MeanLate,
			MostLate:     r.MostLate,
		}
	}

	return all, nil
}

// check validates p against the local clock. The query itself uses the database clock.
func (p *OutcomesParams) check(now time.Time) error {
	if err := cmp.Or(checkTime("Since", p.Since), checkTime("Until", p.Until)); err != nil {
		return err
	}

	if p.Channel != "" {
		if err := checkChannel("Channel", p.Channel); err != nil {
			return err
		}
	}

	until := p.Until
	if until.IsZero() {
		until = now
	}

	span := outcomesSpan
	if !p.Since.IsZero() {
		span = until.Sub(p.Since)
	}

	switch {
	case p.Step < time.Minute || p.Step%time.Minute != 0:
		return invalid("Step", "must be a whole number of minutes")
	case !p.Since.IsZero() && !p.Until.IsZero() && !p.Since.Before(p.Until):
		return invalid("Until", "must be after Since")
	case span/p.Step > maxOutcomesSteps || (span%p.Step != 0 && span/p.Step == maxOutcomesSteps):
		return invalid("Step", fmt.Sprintf("must divide the time range into at most %d steps", maxOutcomesSteps))
	}
	return nil
}

// FailuresParams filters [Client.Failures]. The zero value selects all failures visible to the client.
type FailuresParams struct {
	Status Status // StatusDeadLettered or StatusFailed; empty means both
	Tenant string
}

// Failures summarizes recent failures, grouped by error.
type Failures struct {
	Kinds []FailureKind // up to 1,000 groups, most frequent first

	// LookedAt is the number of failures examined: the latest 10,000 by job ID, or fewer under a short statement
	// timeout.
	LookedAt int
}

// FailureKind is a group of failures with the same status and channel whose errors differ only in numbers, IDs and
// addresses.
type FailureKind struct {
	Status  Status
	Channel Channel

	// Error is the common error text, with * in place of the variable parts. It can be used as
	// StartRedriveParams.Error. For jobs without an error, it is their Reason.
	Error string

	Count    int
	LatestAt time.Time
	JobID    uuid.UUID // the most recent failure

	// Redrivable counts the jobs that a redrive by Error would requeue. It excludes those that have expired, for example, or whose
	// group was cancelled.
	Redrivable int
}

const (
	maxFailures = 10_000 // rows examined
	maxKinds    = 1000   // groups returned
)

// Failures groups recently failed and dead-lettered jobs by error.
func (c *Client) Failures(ctx context.Context, p FailuresParams) (Failures, error) {
	if c.scopeErr != nil {
		return Failures{}, c.scopeErr
	}

	numbers := []int16{store.StatusFailed, store.StatusDeadLettered}
	if p.Status != "" {
		if p.Status != StatusDeadLettered && p.Status != StatusFailed {
			return Failures{}, invalid("Status", "must be DEAD_LETTERED or FAILED")
		}
		number, _ := p.Status.number()
		numbers = []int16{number}
	}

	tenant, err := c.tenantFilter(p.Tenant)
	if err != nil {
		return Failures{}, err
	}

	rows, err := c.store.LatestFailures(ctx, c.pool, tenant, numbers, maxFailures)
	if err != nil {
		return Failures{}, databaseError("failures", err)
	}

	return groupFailures(rows), nil
}

// groupFailures groups rows by error pattern. The rows must be ordered newest first.
func groupFailures(rows []store.FailureRow) Failures {
	type key struct {
		status  int16
		channel string
		kind    string
	}

	indexes := map[key]int{}
	out := Failures{LookedAt: len(rows)}
	for i := range rows {
		r := &rows[i]
		k := key{status: r.Status, channel: r.Channel, kind: errorkind.Of(r.Error)}
		index, known := indexes[k]
		if !known {
			index = len(out.Kinds)
			indexes[k] = index

			out.Kinds = append(out.Kinds, FailureKind{
				Status:  statuses[r.Status],
				Channel: Channel(r.Channel),
				Error:   k.kind,
			})
		}

		kind := &out.Kinds[index]
		kind.Count++
		if r.Redrivable {
			kind.Redrivable++
		}

		if r.EndedAt.After(kind.LatestAt) || kind.Count == 1 {
			kind.LatestAt = utc(r.EndedAt)
			kind.JobID = r.ID
		}
	}

	slices.SortStableFunc(out.Kinds, func(a, b FailureKind) int { return cmp.Compare(b.Count, a.Count) })
	out.Kinds = out.Kinds[:min(len(out.Kinds), maxKinds)]
	return out
}
