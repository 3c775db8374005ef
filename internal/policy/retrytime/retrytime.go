// Package retrytime is the pre-send check that keeps deliberate holds from using a job's retry time. Pauses, quotas, limits,
// quiet hours, snoozes and waits for a hook are holds. Outages, open circuits and lag are not.
package retrytime

import (
	"context"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/notifyq/notifyq/internal/policy/presend"
	"github.com/notifyq/notifyq/internal/policy/resolve"
	"github.com/notifyq/notifyq/internal/policy/tenant"
	"github.com/notifyq/notifyq/internal/store"
)

// minRefund keeps the normal delay of a claim from causing a statement.
const minRefund = time.Second

// Check implements presend.Check. It stops no job.
type Check struct {
	Store   *store.Store
	Pool    *pgxpool.Pool
	Tenants *tenant.Limits
	Hooks   *resolve.Check
}

// Applies reports whether the job is a retry that is later than its backoff required.
func (Check) Applies(job *store.Claimed) bool {
	return max(job.TriedFor, job.RefusedFor) > 0 && job.Overdue >= minRefund
}

// Decide extends the retry periods of the jobs that were held.
func (c Check) Decide(ctx context.Context, now time.Time, jobs []*presend.Job) error {
	overdue := make([]store.Overdue, len(jobs))
	for i, j := range jobs {
		overdue[i] = store.Overdue{ID: j.ID, Token: j.Token, TenantUntil: c.Tenants.DelayedUntil(j.Claimed, now)}
		if until := c.Hooks.DelayedUntil(j.Claimed, now); until.After(overdue[i].TenantUntil) {
			overdue[i].TenantUntil = until
		}
	}

	refunds, err := c.Store.RefundHolds(ctx, c.Pool, overdue)
	if err != nil {
		return err
	}

	for _, j := range jobs {
		j.TriedFor = shorten(j.TriedFor, refunds[j.ID])
		j.RefusedFor = shorten(j.RefusedFor, refunds[j.ID])

		// The redrive check runs later, and still needs Overdue for its jobs.
		if !j.RedriveLimited {
			j.Overdue = 0
		}
	}
	return nil
}

// shorten keeps a positive period positive, because zero means that it has not begun.
func shorten(period, by time.Duration) time.Duration {
	shortest := min(period, time.Nanosecond)
	return max(period-by, shortest)
}
