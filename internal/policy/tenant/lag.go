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
func ClearHeldLag(ctx context.Context, s *store.Store, pool *pgxpool.Pool, partitions []store.Backlog) (waits []Wait, err error) {
	var tenants []string
	for _, f := range partitions {
		if f.Lag > 0 {
			tenants = append(tenants, f.Tenant)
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

	paused := make(map[string]bool)
	overRate := make(map[string]bool)
	overQuota := make(map[store.FullQuota]bool)

	for i := range limits {
		paused[limits[i].Tenant] = limits[i].Paused()
	}

	for tenant, stored := range state.Rates {
		overRate[tenant] = (&bucket{RateBucket: stored}).saturated(state.Now)
	}

	for _, full := range fullQuotas(state) {
		overQuota[full] = true
	}

	for i, f := range partitions {
		w := Wait{Tenant: f.Tenant, Channel: f.Channel, Paused: paused[f.Tenant], For: f.Lag}
		for _, key := range quotasOf(state, store.QuotaKey{Tenant: f.Tenant, Channel: f.Channel}) {
			limit := state.Quotas[key].Limit
			if overQuota[store.FullQuota{QuotaKey: key, High: f.Priority == store.HighPriority}] && (!w.Quota || w.ReserveLeft) {
				w.Quota = true
				w.QuotaChannel = key.Channel
				w.ReserveLeft = limit.Reserve > 0 && !overQuota[store.FullQuota{QuotaKey: key, High: true}]
			}
			partitions[i].Lag = min(partitions[i].Lag, sinceReset(limit, state.Now))
		}

		for _, key := range budgetsOf(state, f.Channel) {
			w.Budget = w.Budget || overQuota[store.FullQuota{QuotaKey: key, High: f.Priority == store.HighPriority}]
			partitions[i].Lag = min(partitions[i].Lag, sinceReset(state.Quotas[key].Limit, state.Now))
		}

		if w.Paused || w.Quota || w.Budget || overRate[f.Tenant] {
			waits = append(waits, w)
			partitions[i].Lag = 0
		}
	}

	return waits, nil
}

func sinceReset(limit store.Quota, now time.Time) time.Duration {
	day := store.DayOf(now)
	if limit.Daily == 0 {
		day = day.FirstOfMonth()
	}
	return now.Sub(day.Start())
}
