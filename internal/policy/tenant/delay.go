package tenant

import (
	"context"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/notifyq/notifyq/internal/store"
)

// Delay describes how a tenant's limits delay a job.
type Delay struct {
	Quota     *Period   // the period that is full, or nil
	RateUntil time.Time // the earliest time at which the rate allows the job; zero if it does now
}

// DelayOf returns the delay of a pending job that has the given number of its tenant's jobs ahead of it.
func DelayOf(
	ctx context.Context, s *store.Store, pool *pgxpool.Pool, l *store.TenantLimits, channel string, job uuid.UUID, ahead int,
) (d Delay, err error) {
	if !Metered(l, channel) {
		return d, nil
	}
	r := Request{Claimed: &store.Claimed{ID: job, Tenant: l.Tenant, Channel: channel}, Limits: l}
	state := StateFor(r)
	if err := s.ReadTenantState(ctx, pool, state); err != nil {
		return d, err
	}
	if use := state.Quotas[r.quotaKey()]; use != nil {
		d.Quota = newQuota(use, state.Now, &store.QuotaChanges{}).full(job)
	}
	if stored := state.Rates[l.Tenant]; stored != nil {
		b := newBucket(stored, l.Rate, 0, state.Now)
		if until := latest(b.availableAt(ahead+1), b.RetryAt); until.After(state.Now) {
			d.RateUntil = until
		}
	}
	return d, nil
}

// Waiting returns the quotas that are full, and the tenants whose jobs have recently been refused by their rates. It omits a
// quota while a due job holds one of its reservations, because that job can start.
func Waiting(
	ctx context.Context, s *store.Store, pool *pgxpool.Pool, limits []store.TenantLimits,
) (quotas []store.QuotaKey, rates []string, err error) {
	state, err := readState(ctx, s, pool, limits)
	if err != nil {
		return nil, nil, err
	}
	quotas, rates = waiting(state)
	return quotas, rates, nil
}

func readState(ctx context.Context, s *store.Store, pool *pgxpool.Pool, limits []store.TenantLimits) (*store.TenantState, error) {
	state := StateFor()
	for _, l := range limits {
		if l.Rate > 0 {
			state.Rates[l.Tenant] = &store.RateBucket{}
		}
		for channel, limit := range l.Quotas {
			state.Quotas[store.QuotaKey{Tenant: l.Tenant, Channel: channel}] = &store.QuotaUse{Limit: limit}
		}
	}
	if len(state.Rates)+len(state.Quotas) == 0 {
		return state, nil
	}
	return state, s.ReadTenantState(ctx, pool, state)
}

func waiting(state *store.TenantState) (quotas []store.QuotaKey, rates []string) {
	for tenant, stored := range state.Rates {
		if b := (bucket{RateBucket: stored}); b.saturated(state.Now) {
			rates = append(rates, tenant)
		}
	}
	for key, use := range state.Quotas {
		if newQuota(use, state.Now, &store.QuotaChanges{}).blocksAll() {
			quotas = append(quotas, key)
		}
	}
	return quotas, rates
}

// saturated allows for the time that a refused worker needs to try again.
func (b *bucket) saturated(now time.Time) bool {
	recently := now.Add(-maxRetryDelay)
	return b.Rate > 0 && (b.RetryAt.After(recently) || (b.Tokens < 1 && b.availableAt(1).After(recently)))
}

func (q *quota) blocksAll() bool {
	for _, r := range q.reserved {
		if q.awaitsRetry(r) {
			return false
		}
	}
	return q.full(uuid.Nil) != nil
}
