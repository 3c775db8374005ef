package tenants

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/notifyq/notifyq/internal/action"
	"github.com/notifyq/notifyq/internal/store"
	"github.com/notifyq/notifyq/notifyqtype"
)

func hasValidReserve(q notifyqtype.Quota) bool {
	return q.Reserve == 0 || (q.Reserve > 0 && q.Reserve < store.Quota(q).Smallest())
}

const (
	maxTenantBacklog  = 10_000_000
	maxTenantHorizon  = 10 * notifyqtype.Horizon
	maxTenantWeight   = 100
	maxQuotaChannels  = 100
	maxBudgetChannels = 100
	maxDailyBudget    = 1_000_000_000
)

func checkLimits(l *notifyqtype.TenantLimits) error {
	switch {
	case !action.IsValidRate(l.RatePerSecond):
		return action.Invalid("RatePerSecond", "must be between 0.001 and 1000000, or 0 for no limit")
	case l.Backlog < 0 || l.Backlog > maxTenantBacklog:
		return action.Invalid("Backlog", "must be between 1 and 10000000, or 0 for no limit")
	case l.BacklogReserve < 0 || l.BacklogReserve >= max(l.Backlog, 1):
		return action.Invalid("BacklogReserve", "must be less than the backlog limit, or 0 for no reserve")
	case !action.IsWholeSecondsUpTo(l.Horizon, maxTenantHorizon):
		return action.Invalid("Horizon", "must be whole seconds up to 3650 days, or 0 for the default")
	case l.Weight < 0 || l.Weight > maxTenantWeight:
		return action.Invalid("Weight", "must be between 1 and 100, or 0 for the default")
	}

	if err := checkQuotas(l); err != nil {
		return err
	}
	return checkLimitOptions(l)
}

func checkQuotas(l *notifyqtype.TenantLimits) error {
	const maxQuota = 1_000_000_000_000

	channels := 0
	for _, channel := range slices.Sorted(maps.Keys(l.Quotas)) {
		q := l.Quotas[channel]
		switch {
		case action.CheckChannel("", channel) != nil:
			return action.Invalid("Quotas", "must have valid channel names")
		case min(q.Daily, q.Monthly) < 0 || max(q.Daily, q.Monthly) > maxQuota:
			return action.Invalid("Quotas", fmt.Sprintf("must be between 1 and %d, or 0 for no limit", int64(maxQuota)))
		case !hasValidReserve(q):
			return action.Invalid("Quotas", "must have a reserve that is less than each of its channel's quotas, or 0 for no reserve")
		case q != notifyqtype.Quota{}:
			channels++
		}
	}

	if channels > maxQuotaChannels {
		return action.Invalid("Quotas", "must have at most 100 channels")
	}

	return nil
}

func checkLimitOptions(l *notifyqtype.TenantLimits) error {
	const (
		maxCap    = 1_000_000_000_000_000
		maxExempt = 400
	)

	caps := store.Caps(l.Caps)
	for _, name := range store.AllCaps() {
		if n := *caps.Of(name); n < 0 || n > maxCap {
			field := strings.ToUpper(string(name[:1])) + string(name[1:])
			return action.Invalid(field, fmt.Sprintf("must be between 1 and %d, or 0 for no cap", int64(maxCap)))
		}
	}

	if len(l.Exempt) > maxExempt || slices.ContainsFunc(l.Exempt, func(name string) bool { return !isLimitName(name) }) {
		return action.Invalid("Exempt", "must have at most 400 names of limits, such as backlog, contentBytes or quotas.EMAIL.daily")
	}
	return nil
}

func isLimitName(name string) bool {
	if quota, ok := strings.CutPrefix(name, "quotas."); ok {
		return isQuotaName(quota)
	}

	switch name {
	case "ratePerSecond", "backlog", "backlogReserve", "horizonSeconds", "weight", "countCopies":
		return true
	}
	return slices.Contains(store.AllCaps(), store.Cap(name))
}

// isQuotaName reports whether name has a form such as "EMAIL.daily".
func isQuotaName(name string) bool {
	dot := strings.LastIndexByte(name, '.')
	if dot <= 0 || action.CheckChannel("", notifyqtype.Channel(name[:dot])) != nil {
		return false
	}

	field := name[dot+1:]
	return field == "daily" || field == "monthly" || field == "reserve"
}

// checkDefaultLimits rejects the fields that have a meaning only for one tenant.
func checkDefaultLimits(l *notifyqtype.TenantLimits) error {
	switch {
	case l.Paused:
		return action.Invalid("Paused", "must not be set in the default limits; pause a tenant or a channel")
	case len(l.Exempt) > 0:
		return action.Invalid("Exempt", "must not be set in the default limits")
	}
	return nil
}

// removeReserves removes the unchanged reserves of the limits that a change has removed.
func removeReserves(l *notifyqtype.TenantLimits, old store.TenantLimits) {
	if l.Backlog == 0 && l.BacklogReserve == old.BacklogReserve {
		l.BacklogReserve = 0
	}

	l.Quotas = maps.Clone(l.Quotas) // it may be the caller's
	maps.DeleteFunc(l.Quotas, func(channel notifyqtype.Channel, q notifyqtype.Quota) bool {
		return q.Reserve > 0 && q == notifyqtype.Quota{Reserve: old.Quotas[string(channel)].Reserve}
	})
}

// replacementRow returns the row to store in place of a locked row.
func replacementRow(l *notifyqtype.TenantLimits, old store.TenantLimits) store.TenantLimits {
	row := store.TenantLimits{
		Tenant:         old.Tenant,
		Rate:           l.RatePerSecond,
		Backlog:        l.Backlog,
		BacklogReserve: l.BacklogReserve,
		Horizon:        l.Horizon,
		Weight:         l.Weight,
		Quotas:         make(map[string]store.Quota, len(l.Quotas)),
		LimitOptions: store.LimitOptions{
			Caps:        store.Caps(l.Caps),
			CountCopies: l.CountCopies,
			Exempt:      slices.Compact(slices.Sorted(slices.Values(l.Exempt))),
		},
	}

	for channel, q := range l.Quotas {
		if q != (notifyqtype.Quota{}) {
			row.Quotas[string(channel)] = store.Quota(q)
		}
	}

	if l.Paused {
		row.PausedAt = cmp.Or(old.PausedAt, old.UpdatedAt)
	}
	return row
}

// storedLimits describes a tenant's row. defaults may be nil.
func storedLimits(row store.TenantLimits, defaults *store.TenantLimits) notifyqtype.StoredLimits {
	effective := limitsFromRow(row.Inherit(defaults))
	effective.Exempt = nil
	return notifyqtype.StoredLimits{
		TenantLimits: limitsFromRow(row),
		Effective:    effective,
		Tenant:       row.Tenant,
		PausedAt:     action.UTC(row.PausedAt),
		UpdatedAt:    action.UTC(row.UpdatedAt),
	}
}

func limitsFromRow(row store.TenantLimits) notifyqtype.TenantLimits {
	l := notifyqtype.TenantLimits{
		RatePerSecond:  row.Rate,
		Backlog:        row.Backlog,
		BacklogReserve: row.BacklogReserve,
		Horizon:        row.Horizon,
		Weight:         row.Weight,
		Paused:         row.Paused(),
		CountCopies:    row.CountCopies,
		Caps:           notifyqtype.Caps(row.Caps),
		Exempt:         slices.Clone(row.Exempt),
	}

	if len(row.Quotas) > 0 {
		l.Quotas = make(map[notifyqtype.Channel]notifyqtype.Quota, len(row.Quotas))
	}

	for channel, q := range row.Quotas {
		l.Quotas[notifyqtype.Channel(channel)] = notifyqtype.Quota(q)
	}
	return l
}
