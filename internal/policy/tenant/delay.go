package tenant

import (
	"context"
	"time"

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
func JobDelay(
	ctx context.Context, s *store.Store, pool *pgxpool.Pool, limits *store.TenantLimits, job *store.Job, ahead int,
) (Delay, error) {
	if !Metered(limits, string(job.Channel)) {
		return Delay{}, nil
	}

	r := Request{Claimed: &store.Claimed{ID: job.ID, Tenant: limits.Tenant, Channel: string(job.Channel)}, Limits: limits}
	state := StateFor(r)
	if err := s.ReadTenantState(ctx, pool, state); err != nil {
		return Delay{}, err
	}

	var delay Delay
	for _, key := range quotasOf(state, r.quotaKey()) {
		q := newQuota(state.Quotas[key], state.Now, &store.QuotaChanges{})
		period := q.fullPeriod(job.ID, job.Priority == store.HighPriority)
		if period != nil && (delay.Quota == nil || period.End.After(delay.Quota.End)) {
			delay.Quota = period
			delay.QuotaChannel = key.Channel
		}
	}

	if stored := state.Rates[limits.Tenant]; stored != nil {
		b := newBucket(stored, limits.Rate, state.Now)
		if until := latest(b.availableAt(ahead+1), b.RetryAt); until.After(state.Now) {
			delay.RateUntil = until
		}
	}
	return delay, nil
}

// FullQuotas returns the quotas that let no HIGH job start, and those that let no other job start. A job that holds a reservation
// can start, so its quota is not full for its priority if it is due within margin.
func FullQuotas(
	ctx context.Context, s *store.Store, pool *pgxpool.Pool, limits []store.TenantLimits, margin time.Duration,
) ([]store.FullQuota, error) {
	state, err := readState(ctx, s, pool, limits)
	if err != nil {
		return nil, err
	}

	// Moving state.Now instead could start the next day.
	for _, use := range state.Quotas {
		for i := range use.Reservations {
			if r := &use.Reservations[i]; !r.ActiveAt.IsZero() {
				r.ActiveAt = r.ActiveAt.Add(-margin)
			}
		}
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
		units := func(p Period) int64 { return p.Sent + p.Reserved + use.IdleSince(p.firstDay) }
		periods := newQuota(use, state.Now, &store.QuotaChanges{}).periods
		used[key] = Used{ThisMonth: units(periods[monthPeriod]), Today: units(periods[dayPeriod])}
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
			key := store.QuotaKey{Tenant: l.Tenant, Channel: channel}
			state.Quotas[key] = &store.QuotaUse{Limit: limit, CountCopies: l.CountCopies}
		}
	}

	if len(state.Rates)+len(state.Quotas) == 0 {
		return state, nil
	}

	if err := s.ReadTenantState(ctx, pool, state); err != nil {
		return nil, err
	}
	return state, nil
}

func fullQuotas(state *store.TenantState) []store.FullQuota {
	var full []store.FullQuota
	for key, use := range state.Quotas {
		q := newQuota(use, state.Now, &store.QuotaChanges{})
		if q.blocksAll(false) {
			full = append(full, store.FullQuota{QuotaKey: key})
		}
		if q.blocksAll(true) {
			full = append(full, store.FullQuota{QuotaKey: key, High: true})
		}
	}
	return full
}
