package retryafter

import (
	"cmp"
	"math"
	"net/http"
	"strconv"
	"time"
)

// Reset returns the time until a rate limit resets, or 0 if the header is missing or invalid. Vendors send a delay in
// seconds, or a Unix time in seconds or milliseconds; the magnitude distinguishes them.
func Reset(header http.Header, now time.Time) time.Duration {
	const (
		minUnixSeconds      = 1e9
		minUnixMilliseconds = 1e12
	)

	value := cmp.Or(header.Get("X-RateLimit-Reset"), header.Get("RateLimit-Reset"))
	seconds, err := strconv.ParseFloat(value, 64)
	if err != nil {
		return 0
	}

	if seconds >= minUnixMilliseconds {
		seconds /= 1000
	}
	if seconds >= minUnixSeconds {
		seconds -= float64(serverTime(header, now).Unix())
	}
	if seconds <= 0 || math.IsNaN(seconds) {
		return 0
	}

	seconds = min(seconds, Max.Seconds())
	return time.Duration(seconds * float64(time.Second)).Round(time.Millisecond)
}
