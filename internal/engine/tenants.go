package engine

import (
	"context"
	"math"
	"slices"
	"time"
)

// tenantRoom returns how many more of a tenant's jobs may wait in l: none while it is held, and otherwise as many as its
// rate allows within the horizon.
func (l *lane) tenantRoom(tenant string, priority int, now time.Time) int {
	limits := l.limits.Of(tenant)
	switch {
	case limits == nil:
		return unlimited
	case l.limits.Held(tenant, l.Channel, int16(priority), now):
		l.skippedTenant.Store(true)
		return 0
	case limits.Rate == 0:
		return unlimited
	}
	room := int(math.Ceil(limits.Rate * horizon.Seconds()))
	if load := l.tenants[tenant]; load != nil {
		for _, waiting := range load.waiting[priority:] {
			room -= waiting
		}
	}
	return max(room, 0)
}

// hasLimitedTenant reports whether a priority has due jobs that their tenant's limits may delay.
func (l *lane) hasLimitedTenant(priority int) bool {
	for t := range l.levels[priority].flows.tenants {
		if limits := l.limits.Of(t.name); limits != nil && limits.MayHold(l.Channel) {
			return true
		}
	}
	return false
}

// refreshLimits lets held tenants resume. The gate also refreshes the limits, but only while jobs are being claimed.
func (c *claimer) refreshLimits(ctx context.Context, l *lane) error {
	if !l.skippedTenant.Swap(false) {
		return nil
	}
	ctx, cancel := c.e.call(ctx)
	defer cancel()
	return l.limits.Refresh(ctx)
}

// weighted reports whether the tenants have different weights.
func weighted(turns []turn) bool {
	return slices.ContainsFunc(turns, func(t turn) bool { return t.weight != turns[0].weight })
}

// setQuotas divides the room so that all tenants have equally many jobs waiting.
//
// With different weights, it uses deficit round robin, because a single claim may be too small to divide: a tenant stays
// at the front of the round until it has used up a credit in proportion to its weight.
func (a *allowance) setQuotas(turns []turn) {
	total, weights, byWeight := a.room, 0, weighted(turns)
	for _, t := range turns {
		total, weights = total+t.load.waiting[a.priority], weights+t.weight
	}
	for i := range turns {
		t := &turns[i]
		tenant, quota := t.flows[0].tenant, ceilDiv(total*t.weight, weights)-t.load.waiting[a.priority]
		if byWeight {
			if tenant.credit <= 0 {
				tenant.credit = ceilDiv(a.room, weights) * t.weight
			}
			quota = min(tenant.credit, quota+t.weight)
		} else {
			tenant.credit = 0
		}
		t.quota = min(max(quota, 0), a.room, a.lane.tenantRoom(tenant.name, a.priority, a.now))
	}
}

// busy returns the tenant's running calls relative to its weight.
func (t *tenantLoad) busy() int { return t.running / t.weight }

// endsTurn counts a start and reports whether the next flow's turn begins.
func (t *tenantLoad) endsTurn() bool {
	t.starts++
	return t.starts%t.weight == 0
}
