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
	return text == "" || strings.HasPrefix(text, "0000-00-00") || listed(`null none never n/a - \n`, strings.ToLower(text))
}

// looksLikeTime also accepts dates that parseTime cannot read.
func looksLikeTime(text string) bool {
	digits := 0
	for _, r := range text {
		if r >= '0' && r <= '9' {
			digits++
		}
	}
	return digits >= 4 && digits > len(fold(text))/4
}

// parseTime reads a time in UTC unless it has an offset. It returns false for a date such as 1/2/2030, whose meaning
// depends on the locale.
func parseTime(text string) (t time.Time, ok bool) {
	if isNull(text) {
		return t, true
	}

	t = parseTimestamp(text)
	if !t.IsZero() {
		return t, true
	}

	if zoned, ok := timing.Parse(text); ok && !zoned.IsZero() {
		return zoned.UTC(), true
	}

	text = strings.TrimSuffix(strings.TrimSuffix(text, " UTC"), " GMT")
	if slash := strings.IndexByte(text, '/'); slash != 1 && slash != 2 {
		t = parseDate(text, dateLayouts...)
		return t, !t.IsZero()
	}

	switch monthFirst, dayFirst := parseDate(text, "1/2/2006", "1/2/06"), parseDate(text, "2/1/2006", "2/1/06"); {
	case monthFirst.IsZero():
		t = dayFirst
	case dayFirst.IsZero(), dayFirst.Equal(monthFirst):
		t = monthFirst
	}

	return t, !t.IsZero()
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
	const unixEpochDay, secondsPerDay = 25569, 24 * 60 * 60
	switch n, _ := strconv.ParseFloat(strings.Replace(text, ",", ".", 1), 64); {
	case n > 3e4 && n < 1e5:
		return time.Unix(int64(math.Round((n-unixEpochDay)*secondsPerDay)), 0).UTC()
	case n > 5e8 && n < 1e10:
		return time.Unix(int64(n), 0).UTC()
	case n > 5e11 && n < 1e13:
		return time.UnixMilli(int64(n)).UTC()
	}
	return time.Time{}
}
