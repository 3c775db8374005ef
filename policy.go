package notifyq

import (
	"fmt"
	"slices"
	"time"

	"github.com/notifyq/notifyq/internal/base/timing"
	"github.com/notifyq/notifyq/internal/policy/category"
	"github.com/notifyq/notifyq/internal/policy/ratelimit"
)

// Policy controls when the notifications of a category may be sent. Workers apply it before every attempt. The zero value
// restricts nothing.
type Policy struct {
	// Essential exempts the category from limits and quiet hours, including those in tenants' overrides.
	// It also passes most suppressions; see [SuppressionReason].
	// WorkerConfig.RateLimits still apply. An override cannot be essential.
	Essential bool
	// Unsubscribe lets recipients opt out of the category: every delivery gets a Delivery.UnsubscribeURL. It requires
	// WorkerConfig.UnsubscribeURL and excludes Essential. If the default policy sets it, it also applies to overrides.
	Unsubscribe bool
	// Limits has at most 10 entries. A delivery must satisfy all of them.
	Limits []CategoryLimit
	// QuietHours has at most 50 entries. They may overlap, but must not cover the whole week.
	QuietHours []QuietHours
	// TimeZone is the IANA time zone for notifications that have none. It is required with QuietHours.
	TimeZone string
}

// CategoryLimit allows each recipient of a tenant at most Max notifications of the category in any sliding Window, across
// all workers. A job counts once, from the start of its latest attempt, whether or not that succeeds.
type CategoryLimit struct {
	// Max is at least 1 and at most 10,000.
	Max int
	// Window is a whole number of seconds, from 1 s to 31 days.
	Window time.Duration
	// Channel limits one channel; empty counts all channels together.
	Channel Channel
	// Drop cancels a job over the limit with [ReasonCategoryLimit]. By default, the job waits.
	Drop bool
}

// ReasonCategoryLimit is the Reason of a job that a [CategoryLimit] dropped.
const ReasonCategoryLimit = "category_limit"

// QuietHours is a recurring period of the recipient's local time in which no attempt starts.
type QuietHours struct {
	// From and Until are times of day, such as "21:00" and "08:00". If Until is earlier than From, the period ends on the
	// next day. A whole day is "00:00" to "24:00".
	From, Until string
	// Days lists the days on which the period starts. Empty means every day.
	Days []time.Weekday
	// Channel restricts the period to one channel. Empty means all channels.
	Channel Channel
}

// rules validates p and returns its stored form.
func (p *Policy) rules() (category.Rules, error) {
	r := category.Rules{Essential: p.Essential, Unsubscribe: p.Unsubscribe, TimeZone: p.TimeZone}
	switch {
	case p.Essential && p.Unsubscribe:
		return r, invalid("Unsubscribe", "must not be set for an essential category")
	case len(p.Limits) > 10:
		return r, invalid("Limits", "must have at most 10 entries")
	case len(p.QuietHours) > 50:
		return r, invalid("QuietHours", "must have at most 50 entries")
	case p.TimeZone == "" && len(p.QuietHours) > 0:
		return r, invalid("TimeZone", "is required with quiet hours, for notifications that have no time zone")
	case p.TimeZone != "" && timing.Zone(p.TimeZone) == nil:
		return r, invalid("TimeZone", `must be an IANA time zone, such as "Europe/Berlin"`)
	}
	for i, l := range p.Limits {
		field := fmt.Sprintf("Limits[%d].", i)
		if err := (RateLimit{Max: l.Max, Window: l.Window, Channel: l.Channel}).validateAs(field); err != nil {
			return r, err
		}
		if l.Window%time.Second != 0 {
			return r, invalid(field+"Window", "must be a whole number of seconds")
		}
		r.Limits = append(r.Limits, ratelimit.QuotaLimit{Max: l.Max, Window: l.Window, Channel: string(l.Channel), Drop: l.Drop})
	}
	for i, q := range p.QuietHours {
		period, err := q.period(fmt.Sprintf("QuietHours[%d].", i))
		if err != nil {
			return r, err
		}
		r.QuietHours = append(r.QuietHours, period)
	}
	for _, q := range r.QuietHours {
		if _, opens := category.Opening(r.QuietHours, q.Channel, time.Unix(0, 0).UTC()); !opens {
			return r, invalid("QuietHours", "must not cover the whole week")
		}
	}
	return r, nil
}

const minutesPerDay = 24 * 60

func (q QuietHours) period(field string) (category.Period, error) {
	p := category.Period{From: minuteOfDay(q.From), Until: minuteOfDay(q.Until), Days: q.Days, Channel: string(q.Channel)}
	switch {
	case p.From < 0 || p.From == minutesPerDay:
		return p, invalid(field+"From", `must be a time from "00:00" to "23:59"`)
	case p.Until < 0:
		return p, invalid(field+"Until", `must be a time from "00:00" to "24:00"`)
	case p.From == p.Until:
		return p, invalid(field+"Until", `must differ from the start; a whole day is "00:00" to "24:00"`)
	case len(q.Days) > 7 || slices.ContainsFunc(q.Days, func(d time.Weekday) bool { return d < time.Sunday || d > time.Saturday }):
		return p, invalid(field+"Days", "must be at most 7 days of the week")
	case q.Channel != "":
		return p, checkChannel(field+"Channel", q.Channel)
	}
	return p, nil
}

// minuteOfDay returns -1 unless text is a time of day in whole minutes.
func minuteOfDay(text string) int {
	if text == "24:00" || text == "24:00:00" {
		return minutesPerDay
	}
	for _, layout := range []string{"15:04", "15:04:00"} {
		if t, err := time.Parse(layout, text); err == nil {
			return t.Hour()*60 + t.Minute()
		}
	}
	return -1
}

func timeOfDay(minute int) string { return fmt.Sprintf("%02d:%02d", minute/60, minute%60) }

func policyFromRules(r *category.Rules) Policy {
	p := Policy{Essential: r.Essential, Unsubscribe: r.Unsubscribe, TimeZone: r.TimeZone}
	for _, l := range r.Limits {
		p.Limits = append(p.Limits, CategoryLimit{Max: l.Max, Window: l.Window, Channel: Channel(l.Channel), Drop: l.Drop})
	}
	for _, q := range r.QuietHours {
		p.QuietHours = append(p.QuietHours, QuietHours{From: timeOfDay(q.From), Until: timeOfDay(q.Until), Days: q.Days, Channel: Channel(q.Channel)})
	}
	return p
}
