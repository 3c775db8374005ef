package webpush

import (
	"crypto/ecdh"
	"encoding/base64"
	"encoding/json"
	"strings"

	"github.com/notifyq/notifyq/internal/wire/httpclient"
	"github.com/notifyq/notifyq/providers/internal/payload"
)

// subscription is a browser's PushSubscription in JSON.
type subscription struct {
	endpoint string // empty if it is the recipient
	key      *ecdh.PublicKey
	auth     []byte
}

func parseSubscription(raw json.RawMessage) (subscription, error) {
	var found struct {
		Endpoint string
		Keys     struct{ P256dh, Auth string }
	}

	if len(raw) == 0 || string(raw) == "null" {
		return subscription{}, payload.Invalid("subscription", "is required")
	}
	if json.Unmarshal(raw, &found) != nil {
		return subscription{}, payload.Invalid("subscription", "must be a browser's PushSubscription in JSON")
	}

	s := subscription{endpoint: found.Endpoint}
	if s.endpoint != "" {
		if _, rule := httpclient.Anywhere.SecureTarget(s.endpoint); rule != "" {
			return subscription{}, payload.Invalid("subscription.endpoint", rule)
		}
	}

	point, err := decode(found.Keys.P256dh)
	if err == nil {
		s.key, err = ecdh.P256().NewPublicKey(point)
	}
	if err != nil {
		return subscription{}, payload.Invalid("subscription", "must have a public key as keys.p256dh")
	}

	s.auth, err = decode(found.Keys.Auth)
	if err != nil || len(s.auth) != 16 {
		return subscription{}, payload.Invalid("subscription", "must have a 16-byte secret as keys.auth")
	}
	return s, nil
}

// decode accepts both base64 alphabets, because libraries use either for these keys.
func decode(text string) ([]byte, error) {
	return base64.RawURLEncoding.DecodeString(strings.NewReplacer("+", "-", "/", "_", "=", "").Replace(text))
}
