package templates

import (
	"cmp"
	"strings"
	"time"

	"github.com/notifyq/notifyq/internal/base/timing"
)

// Date formats an RFC 3339 time in the recipient's zone, or in UTC. A date without a time is the same in every zone.
func (v *view) Date(layout string, value any) (string, error) {
	t, ok := value.(time.Time)
	if !ok {
		s, _ := value.(string)
		if day, err := time.Parse(time.DateOnly, s); err == nil {
			return v.job.file.formats().date(day, layout), nil
		}
		if t, ok = parseTime(s); !ok {
			return "", problem("needs a time such as 2030-01-31T08:00:00Z, or a date such as 2030-01-31")
		}
	}
	v.job.usedZone = true
	return v.job.file.formats().date(t.In(cmp.Or(timing.Zone(v.job.zone), time.UTC)), layout), nil
}

// parseTime accepts RFC 3339, and the forms of PostgreSQL and strftime. A time without an offset would be ambiguous.
func parseTime(s string) (time.Time, bool) {
	for _, offset := range []string{"Z07:00", "Z0700", "Z07"} {
		if t, err := time.Parse("2006-01-02T15:04:05"+offset, strings.Replace(s, " ", "T", 1)); err == nil {
			return t, true
		}
	}
	return time.Time{}, false
}
