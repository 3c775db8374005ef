package tenant

import (
	"context"
	"slices"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/notifyq/notifyq/internal/store"
)

// Wait is how long a partition has waited for its tenant's limits or a budget. If Paused, Quota and Budget are false, it waits
// for the rate.
type Wait struct {
	Tenant       string
	Channel      string
	Paused       bool
	Quota        bool
	Budget       bool
	QuotaChannel string // the channel of the full quota
	ReserveLeft  bool   // the quota still has room for HIGH jobs
	For          time.Duration
}

// ClearHeldLag zeroes the lag of the partitions that wait for their tenant's limits or a budget, and returns their waits instead.
// Under a quota, lag starts no earlier than the current period, so that a reset does not report hours of lag.
func ClearHeldLag(ctx context.Context, s *store.Store, pool *pgxpool.Pool, partitions []store.Backlog) ([]Wait, error) {
	var tenants []string
	for _, part := range partitions {
		if part.Lag > 0 {
			tenants = append(tenants, part.Tenant)
		}
	}
	if len(tenants) == 0 {
		return nil, nil
	}

	limits, err := s.LimitsOfTenants(ctx, pool, append(slices.Compact(tenants), store.AllTenants))
	if err != nil {
		return nil, err
	}

	state, err := readState(ctx, s, pool, limits)
	if err != nil {
		return nil, err
	}
	reached := newReachedLimits(limits, state)

	var waits []Wait
	for i := range partitions {
		part := &partitions[i]
		quotas := quotasOf(state, store.QuotaKey{Tenant: part.Tenant, Channel: part.Channel})
		budgets := budgetsOf(state, part.Channel)

		if wait, held := reached.waitOf(part, quotas, budgets); held {
			waits = append(waits, wait)
			part.Lag = 0
			continue
		}

		for _, key := range slices.Concat(quotas, budgets) {
			part.Lag = min(part.Lag, sinceReset(state.Quotas[key].Limit, state.Now))
		}
	}

	return waits, nil
}

// reachedLimits is the limits that hold jobs at one instant.
type reachedLimits struct {
	state     *store.TenantState
	paused    map[string]bool // by tenant
	overRate  map[string]bool // by tenant
	overQuota map[store.FullQuota]bool
}

func newReachedLimits(limits []store.TenantLimits, state *store.TenantState) reachedLimits {
	r := reachedLimits{
		state:     state,
		paused:    make(map[string]bool),
		overRate:  make(map[string]bool),
		overQuota: make(map[store.FullQuota]bool),
	}

	for i := range limits {
		r.paused[limits[i].Tenant] = limits[i].Paused()
	}
	for tenant, stored := range state.Rates {
		rate := bucket{RateBucket: stored}
		r.overRate[tenant] = rate.saturated(state.Now)
	}
	for _, full := range fullQuotas(state) {
		r.overQuota[full] = true
	}
	return r
}

func (r reachedLimits) isFull(key store.QuotaKey, high bool) bool {
	return r.overQuota[store.FullQuota{QuotaKey: key, High: high}]
}

// waitOf reports whether a limit holds a partition that the given quotas and budgets cover.
func (r reachedLimits) waitOf(part *store.Backlog, quotas, budgets []store.QuotaKey) (Wait, bool) {
	wait := Wait{Tenant: part.Tenant, Channel: part.Channel, Paused: r.paused[part.Tenant], For: part.Lag}
	high := part.Priority == store.HighPriority

	// Among several full quotas, prefer one that also stops HIGH jobs.
	for _, key := range quotas {
		if r.isFull(key, high) && (!wait.Quota || wait.ReserveLeft) {
			wait.Quota = true
			wait.QuotaChannel = key.Channel
			wait.ReserveLeft = r.state.Quotas[key].Limit.Reserve > 0 && !r.isFull(key, true)
		}
	}
	wait.Budget = slices.ContainsFunc(budgets, func(key store.QuotaKey) bool { return r.isFull(key, high) })

	held := wait.Paused || wait.Quota || wait.Budget || r.overRate[part.Tenant]
	return wait, held
}

func sinceReset(limit store.Quota, now time.Time) time.Duration {
	day := store.DayOf(now)
	if limit.Daily == 0 {
		day = day.FirstOfMonth()
	}
	return now.Sub(day.Start())
}
