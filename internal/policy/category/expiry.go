package category

import (
	"context"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/notifyq/notifyq/internal/policy/presend"
	"github.com/notifyq/notifyq/internal/store"
)

// ExpiryCheck gives claims the expiry of their policies. It must be the first check, because the others read ExpiresIn.
type ExpiryCheck struct{ Categories *Check }

// Applies implements presend.Check.
func (ExpiryCheck) Applies(job *store.Claimed) bool {
	return job.Category != "" && (job.ExpiresIn == 0 || job.ExpiresByPolicy)
}

// Decide returns expired jobs to the queue, where maintenance ends them.
func (e ExpiryCheck) Decide(ctx context.Context, _ time.Time, jobs []*presend.Job) error {
	c := e.Categories
	policies, err := c.matchPolicies(ctx, jobs)
	if err != nil {
		return err
	}

	var ids []uuid.UUID
	for _, j := range jobs {
		policy := policies[Key(j.Tenant, j.Category)].policy
		if j.ExpiresByPolicy || (policy != nil && policy.ExpireAfterSeconds > 0) {
			ids = append(ids, j.ID)
		}
	}
	if ids == nil {
		return nil
	}

	expiries, err := c.Store.Expiries(ctx, c.Pool, ids)
	if err != nil {
		return err
	}

	var stale []uuid.UUID
	for _, j := range jobs {
		expiry := expiries[j.ID]
		switch {
		case expiry.At.IsZero():
			j.ExpiresIn = 0
			j.ExpiresByPolicy = false
		case expiry.At.After(expiry.Now):
			j.ExpiresIn = expiry.At.Sub(expiry.ClaimedAt)
			j.ExpiresByPolicy = true
		default:
			stale = append(stale, j.ID)
			j.Verdict = presend.Verdict{
				Action: presend.Wait,
				Reason: store.WaitsForPolicy,
				Delay:  time.Second,
			}

			// An expired fallback waits for its primary, whose call may still succeed and leave the fallback unused.
			if j.FallbackFor != uuid.Nil {
				j.Reason = store.WaitsForFallback
			}
		}
	}

	return c.Store.MarkExpired(ctx, c.Pool, stale)
}

// CountExpired counts the jobs that would be past their policy's expiry if proposed were stored.
func CountExpired(
	ctx context.Context, s *store.Store, pool *pgxpool.Pool, proposed store.Policy, jobs []store.Job, now time.Time,
) (n int, err error) {
	keys := make([]store.PolicyKey, len(jobs))
	for i := range jobs {
		keys[i] = Key(jobs[i].Tenant, jobs[i].Category)
	}

	rows, err := s.Policies(ctx, pool, withDefaults(keys), false)
	if err != nil {
		return 0, err
	}

	policies := policiesInEffect(keys, append(rows, proposed))
	for i := range jobs {
		j := &jobs[i]
		after := time.Duration(policies[keys[i]].ExpireAfterSeconds) * time.Second
		waited := min(now.Sub(j.ScheduledAt), now.Sub(j.CreatedAt)) + j.Transit
		if after > 0 && j.ExpiresAt.IsZero() && waited >= after {
			n++
		}
	}
	return n, nil
}
