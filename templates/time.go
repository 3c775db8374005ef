package templates

import (
	"cmp"
	"time"

	"github.com/notifyq/notifyq/internal/base/lazyregexp"
	"github.com/notifyq/notifyq/internal/base/timing"
)

const timeRule = problem("needs a time with an offset, such as 2030-01-31T08:00:00+01:00, or a date such as 2030-01-31")

var (
	// saysUTC matches a layout that names UTC in its own text. The element Z07:00 and words such as "Zeit" do not count.
	saysUTC = lazyregexp.New(`(^|[^A-Za-z])(UTC|GMT)($|[^A-Za-z])|(^|[^\pL])Z($|[^\pL0])|\+00:?00`)
	// hasOffset matches a layout that is true in every zone, such as GMT-0700.
	hasOffset = lazyregexp.New(`[Z-]07|(UTC|GMT) ?[+-]`)
)

// Date formats a time in the zone that inZone chooses. A date without a time is the same in every zone.
func (v *view) Date(layout string, value any) (string, error) {
	j, f := v.job, v.job.file.formats()
	f.reader = v.Locale
	t, hasClock := value.(time.Time)
	if !hasClock {
		var ok bool
		s, _ := value.(string)
		if t, hasClock, ok = timing.ParseDateOrTime(s); !ok {
			return "", timeRule
		}
	}
	if hasClock {
		return f.date(j.inZone(t, layout), layout), nil
	}
	printed := f.date(t, layout)
	if printed != f.date(t.Add(time.Hour), layout) {
		j.add(note{text: j.file.path + ": .Date printed midnight for a date that has no time of day"})
	}
	return printed, nil
}

// inZone returns t in the job's zone, or else in the policy's, or else with its own offset.
func (j *job) inZone(t time.Time, layout string) time.Time {
	j.usedZone = true
	name, literalUTC := j.zone, saysUTC.MatchString(layout)
	if name == "" && !literalUTC && j.policyZone != nil {
		name = j.policyZone()
	}
	zone := timing.Zone(name)
	if zone == nil && name != "" {
		j.add(note{text: "the time zone is unknown to this worker; install zone data or import time/tzdata"})
	}
	if literalUTC || t.Location() == time.Local { // a message must not depend on the worker that renders it
		zone = cmp.Or(zone, time.UTC)
	}
	t = t.In(cmp.Or(zone, t.Location()))
	if _, offset := t.Zone(); literalUTC && offset != 0 && !hasOffset.MatchString(layout) {
		j.add(note{text: j.file.path + ": a layout says UTC, but .Date printed the job's own time zone; write MST or Z07:00 instead"})
	}
	return t
}
