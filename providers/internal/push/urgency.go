package push

import (
	"time"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/providers/internal/vendorapi"
)

// MaxLifetime is the longest time for which all push services store a message.
const MaxLifetime = 28 * 24 * time.Hour

// Lifetime returns the payload's TTL, or else the time until the job expires. ok is false if there is neither.
func (p Payload) Lifetime(d notifyq.Delivery) (ttl time.Duration, ok bool) {
	if p.TTL != nil {
		return *p.TTL, true
	}
	seconds, ok := vendorapi.TTL(d, 0, MaxLifetime)
	return time.Duration(seconds) * time.Second, ok
}

// Urgency is a job's priority in the terms of each platform.
type Urgency struct{ Android, APNs, WebPush string }

// UrgencyOf returns the zero value for normal priority, which leaves the platforms' defaults.
func UrgencyOf(priority notifyq.Priority) Urgency {
	switch priority {
	case notifyq.PriorityHigh:
		return Urgency{Android: "high", APNs: "10", WebPush: "high"}
	case notifyq.PriorityLow:
		return Urgency{Android: "normal", APNs: "5", WebPush: "low"}
	default:
		return Urgency{}
	}
}
