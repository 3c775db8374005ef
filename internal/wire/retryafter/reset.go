package retryafter

import (
	"cmp"
	"net/http"
	"strconv"
	"time"
)

// Reset returns the time until a rate limit resets, or 0 if the header is missing or invalid. Vendors send a delay in
// seconds, or a Unix time in seconds or milliseconds; the magnitude distinguishes them.
func Reset(header http.Header, now time.Time) time.Duration {
	seconds, err := strconv.ParseFloat(cmp.Or(header.Get("X-RateLimit-Reset"), header.Get("RateLimit-Reset")), 64)
	if sent, err := http.ParseTime(header.Get("Date")); err == nil {
		now = sent
	}
	if seconds >= 1e12 {
		seconds /= 1000
	}
	if seconds >= 1e9 {
		seconds -= float64(now.Unix())
	}

	if err == nil && seconds > 0 {
		return time.Duration(min(seconds, Max.Seconds()) * float64(time.Second)).Round(time.Millisecond)
	}
	return 0
}
