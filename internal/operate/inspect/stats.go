package inspect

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

// Stats implements notifyq.Client.Stats.
func Stats(ctx context.Context, c *action.Client) (notifyqtype.Stats, error) {
	var stats notifyqtype.Stats
	var outbox store.Outbox
	err := c.Read(ctx, action.StatsTimeout, func(ctx context.Context, from replica.Server) (complete bool, err error) {
		if c.Tenant != nil {
			stats, err = c.Store.TenantStats(ctx, from.Pool, *c.Tenant)
		} else {
			stats, err = c.Store.Stats(ctx, from.Pool)
		}
		if err != nil {
			return true, err
		}

		stats.QueueLag, err = lagWithoutLimits(ctx, c, from.Pool, stats.QueueLag)
		if err != nil {
			return true, err
		}
		if c.Tenant != nil {
			return true, nil
		}

		if from.Standby { // only the primary has vacuum statistics
			stats.DeadRows, stats.SnapshotAge = deadRows(ctx, c)
		}

		outbox, err = c.Store.Outbox(ctx, from.Pool, FailureThresholds())
		return true, err
	})
	if err != nil {
		return notifyqtype.Stats{}, action.DatabaseError("stats", err)
	}

	if c.Tenant == nil {
		stats.Outbox = OutboxStats(outbox)
	}
	return stats, nil
}

// deadRows reads DeadRows and SnapshotAge from the primary. The timeout is short because Stats is useful without them.
func deadRows(ctx context.Context, c *action.Client) (rows, age int64) {
	ctx, cancel := context.WithTimeout(ctx, time.Second+c.Margins.Timeout)
	defer cancel()

	rows, age, err := c.Store.Dead(ctx, c.Pool)
	if err != nil {
		return -1, -1
	}
	return rows, age
}

// lagWithoutLimits lowers the queue's lag by ignoring the jobs that wait for their tenant's limits or own account.
func lagWithoutLimits(ctx context.Context, c *action.Client, pool *pgxpool.Pool, lag time.Duration) (time.Duration, error) {
	if lag == 0 {
		return 0, nil
	}

	rules, err := c.Store.Rules(ctx, pool)
	if err != nil {
		return lag, err
	}

	accounts, err := c.Store.AccountWaits(ctx, pool, c.Tenant)
	if err != nil {
		return lag, err
	}
	if !rules.Has(store.RuleTenantLimits) && len(accounts) == 0 {
		return lag, nil
	}

	rows, err := c.Store.ChannelStates(ctx, pool, false)
	if err != nil {
		return lag, err
	}

	var channels []string
	for i := range rows {
		if rows[i].Due > 0 && rows[i].PausedAt.IsZero() {
			channels = append(channels, rows[i].Name)
		}
	}

	reader := diagnose.Reader{Store: c.Store, Pool: pool, Tenant: c.Tenant}
	partitions, err := reader.LongestBacklogs(ctx, channels, nil)
	if err != nil {
		return lag, err
	}
	return diagnose.ReadyLag(partitions, nil, lag), nil
}

// The maximum number of steps and the default time range of Outcomes.
const (
	maxOutcomesSteps = 1500
	outcomesSpan     = 3 * time.Hour
)

// Outcomes implements notifyq.Client.Outcomes.
func Outcomes(ctx context.Context, c *action.Client, p notifyqtype.OutcomesParams) ([]notifyqtype.Outcomes, error) {
	if err := c.CheckUnscoped("outcomes are counted for all tenants"); err != nil {
		return nil, err
	}

	p.Step = cmp.Or(p.Step, time.Minute)
	if err := checkOutcomesParams(&p, time.Now()); err != nil {
		return nil, err
	}

	var steps []notifyqtype.Outcomes
	err := c.Read(ctx, action.StatsTimeout, func(ctx context.Context, from replica.Server) (complete bool, err error) {
		steps, err = c.Store.Outcomes(ctx, from.Pool, p.Since, p.Until, p.Step, string(p.Channel))
		return true, err
	})
	if err != nil {
		return nil, action.DatabaseError("outcomes", err)
	}
	return steps, nil
}

// checkOutcomesParams validates p against the local clock. The query itself uses the database clock.
func checkOutcomesParams(p *notifyqtype.OutcomesParams, now time.Time) error {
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

const (
	maxFailures = 10_000 // rows examined
	maxKinds    = 1000   // groups returned
)

// Failures implements notifyq.Client.Failures.
func Failures(ctx context.Context, c *action.Client, p notifyqtype.FailuresParams) (notifyqtype.Failures, error) {
	if c.ScopeErr != nil {
		return notifyqtype.Failures{}, c.ScopeErr
	}

	numbers := []int16{store.StatusFailed, store.StatusDeadLettered}
	if p.Status != "" {
		if p.Status != notifyqtype.StatusDeadLettered && p.Status != notifyqtype.StatusFailed {
			return notifyqtype.Failures{}, action.Invalid("Status", "must be DEAD_LETTERED or FAILED")
		}
		number, _ := store.StatusNumber(p.Status)
		numbers = []int16{number}
	}

	tenant, err := c.TenantFilter(p.Tenant)
	if err != nil {
		return notifyqtype.Failures{}, err
	}

	rows, err := c.Store.LatestFailures(ctx, c.Pool, tenant, numbers, maxFailures)
	if err != nil {
		return notifyqtype.Failures{}, action.DatabaseError("failures", err)
	}

	return groupFailures(rows), nil
}

// groupFailures groups rows by error pattern. The rows must be ordered newest first.
func groupFailures(rows []store.FailureRow) notifyqtype.Failures {
	type key struct {
		status  int16
		channel string
		kind    string
	}

	indexes := map[key]int{}
	out := notifyqtype.Failures{LookedAt: len(rows)}
	for i := range rows {
		r := &rows[i]
		k := key{status: r.Status, channel: r.Channel, kind: errorkind.Of(r.Error)}
		index, known := indexes[k]
		if !known {
			index = len(out.Kinds)
			indexes[k] = index

			out.Kinds = append(out.Kinds, notifyqtype.FailureKind{
				Status:  store.Statuses[r.Status],
				Channel: notifyqtype.Channel(r.Channel),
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

	slices.SortStableFunc(out.Kinds, func(a, b notifyqtype.FailureKind) int { return cmp.Compare(b.Count, a.Count) })
	out.Kinds = out.Kinds[:min(len(out.Kinds), maxKinds)]
	return out
}

// FailureThresholds returns the keys of OutboxStats.Failing.
func FailureThresholds() []int32 { return []int32{1, 3, 10} }

// OutboxStats summarizes counts that the store has read with [FailureThresholds].
func OutboxStats(o store.Outbox) notifyqtype.OutboxStats {
	stats := notifyqtype.OutboxStats{
		Pending:           o.Pending,
		Parked:            o.Parked,
		Held:              o.Disabled,
		Published:         o.Published,
		Estimated:         o.Capped || o.Estimated,
		OldestPending:     o.OldestPending,
		OldestDue:         max(o.OldestDue, o.DeliveryLag),
		Failing:           make(map[int]int64, len(o.Failing)),
		DisabledEndpoints: o.DisabledEndpoints,
	}

	for i, least := range FailureThresholds() {
		stats.Failing[int(least)] = o.Failing[i]
	}
	return stats
}
