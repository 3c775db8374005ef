package category

import (
	"fmt"
	"slices"
	"time"

	"github.com/notifyq/notifyq/internal/policy/presend"
)

const (
	day  = 24 * time.Hour
	week = 7 * day
)

// MinutesPerDay is the MinuteOfDay of "24:00".
const MinutesPerDay = 24 * 60

// MinuteOfDay returns -1 unless text is a time of day in whole minutes.
func MinuteOfDay(text string) int {
	if text == "24:00" || text == "24:00:00" {
		return MinutesPerDay
	}

	for _, layout := range []string{"15:04", "15:04:00"} {
		if t, err := time.Parse(layout, text); err == nil {
			return t.Hour()*60 + t.Minute()
		}
	}
	return -1
}

// TimeOfDay is the inverse of MinuteOfDay.
func TimeOfDay(minute int) string { return fmt.Sprintf("%02d:%02d", minute/60, minute%60) }

// Period is a recurring range of quiet wall-clock time.
type Period struct {
	// From and Until are minutes after midnight. If Until is smaller, the period ends on the next day.
	From    int            `json:"from"`
	Until   int            `json:"until"`
	Days    []time.Weekday `json:"days,omitempty"` // the days on which the period starts; empty means all
	Channel string         `json:"channel,omitempty"`
}

// Daily returns a user's quiet hours as a period, which is empty if they have none.
func Daily(q presend.QuietHours) Period { return Period{From: q.From, Until: q.Until} }

// String returns a text such as "21:00 to 08:00 on [Saturday Sunday] for SMS".
func (p Period) String() string {
	text := TimeOfDay(p.From) + " to " + TimeOfDay(p.Until)
	if len(p.Days) > 0 {
		text += fmt.Sprint(" on ", p.Days)
	}
	if p.Channel != "" {
		text += " for " + p.Channel
	}
	return text
}

func (p *Period) covers(channel string) bool { return ruleApplies(p.Channel, channel) }

func (p *Period) startsOn(d time.Weekday) bool {
	return len(p.Days) == 0 || slices.Contains(p.Days, d)
}

// timeLeft returns the wall-clock time from t to the end of the period, or 0 if t is outside it.
func (p *Period) timeLeft(t time.Time) time.Duration {
	h, m, s := t.Clock()
	clock := time.Duration(h*3600+m*60+s)*time.Second + time.Duration(t.Nanosecond())
	from := time.Duration(p.From) * time.Minute
	until := time.Duration(p.Until) * time.Minute
	if until < from {
		until += day
	}

	yesterday := (t.Weekday() + 6) % 7
	switch {
	case clock >= from && p.startsOn(t.Weekday()):
		return max(until-clock, 0)
	case p.startsOn(yesterday):
		return max(until-day-clock, 0)
	}
	return 0
}

// Opening returns the first instant from t on that is not quiet for channel in t's location. If it finds none in three
// weeks, it returns the end of the search and false.
//
// It converts only instants to wall-clock times, because the reverse is ambiguous when clocks change.
func Opening(periods []Period, channel string, t time.Time) (time.Time, bool) {
	limit := t.Add(3 * week)
	for t.Before(limit) {
		var left time.Duration
		for i := range periods {
			if p := &periods[i]; p.covers(channel) {
				left = max(left, p.timeLeft(t))
			}
		}

		if left == 0 {
			return t, true
		}

		// left is in wall-clock time, so stop at a change of the clocks and measure again from there.
		if _, change := t.ZoneBounds(); change.After(t) {
			left = min(left, change.Sub(t))
		}

		t = t.Add(left)
	}

	return t, false
}

// openingWith is like Opening with a user's own quiet hours, and also returns whose end it is. It ignores the user's if the two
// together never end.
func openingWith(periods []Period, own presend.QuietHours, channel string, t time.Time) (opening time.Time, reason string) {
	opening, _ = Opening(periods, channel, t)
	if own == (presend.QuietHours{}) {
		return opening, WaitQuiet
	}

	withOwn := append(slices.Clip(periods), Daily(own))
	if both, ok := Opening(withOwn, channel, t); ok && both.After(opening) {
		return both, WaitUser
	}
	return opening, WaitQuiet
}
