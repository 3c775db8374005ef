package timing

import (
	"cmp"
	"strconv"
	"strings"
	"time"

	"github.com/notifyq/notifyq/internal/base/lazyregexp"
)

// maxTextBytes leaves room for the zone's name that JavaScript appends in the user's language.
const maxTextBytes = 200

// The parts of the forms, which match text in upper case with single spaces.
const (
	weekdayPart = `(?:(?P<weekday>[A-Z]{3,9}),? )?`
	yearPart    = `(?P<year>\d{4})`
	monthPart   = `(?P<month>[A-Z]{3,9})`
	dayPart     = `(?P<day>\d\d?)`
	clockPart   = `(?P<hour>\d\d?):(?P<minute>\d\d)(?::(?P<second>\d\d)(?:[.,](?P<fraction>\d+))?)?(?: ?(?P<half>[AP]M))?`
	// An abbreviation such as CST has several meanings, so it may only accompany an offset.
	zonePart = ` ?(?:Z|UTC?|GMT|(?:UTC|GMT)(?P<offset>[+-]\d(?::\d\d)?)|[A-Z]{3,5}(?P<offset>[+-]\d{4})|` +
		`(?:UTC|GMT|[A-Z]{3,5} )?(?P<offset>[+-]\d\d(?::?\d\d|:\d\d:\d\d)?)(?: [A-Z]{3,5}| [+-]\d\d(?:\d\d)?)?)`
	// notePart is the zone's name as in Java or JavaScript, or the monotonic clock of Go.
	notePart = `(?:(?: ?\[[^\[\]]+\])+| \(.+\)| M=[+-][\d.]+)?`
	timePart = clockPart + zonePart + notePart
)

var timeForms = []lazyregexp.Regexp{
	lazyregexp.New(`^` + yearPart + `[-/](?P<month>\d\d?)[-/]` + dayPart + `(?:[T ]` + timePart + `)?$`),
	lazyregexp.New(`^` + yearPart + `(?P<month>\d\d)(?P<day>\d\d)T(?P<hour>\d\d)(?P<minute>\d\d)` +
		`(?:(?P<second>\d\d)(?:[.,](?P<fraction>\d+))?)?` + zonePart + `$`),
	lazyregexp.New(`^` + weekdayPart + `(?:` + dayPart + `[-/ ]` + monthPart + `[-/ ]|` + monthPart + ` ` + dayPart + `,? )` + yearPart +
		`(?:(?:,? | AT |:)` + timePart + `)?$`),
	lazyregexp.New(`^` + weekdayPart + monthPart + ` ` + dayPart + ` ` + clockPart + `(?:` + zonePart + ` ` + yearPart + `|` +
		` ` + yearPart + zonePart + `)$`),
}

// Parse reads a time as common programs print it, if it has only one meaning. The result has the text's own offset, and never
// depends on the machine's zone.
func Parse(text string) (time.Time, bool) {
	t, hasClock, ok := ParseDateOrTime(text)
	return t, ok && hasClock
}

// ParseDateOrTime is like [Parse], but also accepts a date without a time, as midnight in UTC.
func ParseDateOrTime(text string) (t time.Time, hasClock, ok bool) {
	if len(text) > maxTextBytes {
		return time.Time{}, false, false
	}

	text = strings.Join(strings.Fields(strings.ToUpper(text)), " ")
	for _, form := range timeForms {
		found := form().FindStringSubmatch(text)
		if found == nil {
			continue
		}

		parts := make(timeParts, 16)
		for i, name := range form().SubexpNames() {
			if found[i] != "" {
				parts[name] = found[i]
			}
		}

		t, ok = parts.time()
		if ok {
			return t, parts["hour"] != "", true
		}
	}

	return time.Time{}, false, false
}

// timeParts has the groups of a form by name.
type timeParts map[string]string

func (p timeParts) time() (time.Time, bool) {
	hour, ok := p.hour()
	if !ok {
		return time.Time{}, false
	}
	zone, ok := fixedZone(p["offset"])
	if !ok {
		return time.Time{}, false
	}

	month := p.month()
	day := numberOrZero(p["day"])
	minute := numberOrZero(p["minute"])
	second := numberOrZero(p["second"])
	nanosecond := numberOrZero((p["fraction"] + "000000000")[:9])
	t := time.Date(numberOrZero(p["year"]), month, day, hour, minute, second, nanosecond, zone)

	// time.Date turns 30 February into a day in March.
	dateExists := t.Month() == month && t.Day() == day
	clockExists := t.Hour() == hour && t.Minute() == minute && t.Second() == second
	weekdayAgrees := p["weekday"] == "" || abbreviates(p["weekday"], t.Weekday().String())
	return t, dateExists && clockExists && weekdayAgrees
}

// month returns 0 for an unknown name.
func (p timeParts) month() time.Month {
	if n := numberOrZero(p["month"]); n != 0 {
		return time.Month(n)
	}

	for month := time.January; month <= time.December; month++ {
		if abbreviates(p["month"], month.String()) {
			return month
		}
	}
	return 0
}

// hour returns the hour on a 24-hour clock.
func (p timeParts) hour() (int, bool) {
	hour := numberOrZero(p["hour"])
	if p["half"] == "" {
		return hour, true
	}
	if hour < 1 || hour > 12 {
		return 0, false
	}

	hour %= 12
	if p["half"] == "PM" {
		hour += 12
	}
	return hour, true
}

func abbreviates(word, name string) bool { return strings.HasPrefix(strings.ToUpper(name), word) }

// fixedZone returns a zone without a name, for which the layout MST prints the offset. It accepts the same range as time.Parse.
func fixedZone(offset string) (*time.Location, bool) {
	offset = cmp.Or(offset, "+00")
	digits := strings.ReplaceAll(offset[1:], ":", "")
	digits = strings.Repeat("0", len(digits)%2) + digits + "0000" // pads "530" to at least "053000"
	hours := numberOrZero(digits[:2])
	minutes := numberOrZero(digits[2:4])
	seconds := numberOrZero(digits[4:6])

	total := hours*3600 + minutes*60 + seconds
	if total == 0 {
		return time.UTC, true
	}

	if offset[0] == '-' {
		total = -total
	}

	return time.FixedZone("", total), hours <= 24 && minutes <= 60 && seconds < 60
}

// numberOrZero returns 0 for a part that is absent or is a name.
func numberOrZero(digits string) int {
	n, _ := strconv.Atoi(digits)
	return n
}
