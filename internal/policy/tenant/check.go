package tenant

import (
	"context"
	"time"

	"github.com/google/uuid"

	"github.com/notifyq/notifyq/internal/policy/gate"
	"github.com/notifyq/notifyq/internal/store"
)

// minRefund keeps the normal delay of a claim from causing a write.
const minRefund = time.Second

// Applies reports whether the job's tenant may have limits.
func (*Limits) Applies(job *store.Claimed) bool {
	return job.Tenant != "" && job.Rules.Has(store.RuleTenantLimits)
}

// Decide releases the jobs of held tenants, and refunds the retry time of jobs that were held before.
func (ls *Limits) Decide(ctx context.Context, now time.Time, jobs []*gate.Job) error {
	if err := ls.refreshFor(ctx, jobs); err != nil {
		return err
	}
	var ids, tokens []uuid.UUID
	local := time.Now()
	for _, j := range jobs {
		switch {
		case ls.Held(j.Tenant, j.Channel, j.Priority, local):
			j.Action = gate.Release
		case max(j.TriedFor, j.RefusedFor) > 0 && ls.mayHaveDelayed(j, now):
			ids, tokens = append(ids, j.ID), append(tokens, j.Token)
		}
	}
	if len(ids) == 0 {
		return nil
	}
	refunds, err := ls.Store.RefundWaits(ctx, ls.Pool, ids, tokens)
	if err != nil {
		return err
	}
	for _, j := range jobs {
		if refund, ok := refunds[j.ID]; ok {
			j.TriedFor, j.RefusedFor = shorten(j.TriedFor, refund), shorten(j.RefusedFor, refund)
		}
	}
	return nil
}

// mayHaveDelayed reports whether the job is overdue under its tenant's current limits, or was due under earlier ones.
func (ls *Limits) mayHaveDelayed(j *gate.Job, now time.Time) bool {
	l := ls.Of(j.Tenant)
	return l != nil && now.Sub(j.NextAttemptAt) >= minRefund && (l.MayHold(j.Channel) || l.UpdatedAt.After(j.NextAttemptAt))
}

// shorten keeps a positive period positive, because zero means that it has not begun.
func shorten(period, by time.Duration) time.Duration { return max(period-by, min(period, 1)) }
