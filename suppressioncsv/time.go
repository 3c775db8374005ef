package suppressioncsv

import (
	"math"
	"strconv"
	"strings"
	"time"

	"github.com/notifyq/notifyq/internal/base/timing"
)

var (
	dateLayouts = []string{
		"2006-1-2", "Mon, 2 Jan 2006", "2006/1/2", "2.1.2006", "2.1.06", "2 Jan 2006", "2 January 2006", "2-Jan-2006", "2-Jan-06",
		"Jan 2, 2006", "January 2, 2006", "20060102",
	}
	clockLayouts = []string{
		"T15:04:05Z07:00", "", " 15:04:05", " 15:04", "T15:04:05", "T15:04:05Z0700", " 15:04:05Z07:00", " 15:04:05Z07", " 15:04:05 -0700",
		" 3:04 PM", " 3:04:05 PM",
	}
)

// isNull reports whether text is one of the ways that exports write a missing value.
func isNull(text string) bool {
	return text == "" || strings.HasPrefix(text, "0000-00-00") || inWordList(`null none never n/a - \n`, strings.ToLower(text))
}

// looksLikeTime also accepts dates that parseTime cannot read.
func looksLikeTime(text string) bool {
	const (
		minDigits          = 4
		maxLettersPerDigit = 4
	)

	digits := 0
	for _, r := range text {
		if r >= '0' && r <= '9' {
			digits++
		}
	}
	return digits >= minDigits && digits > len(fold(text))/maxLettersPerDigit
}

// parseTime reads a time in UTC unless it has an offset. It returns false for a date such as 1/2/2030, whose meaning
// depends on the locale.
func parseTime(text string) (time.Time, bool) {
	if isNull(text) {
		return time.Time{}, true
	}
	if t := parseTimestamp(text); !t.IsZero() {
		return t, true
	}
	if t, ok := timing.Parse(text); ok && !t.IsZero() {
		return t.UTC(), true
	}

	text = strings.TrimSuffix(text, " UTC")
	text = strings.TrimSuffix(text, " GMT")
	if slash := strings.IndexByte(text, '/'); slash == 1 || slash == 2 {
		return parseSlashedDate(text)
	}

	t := parseDate(text, dateLayouts...)
	return t, !t.IsZero()
}

// parseSlashedDate reads a date such as 31/1/2030 or 1/31/2030, if it has only one meaning.
func parseSlashedDate(text string) (time.Time, bool) {
	monthFirst := parseDate(text, "1/2/2006", "1/2/06")
	dayFirst := parseDate(text, "2/1/2006", "2/1/06")

	switch {
	case monthFirst.IsZero():
		return dayFirst, !dayFirst.IsZero()
	case dayFirst.IsZero(), dayFirst.Equal(monthFirst):
		return monthFirst, true
	default:
		return time.Time{}, false
	}
}

func parseDate(text string, layouts ...string) time.Time {
	for _, date := range layouts {
		for _, clock := range clockLayouts {
			if t, err := time.Parse(date+clock, text); err == nil {
				return t.UTC()
			}
		}
	}
	return time.Time{}
}

// parseTimestamp reads a spreadsheet's day number, Unix seconds or Unix milliseconds. Their plausible ranges do not overlap.
func parseTimestamp(text string) time.Time {
	const (
		unixEpochDay  = 25569
		secondsPerDay = 24 * 60 * 60
	)

	n, err := strconv.ParseFloat(strings.Replace(text, ",", ".", 1), 64)
	if err != nil {
		return time.Time{}
	}

	switch {
	case n > 3e4 && n < 1e5: // days, from 1982 to 2173
		seconds := math.Round((n - unixEpochDay) * secondsPerDay)
		return time.Unix(int64(seconds), 0).UTC()
	case n > 5e8 && n < 1e10: // seconds, from 1985 to 2286
		return time.Unix(int64(n), 0).UTC()
	case n > 5e11 && n < 1e13: // milliseconds, in the same years
		return time.UnixMilli(int64(n)).UTC()
	default:
		return time.Time{}
	}
}
