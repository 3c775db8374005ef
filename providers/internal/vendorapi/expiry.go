package vendorapi

import (
	"time"

	"github.com/notifyq/notifyq"
)

// TTL returns the whole seconds until d expires, clamped to the vendor's range. ok is false if d does not expire.
func TTL(d notifyq.Delivery, shortest, longest time.Duration) (seconds int, ok bool) {
	remaining := time.Until(d.ExpiresAt)
	clamped := min(max(remaining, shortest), longest)
	seconds = int(clamped.Round(time.Second).Seconds())
	return seconds, !d.ExpiresAt.IsZero()
}
