package cldr

import (
	"fmt"
	"strings"
	"time"
)

// Width is how much of a date is spelled out.
type Width int

// The widths, as in 3/5/30; Mar 5, 2030; March 5, 2030; and Tuesday, March 5, 2030.
const (
	Short Width = iota
	Medium
	Long
	Full
)

// DateTime returns the pattern for a date with hours and minutes.
func (l *Locale) DateTime(w Width) string {
	return strings.NewReplacer("{1}", l.Dates[w], "{0}", l.Time).Replace(l.DateTimes[w])
}

// Format formats t in the Gregorian calendar with one of l's patterns, such as "d 'de' MMMM".
func (l *Locale) Format(t time.Time, pattern string) string {
	var b strings.Builder
	quoted := false
	for pattern != "" {
		c := pattern[0]
		isLetter := ('a' <= c && c <= 'z') || ('A' <= c && c <= 'Z')

		n := 1
		switch {
		case strings.HasPrefix(pattern, "''"):
			b.WriteByte(c)
			n = 2
		case c == '\'':
			quoted = !quoted
		case quoted || !isLetter:
			b.WriteByte(c)
		default:
			n = len(pattern) - len(strings.TrimLeft(pattern, string(c)))
			b.WriteString(l.formatField(t, c, n))
		}

		pattern = pattern[n:]
	}

	return b.String()
}

// formatField formats a letter that a pattern repeats n times. A test shows that the table has no other letters.
func (l *Locale) formatField(t time.Time, letter byte, n int) string {
	number := func(value int) string { return l.localDigits(fmt.Sprintf("%0*d", n, value)) }
	switch letter {
	case 'G':
		return l.Era
	case 'y':
		if n == 2 {
			return number(t.Year() % 100)
		}
		return number(t.Year())
	case 'M', 'L':
		if n <= 2 {
			return number(int(t.Month()))
		}
		return l.Month(t.Month(), n > 3, letter == 'L')
	case 'd':
		return number(t.Day())
	case 'E', 'c':
		if letter == 'c' && len(l.WeekdaysAlone.Wide) > 0 {
			return l.WeekdaysAlone.name(int(t.Weekday()), n > 3)
		}
		return l.Weekday(t.Weekday(), n > 3)
	case 'a', 'B': // B has further words, as for the evening
		return l.DayPeriods[t.Hour()/12]
	case 'h':
		return number((t.Hour()+11)%12 + 1)
	case 'K':
		return number(t.Hour() % 12)
	case 'H':
		return number(t.Hour())
	case 'm':
		return number(t.Minute())
	case 's':
		return number(t.Second())
	}

	return ""
}

// Month returns a month's name. alone selects its form without a day.
func (l *Locale) Month(m time.Month, wide, alone bool) string {
	if alone && len(l.MonthsAlone.Wide) > 0 {
		return l.MonthsAlone.name(int(m)-1, wide)
	}
	return l.Months.name(int(m)-1, wide)
}

// Weekday returns a weekday's name.
func (l *Locale) Weekday(d time.Weekday, wide bool) string { return l.Weekdays.name(int(d), wide) }

func (n *Names) name(i int, wide bool) string {
	if wide {
		return n.Wide[i]
	}
	return n.Abbreviated[i]
}
