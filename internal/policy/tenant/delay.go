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
	Quota        *Period   // the period that is full, or nil
	QuotaChannel string    // the channel of that quota
	RateUntil    time.Time // the earliest time at which the rate allows the job; zero if it does now
}

// JobDelay returns the delay of a pending job that has the given number of its tenant's jobs ahead of it.
func JobDelay(ctx context.Context, s *store.Store, pool *pgxpool.Pool, l *store.TenantLimits, job *store.Job, ahead int) (d Delay, err error) {
	if !Metered(l, job.Channel) {
		return d, nil
	}

	r := Request{Claimed: &store.Claimed{ID: job.ID, Tenant: l.Tenant, Channel: job.Channel}, Limits: l}
	state := StateFor(r)
	if err := s.ReadTenantState(ctx, pool, state); err != nil {
		return d, err
	}

	for _, key := range quotasOf(state, r.quotaKey()) {
		p := newQuota(state.Quotas[key], state.Now, &store.QuotaChanges{}).full(job.ID, job.Priority == store.HighPriority)
		if p != nil && (d.Quota == nil || p.End.After(d.Quota.End)) {
			d.Quota = p
			d.QuotaChannel = key.Channel
		}
	}

	if stored := state.Rates[l.Tenant]; stored != nil {
		b := newBucket(stored, l.Rate, state.Now)
		if until := latest(b.availableAt(ahead+1), b.RetryAt); until.After(state.Now) {
			d.RateUntil = until
		}
	}
	return d, nil
}

// FullQuotas returns the quotas that let no HIGH job start, and those that let no other job start. A due job that holds a
// reservation can start, so its quota is not full for its priority.
func FullQuotas(ctx context.Context, s *store.Store, pool *pgxpool.Pool, limits []store.TenantLimits) ([]store.FullQuota, error) {
	state, err := readState(ctx, s, pool, limits)
	if err != nil {
		return nil, err
	}
	return fullQuotas(state), nil
}

// Used is the number of units that count against a quota.
type Used struct{ Today, ThisMonth int64 }

// QuotasUsed counts as an admission does, so it includes copies and reservations.
func QuotasUsed(ctx context.Context, s *store.Store, pool *pgxpool.Pool, limits []store.TenantLimits) (map[store.QuotaKey]Used, error) {
	state, err := readState(ctx, s, pool, limits)
	if err != nil {
		return nil, err
	}

	used := make(map[store.QuotaKey]Used, len(state.Quotas))
	for key, use := range state.Quotas {
		units := func(p Period) int64 { return p.Sent + p.Reserved + use.IdleSince(p.first) }
		periods := newQuota(use, state.Now, &store.QuotaChanges{}).periods
		used[key] = Used{ThisMonth: units(periods[0]), Today: units(periods[1])}
	}
	return used, nil
}

func readState(ctx context.Context, s *store.Store, pool *pgxpool.Pool, limits []store.TenantLimits) (*store.TenantState, error) {
	state := StateFor()
	for _, l := range limits {
		if l.Rate > 0 {
			state.Rates[l.Tenant] = &store.RateBucket{}
		}
		for channel, limit := range l.Quotas {
			state.Quotas[store.QuotaKey{Tenant: l.Tenant, Channel: channel}] = &store.QuotaUse{Limit: limit, CountCopies: l.CountCopies}
		}
	}

	if len(state.Rates)+len(state.Quotas) == 0 {
		return state, nil
	}

	return state, s.ReadTenantState(ctx, pool, state)
}

func fullQuotas(state *store.TenantState) (full []store.FullQuota) {
	for key, use := range state.Quotas {
		q := newQuota(use, state.Now, &store.QuotaChanges{})
		for _, high := range []bool{false, true} {
			if q.blocksAll(high) {
				full = append(full, store.FullQuota{QuotaKey: key, High: high})
			}
		}
	}
	return full
}

// saturated reports whether the rate has recently refused jobs. It allows for the time that a worker needs to try again.
func (b *bucket) saturated(now time.Time) bool {
	recently := now.Add(-maxRetryDelay)
	return b.Rate > 0 && (b.RetryAt.After(recently) || (b.Tokens < 1 && b.availableAt(1).After(recently)))
}

func (q *quota) blocksAll(high bool) bool {
	for _, r := range q.reserved {
		if r.High == high && q.awaitsRetry(r) {
			return false
		}
	}
	return q.full(uuid.Nil, high) != nil
}
