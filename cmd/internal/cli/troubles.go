package cli

import (
	"cmp"
	"errors"
	"slices"
	"strings"
	"time"
)

// level is how bad something is, as monitoring systems have it.
type level int

const (
	fine level = iota
	warning
	critical
	unknown
)

func (l level) String() string { return [...]string{"OK", "WARNING", "CRITICAL", "UNKNOWN"}[l] }

func (l level) colour() colour { return [...]colour{green, yellow, red, yellow}[l] }

// Set makes it the value of a flag.
func (l *level) Set(text string) error {
	for known := fine; known <= critical; known++ {
		if strings.EqualFold(text, known.String()) {
			*l = known
			return nil
		}
	}
	return errors.New("must be ok, warning or critical")
}

// limits say what is how bad.
type limits struct {
	warning, critical          time.Duration // that the oldest due job waits
	paused, deserted, doubtful level
}

// The two durations are those of the alerts NotifyqQueueLag and NotifyqQueueStuck.
var usualLimits = limits{warning: time.Minute, critical: 10 * time.Minute, paused: warning, deserted: critical, doubtful: warning}

// trouble is something that is wrong.
type trouble struct {
	level level
	text  string
	do    string
	due   int
}

// troubles lists what is wrong with channels, the worst first. Of each channel it tells the one thing that has to end before any other matters.
func (s *screen) troubles(channels []channelState, l *limits) (all []trouble) {
	for i := range channels {
		if t := s.troubleOf(&channels[i], l); t.level > fine {
			all = append(all, t)
		}
	}
	slices.SortStableFunc(all, func(a, b trouble) int {
		return cmp.Or(cmp.Compare(b.level, a.level), cmp.Compare(b.due, a.due))
	})
	return all
}

func (s *screen) troubleOf(c *channelState, l *limits) trouble {
	waits := seconds(c.WaitSeconds)
	due := ""
	if c.Due > 0 {
		due = ". " + countDue(c.Due) + " due, the oldest for " + span(waits)
	}
	switch {
	case c.Paused:
		return trouble{l.paused, c.Channel + " is paused since " + s.clock(c.PausedAt) + by(c.PausedBy, c.Reason) + due, resuming(c.Channel, c.Reason), c.Due}
	case c.Workers == 0 && c.Due > 0:
		return trouble{l.deserted, "No known worker serves " + c.Channel + due, "Start one that has a provider for it", c.Due}
	case !c.DoubtedAt.IsZero():
		text := "The provider of " + c.Channel + " fails since " + s.clock(c.DoubtedAt) + " and is left alone"
		if !c.NextTryAt.IsZero() {
			text += ", next try " + s.ago(c.NextTryAt)
		}
		do := "See the provider's own status"
		if channel, ok := word(c.Channel); c.doubtedFor != "" {
			do = "See what it answers: notifyq explain " + c.doubtedFor
		} else if ok {
			do = "See what it answers: notifyq list -channel " + channel
		}
		return trouble{l.doubtful, text + due, do, c.Due}
	case waits >= l.critical:
		return trouble{critical, c.Channel + " is late" + due, "See whether its workers are busy, or its provider is slow", c.Due}
	case waits >= l.warning:
		return trouble{warning, c.Channel + " is late" + due, "See whether its workers are busy, or its provider is slow", c.Due}
	default:
		return trouble{}
	}
}

// countDue knows that the API counts up to 10,001.
func countDue(n int) string {
	const most = 10_000
	switch {
	case n > most:
		return "More than " + number(most) + " jobs are"
	case n == 1:
		return "1 job is"
	default:
		return number(n) + " jobs are"
	}
}
