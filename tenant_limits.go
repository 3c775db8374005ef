package notifyq

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/notifyq/notifyq/internal/store"
)

// TenantLimits restricts what one tenant can schedule and send. The zero value of a field means no limit, or the default.
//
// Jobs that wait for a pause, rate or quota keep their order and use no attempts or retry time, but can still expire.
type TenantLimits struct {
	// RatePerSecond limits sending across all channels and workers. It must be between 0.001 and 1,000,000.
	RatePerSecond float64
	// Quotas limits sending on up to 100 channels.
	Quotas map[Channel]Quota
	// Backlog limits the number of pending and processing jobs, and can be up to 10,000,000. At the limit, scheduling returns
	// [ErrBacklogFull]. Concurrent transactions do not see each other's jobs, so together they can exceed it.
	Backlog int
	// Horizon is how far ahead a job can be scheduled, in whole seconds, up to 3,650 days. The default is [Horizon].
	Horizon time.Duration
	// Weight is the tenant's share of sending, relative to other tenants with due jobs of the same channel and priority. It
	// must be between 1, the default, and 100.
	Weight int
	// Paused stops sending. The tenant can still schedule jobs.
	Paused bool
}

// Quota limits the notifications sent on one channel per UTC day and calendar month. Zero means no limit, and the maximum
// is 1,000,000,000,000.
type Quota struct {
	Daily, Monthly int64
}

func (l *TenantLimits) check() error {
	const maxQuota = 1_000_000_000_000
	switch {
	case l.RatePerSecond != 0 && !(l.RatePerSecond >= 0.001 && l.RatePerSecond <= 1e6): // also rejects NaN
		return invalid("RatePerSecond", "must be between 0.001 and 1000000, or 0 for no limit")
	case l.Backlog < 0 || l.Backlog > 10_000_000:
		return invalid("Backlog", "must be between 1 and 10000000, or 0 for no limit")
	case l.Horizon < 0 || l.Horizon > 10*Horizon || l.Horizon%time.Second != 0:
		return invalid("Horizon", "must be whole seconds up to 3650 days, or 0 for the default")
	case l.Weight < 0 || l.Weight > 100:
		return invalid("Weight", "must be between 1 and 100, or 0 for the default")
	}
	channels := 0
	for _, channel := range slices.Sorted(maps.Keys(l.Quotas)) {
		switch q := l.Quotas[channel]; {
		case checkChannel("", channel) != nil:
			return invalid("Quotas", "must have valid channel names")
		case min(q.Daily, q.Monthly) < 0 || max(q.Daily, q.Monthly) > maxQuota:
			return invalid("Quotas", fmt.Sprintf("must be between 1 and %d, or 0 for no limit", int64(maxQuota)))
		case q != Quota{}:
			channels++
		}
	}
	if channels > 100 {
		return invalid("Quotas", "must have at most 100 channels")
	}
	return nil
}

// replacing returns the row to store in place of a locked row.
func (l *TenantLimits) replacing(old store.TenantLimits) store.TenantLimits {
	row := store.TenantLimits{
		Tenant: old.Tenant, Rate: l.RatePerSecond, Backlog: l.Backlog, Horizon: l.Horizon, Weight: l.Weight,
		Quotas: make(map[string]store.Quota, len(l.Quotas)),
	}
	for channel, q := range l.Quotas {
		if q != (Quota{}) {
			row.Quotas[string(channel)] = store.Quota(q)
		}
	}
	if l.Paused {
		row.PausedAt = cmp.Or(old.PausedAt, old.UpdatedAt)
	}
	return row
}

func storedLimits(row store.TenantLimits) StoredLimits {
	l := TenantLimits{RatePerSecond: row.Rate, Backlog: row.Backlog, Horizon: row.Horizon, Weight: row.Weight, Paused: row.Paused()}
	if len(row.Quotas) > 0 {
		l.Quotas = make(map[Channel]Quota, len(row.Quotas))
	}
	for channel, q := range row.Quotas {
		l.Quotas[Channel(channel)] = Quota(q)
	}
	return StoredLimits{TenantLimits: l, Tenant: row.Tenant, PausedAt: utc(row.PausedAt), UpdatedAt: utc(row.UpdatedAt)}
}
