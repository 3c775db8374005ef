package console

import (
	"maps"
	"slices"
	"strings"

	"github.com/notifyq/notifyq"
)

// limitsMerge applies a form's changes to the stored limits, which another operator may have changed since it was shown.
type limitsMerge struct {
	changed   bool
	conflicts []string // the labels of the fields that both have changed
}

// apply returns stored with every value in which entered differs from shown, including those that conflict.
func (m *limitsMerge) apply(stored, shown, entered notifyq.TenantLimits) notifyq.TenantLimits {
	mergeValue(m, "Sends per second", &stored.RatePerSecond, shown.RatePerSecond, entered.RatePerSecond)
	mergeValue(m, "Horizon", &stored.Horizon, shown.Horizon, entered.Horizon)
	mergeValue(m, "Backlog", &stored.Backlog, shown.Backlog, entered.Backlog)
	mergeValue(m, "Backlog reserve", &stored.BacklogReserve, shown.BacklogReserve, entered.BacklogReserve)
	mergeValue(m, "Weight", &stored.Weight, shown.Weight, entered.Weight)
	mergeValue(m, "Copies", &stored.CountCopies, shown.CountCopies, entered.CountCopies)

	shownCaps := capFields(&shown.Caps)
	enteredCaps := capFields(&entered.Caps)
	for i, c := range capFields(&stored.Caps) {
		mergeValue(m, c.Label, c.Value, shownCaps[i].Amount(), enteredCaps[i].Amount())
	}

	exempt := exemptText(stored)
	mergeValue(m, "Exemptions", &exempt, exemptText(shown), exemptText(entered))
	stored.Exempt = strings.Fields(exempt)

	quotas := map[notifyq.Channel]notifyq.Quota{}
	for _, channel := range quotaChannels(stored, shown, entered) {
		q := stored.Quotas[channel]
		was := shown.Quotas[channel]
		is := entered.Quotas[channel]
		mergeValue(m, string(channel)+" daily quota", &q.Daily, was.Daily, is.Daily)
		mergeValue(m, string(channel)+" monthly quota", &q.Monthly, was.Monthly, is.Monthly)
		mergeValue(m, string(channel)+" reserve", &q.Reserve, was.Reserve, is.Reserve)
		if q != (notifyq.Quota{}) {
			quotas[channel] = q
		}
	}

	stored.Quotas = quotas
	return stored
}

func mergeValue[T comparable](m *limitsMerge, label string, stored *T, shown, entered T) {
	if entered == shown || entered == *stored {
		return
	}
	if *stored != shown {
		m.conflicts = append(m.conflicts, label)
	}

	*stored = entered
	m.changed = true
}

func exemptText(l notifyq.TenantLimits) string {
	return strings.Join(slices.Compact(slices.Sorted(slices.Values(l.Exempt))), " ")
}

// quotaChannels returns the channels that have a quota in any of the limits, in order.
func quotaChannels(all ...notifyq.TenantLimits) []notifyq.Channel {
	var channels []notifyq.Channel
	for _, l := range all {
		channels = slices.AppendSeq(channels, maps.Keys(l.Quotas))
	}

	slices.Sort(channels)
	return slices.Compact(channels)
}
