package fcm

import (
	"strconv"
	"strings"
	"time"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/providers/internal/push"
)

// addUrgency sets the lifetime and priority for each platform, unless the message has its own.
func addUrgency(msg map[string]any, parsed push.Payload, delivery notifyq.Delivery) {
	if ttl, ok := parsed.Lifetime(delivery); ok {
		seconds := strconv.Itoa(int(ttl.Seconds()))
		setDefault(msg, "android.ttl", seconds+"s")
		setDefault(msg, "apns.headers.apns-expiration", push.Expiration(ttl, time.Now()))
		setDefault(msg, "webpush.headers.TTL", seconds)
	}

	if urgency := push.UrgencyOf(delivery.Priority); urgency != (push.Urgency{}) {
		setDefault(msg, "android.priority", urgency.Android)
		setDefault(msg, "webpush.headers.Urgency", urgency.WebPush)

		// A message without a notification is a background push, for which Apple rejects high priority.
		if msg["notification"] != nil || delivery.Priority == notifyq.PriorityLow {
			setDefault(msg, "apns.headers.apns-priority", urgency.APNs)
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
