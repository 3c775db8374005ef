package vendorapi

import (
	"time"

	"github.com/notifyq/notifyq"
)

// TTL returns the whole seconds until d expires, clamped to the vendor's range. ok is false if d does not expire.
func TTL(d notifyq.Delivery, shortest, longest time.Duration) (seconds int, ok bool) {
	return int(min(max(time.Until(d.ExpiresAt), shortest), longest).Round(time.Second).Seconds()), !d.ExpiresAt.IsZero()
}
