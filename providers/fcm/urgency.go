package fcm

import (
	"strconv"
	"strings"
	"time"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/providers/internal/push"
)

// addUrgency sets the lifetime and priority for each platform, unless the message has its own.
func addUrgency(m map[string]any, p push.Payload, d notifyq.Delivery) {
	if ttl, ok := p.Lifetime(d); ok {
		seconds := strconv.Itoa(int(ttl.Seconds()))
		setDefault(m, "android.ttl", seconds+"s")
		setDefault(m, "apns.headers.apns-expiration", push.Expiration(ttl, time.Now()))
		setDefault(m, "webpush.headers.TTL", seconds)
	}

	if urgency := push.UrgencyOf(d.Priority); urgency != (push.Urgency{}) {
		setDefault(m, "android.priority", urgency.Android)
		setDefault(m, "webpush.headers.Urgency", urgency.WebPush)
		if m["notification"] != nil || d.Priority == notifyq.PriorityLow { // Apple rejects 10 for background pushes
			setDefault(m, "apns.headers.apns-priority", urgency.APNs)
		}
	}
}

// setDefault sets the member at a dotted path, unless it exists. Header names are case-insensitive.
func setDefault(m map[string]any, path, value string) {
	if name, rest, nested := strings.Cut(path, "."); nested {
		if _, exists := m[name]; !exists {
			m[name] = map[string]any{}
		}
		if inner, ok := m[name].(map[string]any); ok {
			setDefault(inner, rest, value)
		}
		return
	}

	for name := range m {
		if strings.EqualFold(name, path) {
			return
		}
	}

	m[path] = value
}
