package api

import (
	"slices"
	"time"

	"github.com/notifyq/notifyq/notifyqtype"
)

// DayNames is indexed by time.Weekday, modulo 7.
var DayNames = []string{
	"sunday", "monday", "tuesday", "wednesday", "thursday", "friday", "saturday", "sun", "mon", "tue", "wed", "thu", "fri", "sat",
}

// NewStoredPolicy converts a policy.
func NewStoredPolicy(policy *notifyqtype.StoredPolicy) StoredPolicy {
	body := StoredPolicy{
		Category:                     policy.Category,
		Essential:                    policy.Essential,
		Unsubscribe:                  policy.Unsubscribe,
		TimeZone:                     Text(policy.TimeZone),
		UpdatedAt:                    At(policy.UpdatedAt),
		Limits:                       make([]CategoryLimit, len(policy.Limits)),
		QuietHours:                   make([]QuietHours, len(policy.QuietHours)),
		FallbackOnUndeliveredSeconds: int(policy.FallbackOnUndelivered / time.Second),
		ExpireAfterSeconds:           int(policy.ExpireAfter / time.Second),
		InheritedExpireAfterSeconds:  int(policy.InheritedExpireAfter / time.Second),
	}

	if policy.Override {
		body.Tenant = &policy.Tenant
	}

	for i, l := range policy.Limits {
		body.Limits[i] = CategoryLimit{
			Max:           l.Max,
			WindowSeconds: int(l.Window / time.Second),
			Channel:       string(l.Channel),
			Drop:          l.Drop,
		}
	}

	for i, q := range policy.QuietHours {
		body.QuietHours[i] = QuietHours{From: q.From, Until: q.Until, Channel: string(q.Channel)}
		for _, day := range q.Days {
			body.QuietHours[i].Days = append(body.QuietHours[i].Days, DayNames[day])
		}
	}
	return body
}

// Apply overwrites policy with a request that the decoder has checked.
func (p *Policy) Apply(policy *notifyqtype.Policy) {
	policy.Essential = p.Essential
	policy.Unsubscribe = p.Unsubscribe
	policy.TimeZone = p.TimeZone
	policy.FallbackOnUndelivered = Duration(p.FallbackOnUndeliveredSeconds)
	policy.ExpireAfter = Duration(p.ExpireAfterSeconds)

	policy.Limits = nil
	for _, l := range p.Limits {
		policy.Limits = append(policy.Limits, notifyqtype.CategoryLimit{
			Max:     l.Max,
			Window:  Duration(l.WindowSeconds),
			Channel: notifyqtype.Channel(l.Channel),
			Drop:    l.Drop,
		})
	}

	policy.QuietHours = nil
	for _, q := range p.QuietHours {
		hours := notifyqtype.QuietHours{From: q.From, Until: q.Until, Channel: notifyqtype.Channel(q.Channel)}
		for _, day := range q.Days {
			hours.Days = append(hours.Days, time.Weekday(slices.Index(DayNames, day)%7))
		}
		policy.QuietHours = append(policy.QuietHours, hours)
	}
}
