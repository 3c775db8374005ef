package notifyq

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/notifyq/notifyq/internal/action"
	"github.com/notifyq/notifyq/internal/base/errorkind"
	"github.com/notifyq/notifyq/internal/diagnose"
	"github.com/notifyq/notifyq/internal/postgres/replica"
	"github.com/notifyq/notifyq/internal/store"
	"github.com/notifyq/notifyq/notifyqtype"
)

// Stats is a snapshot of the queue. See [notifyqtype.Stats].
type Stats = notifyqtype.Stats

// Stats returns job and event counts and the queue lag. Its cost is bounded however many jobs have finished; see
// Stats.Estimated.
func (c *Client) Stats(ctx context.Context) (Stats, error) {
	var rows store.Stats
	var outbox store.Outbox
	err := c.base().Read(ctx, action.StatsTimeout, func(ctx context.Context, from replica.Server) (complete bool, err error) {
		if c.base().Tenant != nil {
			rows, err = c.base().Store.TenantStats(ctx, from.Pool, *c.base().Tenant)
		} else {
			rows, err = c.base().Store.Stats(ctx, from.Pool)
		}
		if err != nil {
			return true, err
		}

		rows.Lag, err = c.lagWithoutLimits(ctx, from.Pool, rows.Lag)
		if err != nil {
			return true, err
		}
		if c.base().Tenant != nil {
			return true, nil
		}

		if from.Standby { // only the primary has vacuum statistics
			rows.DeadRows, rows.SnapshotAge = c.deadRows(ctx)
		}

		outbox, err = c.base().Store.Outbox(ctx, from.Pool, failureThresholds())
		return true, err
	})
	if err != nil {
		return Stats{}, action.DatabaseError("stats", err)
	}

	stats := Stats{
		Jobs:        make(map[Status]int64, len(store.Statuses)),
		Estimated:   rows.Estimated,
		QueueLag:    rows.Lag,
		DeadRows:    rows.DeadRows,
		SnapshotAge: rows.SnapshotAge,
	}

	for i, status := range store.Statuses {
		stats.Jobs[status] = rows.ByStatus[int16(i)]
	}

	if c.base().Tenant == nil {
		stats.Outbox = outboxStats(outbox)
	}
	return stats, nil
}

// deadRows reads DeadRows and SnapshotAge from the primary. The timeout is short because Stats is useful without them.
func (c *Client) deadRows(ctx context.Context) (rows, age int64) {
	ctx, cancel := context.WithTimeout(ctx, time.Second+c.base().Margins.Timeout)
	defer cancel()

	rows, age, err := c.base().Store.Dead(ctx, c.base().Pool)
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

	rules, err := c.base().Store.Rules(ctx, pool)
	if err != nil {
		return lag, err
	}

	accounts, err := c.base().Store.AccountWaits(ctx, pool, c.base().Tenant)
	if err != nil {
		return lag, err
	}
	if !rules.Has(store.RuleTenantLimits) && len(accounts) == 0 {
		return lag, nil
	}

	rows, err := c.base().Store.ChannelStates(ctx, pool, false)
	if err != nil {
		return lag, err
	}

	var channels []string
	for i := range rows {
		if rows[i].Due > 0 && rows[i].PausedAt.IsZero() {
			channels = append(channels, rows[i].Name)
		}
	}

	reader := diagnose.Reader{Store: c.base().Store, Pool: pool, Tenant: c.base().Tenant}
	partitions, err := reader.LongestBacklogs(ctx, channels, nil)
	if err != nil {
		return lag, err
	}
	return diagnose.ReadyLag(partitions, nil, lag), nil
}

// OutcomesParams selects the time series returned by [Client.Outcomes]. See [notifyqtype.OutcomesParams].
type OutcomesParams = notifyqtype.OutcomesParams

// Outcomes counts a channel's delivery results in one time step. See [notifyqtype.Outcomes].
type Outcomes = notifyqtype.Outcomes

// The maximum number of steps and the default time range of Outcomes.
const (
	maxOutcomesSteps = 1500
	outcomesSpan     = 3 * time.Hour
)

// Outcomes returns a time series of delivery results and latency, ordered by time and channel. Data is kept for eight
// days. Steps are aligned to 2000-01-01 UTC, and empty steps are omitted. A tenant-scoped client gets [ErrInvalid].
func (c *Client) Outcomes(ctx context.Context, p OutcomesParams) ([]Outcomes, error) {
	if err := c.base().CheckUnscoped("outcomes are counted for all tenants"); err != nil {
		return nil, err
	}

	p.Step = cmp.Or(p.Step, time.Minute)
	if err := checkOutcomesParams(&p, time.Now()); err != nil {
		return nil, err
	}

	var rows []store.OutcomesStep
	err := c.base().Read(ctx, action.StatsTimeout, func(ctx context.Context, from replica.Server) (complete bool, err error) {
		rows, err = c.base().Store.Outcomes(ctx, from.Pool, p.Since, p.Until, p.Step, string(p.Channel))
		return true, err
	})
	if err != nil {
		return nil, action.DatabaseError("outcomes", err)
	}

	all := make([]Outcomes, len(rows))
	for i := range rows {
		r := &rows[i]
		all[i] = Outcomes{
			At:           action.UTC(r.At),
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

// checkOutcomesParams validates p against the local clock. The query itself uses the database clock.
func checkOutcomesParams(p *OutcomesParams, now time.Time) error {
	if err := cmp.Or(action.CheckTime("Since", p.Since), action.CheckTime("Until", p.Until)); err != nil {
		return err
	}

	if p.Channel != "" {
		if err := action.CheckChannel("Channel", p.Channel); err != nil {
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
		return action.Invalid("Step", "must be a whole number of minutes")
	case !p.Since.IsZero() && !p.Until.IsZero() && !p.Since.Before(p.Until):
		return action.Invalid("Until", "must be after Since")
	case span/p.Step > maxOutcomesSteps || (span%p.Step != 0 && span/p.Step == maxOutcomesSteps):
		return action.Invalid("Step", fmt.Sprintf("must divide the time range into at most %d steps", maxOutcomesSteps))
	}
	return nil
}

// FailuresParams filters [Client.Failures]. See [notifyqtype.FailuresParams].
type FailuresParams = notifyqtype.FailuresParams

// Failures summarizes recent failures, grouped by error. See [notifyqtype.Failures].
type Failures = notifyqtype.Failures

// FailureKind is a group of failures with the same status and channel whose errors differ only in numbers, IDs and addresses. See
// [notifyqtype.FailureKind].
type FailureKind = notifyqtype.FailureKind

const (
	maxFailures = 10_000 // rows examined
	maxKinds    = 1000   // groups returned
)

// Failures groups recently failed and dead-lettered jobs by error.
func (c *Client) Failures(ctx context.Context, p FailuresParams) (Failures, error) {
	if c.base().ScopeErr != nil {
		return Failures{}, c.base().ScopeErr
	}

	numbers := []int16{store.StatusFailed, store.StatusDeadLettered}
	if p.Status != "" {
		if p.Status != StatusDeadLettered && p.Status != StatusFailed {
			return Failures{}, action.Invalid("Status", "must be DEAD_LETTERED or FAILED")
		}
		number, _ := store.StatusNumber(p.Status)
		numbers = []int16{number}
	}

	tenant, err := c.base().TenantFilter(p.Tenant)
	if err != nil {
		return Failures{}, err
	}

	rows, err := c.base().Store.LatestFailures(ctx, c.base().Pool, tenant, numbers, maxFailures)
	if err != nil {
		return Failures{}, action.DatabaseError("failures", err)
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
				Status:  store.Statuses[r.Status],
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
			kind.LatestAt = action.UTC(r.EndedAt)
			kind.JobID = r.ID
		}
	}

	slices.SortStableFunc(out.Kinds, func(a, b FailureKind) int { return cmp.Compare(b.Count, a.Count) })
	out.Kinds = out.Kinds[:min(len(out.Kinds), maxKinds)]
	return out
}
