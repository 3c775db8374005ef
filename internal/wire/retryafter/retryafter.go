// Package retryafter parses the Retry-After header.
package retryafter

import (
	"net/http"
	"strconv"
	"time"
)

// Max is the longest delay that the queue honours.
const Max = 24 * time.Hour

// Of returns the requested delay, or 0 if the header is missing or invalid. A date is compared with the response's
// Date header, to cancel out clock skew, or else with now.
func Of(header http.Header, now time.Time) time.Duration {
	values := header.Values("Retry-After")
	if len(values) != 1 {
		return 0
	}

	if seconds, ok := parseSeconds(values[0]); ok {
		return min(time.Duration(seconds)*time.Second, Max)
	}

	date, err := http.ParseTime(values[0])
	if err != nil {
		return 0
	}

	// Sub saturates, so that no year overflows.
	delay := date.Sub(serverTime(header, now))
	return min(max(delay, 0), Max)
}

// serverTime returns the time in the Date header, or else now.
func serverTime(header http.Header, now time.Time) time.Time {
	sent, err := http.ParseTime(header.Get("Date"))
	if err != nil {
		return now
	}
	return sent
}

// parseSeconds parses whole seconds. A value that overflows becomes Max.
func parseSeconds(text string) (seconds int64, ok bool) {
	if text == "" {
		return 0, false
	}

	for i := range len(text) {
		if text[i] < '0' || text[i] > '9' {
			return 0, false
		}
	}

	seconds, err := strconv.ParseInt(text, 10, 32)
	if err != nil {
		return int64(Max / time.Second), true
	}
	return seconds, true
}
