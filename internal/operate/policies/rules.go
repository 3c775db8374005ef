package policies

import (
	"fmt"
	"slices"
	"time"

	"github.com/notifyq/notifyq/internal/action"
	"github.com/notifyq/notifyq/internal/base/timing"
	"github.com/notifyq/notifyq/internal/policy/category"
	"github.com/notifyq/notifyq/internal/policy/ratelimit"
	"github.com/notifyq/notifyq/notifyqtype"
)

// RulesOf validates p and returns its stored form.
func RulesOf(p *notifyqtype.Policy) (category.Rules, error) {
	rules := category.Rules{
		Essential:                    p.Essential,
		Unsubscribe:                  p.Unsubscribe,
		TimeZone:                     p.TimeZone,
		FallbackOnUndeliveredSeconds: int64(p.FallbackOnUndelivered / time.Second),
		ExpireAfterSeconds:           int64(p.ExpireAfter / time.Second),
	}
	if err := checkPolicyFields(p); err != nil {
		return rules, err
	}

	for i, l := range p.Limits {
		field := fmt.Sprintf("Limits[%d].", i)
		if err := action.CheckRateLimit(field, l.Max, l.Window, l.Channel); err != nil {
			return rules, err
		}
		if l.Window%time.Second != 0 {
			return rules, action.Invalid(field+"Window", "must be a whole number of seconds")
		}

		rules.Limits = append(rules.Limits, ratelimit.QuotaLimit{
			Max:     l.Max,
			Window:  l.Window,
			Channel: string(l.Channel),
			Drop:    l.Drop,
		})
	}

	for i, q := range p.QuietHours {
		period, err := quietPeriod(q, fmt.Sprintf("QuietHours[%d].", i))
		if err != nil {
			return rules, err
		}
		rules.QuietHours = append(rules.QuietHours, period)
	}

	for _, q := range rules.QuietHours {
		if _, opens := category.Opening(rules.QuietHours, q.Channel, time.Unix(0, 0).UTC()); !opens {
			return rules, action.Invalid("QuietHours", "must not cover the whole week")
		}
	}
	return rules, nil
}

const (
	maxPolicyLimits          = 10
	maxQuietPeriods          = 50
	maxFallbackOnUndelivered = 31 * 24 * time.Hour
)

// checkPolicyFields validates everything but the entries of Limits and QuietHours.
func checkPolicyFields(p *notifyqtype.Policy) error {
	switch {
	case !action.IsWholeSecondsUpTo(p.ExpireAfter, notifyqtype.Horizon):
		return action.Invalid("ExpireAfter", "must be a whole number of seconds, up to 365 days")
	case !action.IsWholeSecondsUpTo(p.FallbackOnUndelivered, maxFallbackOnUndelivered):
		return action.Invalid("FallbackOnUndelivered", "must be a whole number of seconds, up to 31 days")
	case p.Essential && p.Unsubscribe:
		return action.Invalid("Unsubscribe", "must not be set for an essential category")
	case len(p.Limits) > maxPolicyLimits:
		return action.Invalid("Limits", "must have at most 10 entries")
	case len(p.QuietHours) > maxQuietPeriods:
		return action.Invalid("QuietHours", "must have at most 50 entries")
	case p.TimeZone == "" && len(p.QuietHours) > 0:
		return action.Invalid("TimeZone", "is required with quiet hours, for notifications that have no time zone")
	case p.TimeZone != "" && timing.Zone(p.TimeZone) == nil:
		return action.Invalid("TimeZone", `must be an IANA time zone, such as "Europe/Berlin"`)
	}
	return nil
}

func quietPeriod(q notifyqtype.QuietHours, field string) (category.Period, error) {
	p := category.Period{
		From:    category.MinuteOfDay(q.From),
		Until:   category.MinuteOfDay(q.Until),
		Days:    q.Days,
		Channel: string(q.Channel),
	}

	isInvalidDay := func(d time.Weekday) bool { return d < time.Sunday || d > time.Saturday }
	switch {
	case p.From < 0 || p.From == category.MinutesPerDay:
		return p, action.Invalid(field+"From", `must be a time from "00:00" to "23:59"`)
	case p.Until < 0:
		return p, action.Invalid(field+"Until", `must be a time from "00:00" to "24:00"`)
	case p.From == p.Until:
		return p, action.Invalid(field+"Until", `must differ from the start; a whole day is "00:00" to "24:00"`)
	case len(q.Days) > 7 || slices.ContainsFunc(q.Days, isInvalidDay):
		return p, action.Invalid(field+"Days", "must be at most 7 days of the week")
	case q.Channel != "":
		return p, action.CheckChannel(field+"Channel", q.Channel)
	}

	return p, nil
}

func policyFromRules(rules *category.Rules) notifyqtype.Policy {
	p := notifyqtype.Policy{
		Essential:             rules.Essential,
		Unsubscribe:           rules.Unsubscribe,
		TimeZone:              rules.TimeZone,
		FallbackOnUndelivered: time.Duration(rules.FallbackOnUndeliveredSeconds) * time.Second,
		ExpireAfter:           time.Duration(rules.ExpireAfterSeconds) * time.Second,
	}

	for _, l := range rules.Limits {
		p.Limits = append(p.Limits, notifyqtype.CategoryLimit{
			Max:     l.Max,
			Window:  l.Window,
			Channel: notifyqtype.Channel(l.Channel),
			Drop:    l.Drop,
		})
	}

	for _, q := range rules.QuietHours {
		p.QuietHours = append(p.QuietHours, notifyqtype.QuietHours{
			From:    category.TimeOfDay(q.From),
			Until:   category.TimeOfDay(q.Until),
			Days:    slices.Clone(q.Days),
			Channel: notifyqtype.Channel(q.Channel),
		})
	}
	return p
}
