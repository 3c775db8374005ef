package tenant

import (
	"context"
	"slices"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/notifyq/notifyq/internal/store"
)

// ClearHeldLag zeroes the lag of the flows that wait for their tenant's pause, rate or quota, because that wait is intended.
// Under a quota, lag starts no earlier than the current period, so that a reset does not report hours of lag.
func ClearHeldLag(ctx context.Context, s *store.Store, pool *pgxpool.Pool, flows []store.Backlog) error {
	var tenants []string
	for _, f := range flows {
		if f.Lag > 0 && f.Tenant != "" {
			tenants = append(tenants, f.Tenant)
		}
	}
	if len(tenants) == 0 {
		return nil
	}
	limits, err := s.LimitsOfTenants(ctx, pool, slices.Compact(tenants))
	if err != nil {
		return err
	}
	state, err := readState(ctx, s, pool, limits)
	if err != nil {
		return err
	}
	quotas, rates := waiting(state)
	heldTenants, heldChannels := make(map[string]bool), make(map[store.QuotaKey]bool)
	for i := range limits {
		heldTenants[limits[i].Tenant] = limits[i].Paused()
	}
	for _, tenant := range rates {
		heldTenants[tenant] = true
	}
	for _, key := range quotas {
		heldChannels[key] = true
	}
	for i, f := range flows {
		key := store.QuotaKey{Tenant: f.Tenant, Channel: f.Channel}
		if heldTenants[f.Tenant] || heldChannels[key] {
			flows[i].Lag = 0
		} else if use := state.Quotas[key]; use != nil {
			flows[i].Lag = min(f.Lag, sinceReset(use.Limit, state.Now))
		}
	}
	return nil
}

func sinceReset(limit store.Quota, now time.Time) time.Duration {
	day := store.DayOf(now)
	if limit.Daily == 0 {
		day = day.FirstOfMonth()
	}
	return now.Sub(day.Start())
}
