package tenant

import (
	"context"
	"time"

	"github.com/notifyq/notifyq/internal/policy/presend"
	"github.com/notifyq/notifyq/internal/store"
)

// Applies reports whether the job's tenant may have limits, or its channel a budget. A deleted budget still matters if it is
// cached, or may have delayed a retry.
func (ls *Limits) Applies(job *store.Claimed) bool {
	if !job.Rules.Has(store.RuleTenantLimits) {
		return false
	}
	if job.Tenant != "" || job.Rules.Has(store.RuleBudgets) {
		return true
	}

	isRetry := job.TriedFor > 0 || job.RefusedFor > 0
	return isRetry || ls.Budgets(job.Channel) != nil
}

// Decide releases the jobs of held tenants.
func (ls *Limits) Decide(ctx context.Context, _ time.Time, jobs []*presend.Job) error {
	if err := ls.refreshFor(ctx, jobs); err != nil {
		return err
	}

	local := time.Now()
	for _, j := range jobs {
		if ls.Held(j.Tenant, j.Channel, j.Priority, local) {
			j.Action = presend.Release
		}
	}
	return nil
}

// DelayedUntil returns until when a job's tenant or a budget may have held it, or zero. Nothing records when a rate, quota or
// budget last refused a job, so that is now while one applies.
func (ls *Limits) DelayedUntil(job *store.Claimed, now time.Time) time.Time {
	byTenant := delayedUntil(ls.Of(job.Tenant), job, now)
	byBudget := delayedUntil(ls.Of(store.AllTenants), job, now)
	return latest(byTenant, byBudget)
}

func delayedUntil(l *store.TenantLimits, job *store.Claimed, now time.Time) time.Time {
	switch {
	case l == nil:
		return time.Time{}
	case l.MayHold(job.Channel):
		return now
	default:
		return l.UpdatedAt
	}
}
