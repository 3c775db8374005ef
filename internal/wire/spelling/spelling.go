// Package spelling reads the unambiguous variants of a value in an HTTP request or a forwarded one. They are normalized before
// the library sees them, so that they have the same idempotency fingerprint as the canonical form.
package spelling

import (
	"math"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/notifyq/notifyq/internal/base/timing"
)

// Word returns the known value that matches text exactly, or the only one that matches when case and surrounding
// whitespace are ignored. Otherwise it returns text unchanged.
func Word[T ~string](text string, known []T) T {
	bare := strings.TrimSpace(text)
	if slices.Contains(known, T(bare)) {
		return T(bare)
	}

	same := func(word T) bool {
		// The length check keeps a Kelvin sign from matching K.
		return len(word) == len(bare) && strings.EqualFold(string(word), bare)
	}

	first := slices.IndexFunc(known, same)
	if first < 0 {
		return T(text)
	}

	rival := func(word T) bool { return same(word) && word != known[first] }
	if slices.ContainsFunc(known[first+1:], rival) {
		return T(text)
	}
	return known[first]
}

var numberForm = regexp.MustCompile(`^-?[0-9]+(\.[0-9]+)?([eE][+-]?[0-9]+)?$`)

// WholeNumber parses 60, 60.0 and 6e1. Values beyond int64 are clamped and fail validation later.
func WholeNumber(text string) (int64, bool) {
	if number, err := strconv.ParseInt(text, 10, 64); err == nil && text[0] != '+' {
		return number, true
	}

	number, err := strconv.ParseFloat(text, 64)
	if err != nil {
		return 0, false
	}

	switch {
	case !numberForm.MatchString(text):
		return 0, false
	case number >= math.MaxInt64+1:
		return math.MaxInt64, true
	case number < math.MinInt64:
		return math.MinInt64, true
	default:
		return int64(number), number == float64(int64(number))
	}
}

// TimeRule is the rule that a text breaks if [Time] rejects it.
const TimeRule = "must be an RFC 3339 timestamp with an offset, such as 2030-01-31T09:30:00Z"

// timeForm matches RFC 3339 and unambiguous ISO 8601 variants: a space for the T, lowercase, a decimal comma, no
// seconds, an offset without colon or minutes, and UTC. Unlike time.Parse, it rejects one-digit hours and offsets like
// 99:80. It is narrower than timing.Parse, because the SQL functions must accept the same requests.
var timeForm = regexp.MustCompile(`^(\d{4}-\d\d-\d\d)[Tt ](\d\d:\d\d)(:\d\d(?:[.,]\d{1,9})?)? ?` +
	`(?:Z|z|UTC|([+-](?:[01]\d|2[0-3])):?([0-5]\d)?)$`)

// Time rejects the zero time, which means "not set".
func Time(text string) (time.Time, bool) {
	text = strings.TrimSpace(text)
	t, ok := timing.Parse(strings.TrimSuffix(text, ":")) // timeForm accepts the offset +05:
	if !ok || !timeForm.MatchString(text) {
		return time.Time{}, false
	}
	return t, !t.IsZero()
}
