// Package push parses the payload shared by all push providers.
package push

import (
	"cmp"
	"encoding/json"
	"strconv"
	"time"

	"github.com/notifyq/notifyq/message"
	"github.com/notifyq/notifyq/providers/internal/payload"
)

// Key is the name under which a device gets the delivery key.
const Key = "notifyq"

// Payload is a validated push notification.
type Payload struct{ message.Push }

// Parse parses a payload for vendor: "fcm", "apns" or "webpush". Its errors wrap a *notifyq.InvalidError.
func Parse(raw json.RawMessage, vendor string) (Payload, error) {
	p, err := message.ParsePush(raw)
	if err != nil {
		return Payload{}, payload.Wrap(err)
	}

	var own json.RawMessage
	switch vendor {
	case "fcm":
		own = p.FCM
	case "apns":
		own = p.APNs
	case "webpush":
		own = p.WebPush
	}

	hasText := p.Title != "" || p.Body != ""
	if !hasText && len(p.Data) == 0 && own == nil {
		return Payload{}, payload.Invalid("body", "is required")
	}
	return Payload{p}, nil
}

// DataWith returns the app data plus the delivery key.
func (p Payload) DataWith(key string) map[string]any {
	data := map[string]any{Key: key}
	for name, value := range p.Data {
		data[name] = value
	}
	return data
}

// Shown returns the title and body, omitting empty ones.
func (p Payload) Shown() map[string]any {
	shown := map[string]any{}
	if p.Title != "" {
		shown["title"] = p.Title
	}
	if p.Body != "" {
		shown["body"] = p.Body
	}
	return shown
}

// Collapse returns the CollapseID, or else the delivery key, so that only a duplicate replaces the notification.
func (p Payload) Collapse(key string) string { return cmp.Or(p.CollapseID, key) }

// Expiration returns the expiry time in APNs format: 0 means deliver now or drop.
func Expiration(ttl time.Duration, now time.Time) string {
	if ttl == 0 {
		return "0"
	}
	return strconv.FormatInt(now.Add(ttl).Unix(), 10)
}
