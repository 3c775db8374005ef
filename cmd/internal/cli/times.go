package cli

import (
	"fmt"
	"regexp"
	"time"
)

// span formats a duration in a single unit.
func span(d time.Duration) string {
	switch d = d.Abs(); {
	case d < time.Second:
		return "0 s"
	case d < 2*time.Minute:
		return fmt.Sprintf("%d s", d/time.Second)
	case d < 2*time.Hour:
		return fmt.Sprintf("%d min", d/time.Minute)
	case d < 48*time.Hour:
		return fmt.Sprintf("%d h", d/time.Hour)
	default:
		return fmt.Sprintf("%d days", d/(24*time.Hour))
	}
}

// ago formats t relative to now.
func (s *screen) ago(t time.Time) string {
	switch now := s.now(); {
	case t.IsZero():
		return ""
	case t.After(now):
		return "in " + span(t.Sub(now))
	default:
		return span(now.Sub(t)) + " ago"
	}
}

// clock formats t in local time, omitting the date if it is today.
func (s *screen) clock(t time.Time) string {
	now := s.now()
	t = t.In(now.Location())
	form := "2006-01-02 15:04"
	if t.Format(time.DateOnly) == now.Format(time.DateOnly) {
		form = "15:04"
	}
	return t.Format(form) + " (" + s.ago(t) + ")"
}

// exact formats t with seconds and the UTC offset.
func (s *screen) exact(t time.Time) string {
	if t.IsZero() {
		return ""
	}
	return t.In(s.now().Location()).Format("2006-01-02 15:04:05 -07:00") + " (" + s.ago(t) + ")"
}

var timeOfAPI = regexp.MustCompile(`\d{4}-\d\d-\d\d \d\d:\d\d:\d\d UTC`)

// clocks converts the UTC timestamps in a message from the API to local time.
func (s *screen) clocks(sentence string) string {
	return timeOfAPI.ReplaceAllStringFunc(sentence, func(text string) string {
		t, err := time.Parse("2006-01-02 15:04:05 UTC", text)
		if err != nil {
			return text
		}
		return s.clock(t)
	})
}

func seconds(f float64) time.Duration { return time.Duration(f * float64(time.Second)) }
