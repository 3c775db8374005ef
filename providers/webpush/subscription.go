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
	if len(raw) == 0 || string(raw) == "null" {
		return subscription{}, payload.Invalid("subscription", "is required")
	}

	var found struct {
		Endpoint string
		Keys     struct{ P256dh, Auth string }
	}
	if err := json.Unmarshal(raw, &found); err != nil {
		return subscription{}, payload.Invalid("subscription", "must be a browser's PushSubscription in JSON")
	}

	if found.Endpoint != "" {
		if _, rule := httpclient.Anywhere.SecureTarget(found.Endpoint); rule != "" {
			return subscription{}, payload.Invalid("subscription.endpoint", rule)
		}
	}

	key, err := parsePublicKey(found.Keys.P256dh)
	if err != nil {
		return subscription{}, payload.Invalid("subscription", "must have a public key as keys.p256dh")
	}

	auth, ok := parseAuth(found.Keys.Auth)
	if !ok {
		return subscription{}, payload.Invalid("subscription", "must have a 16-byte secret as keys.auth")
	}

	return subscription{endpoint: found.Endpoint, key: key, auth: auth}, nil
}

func parsePublicKey(text string) (*ecdh.PublicKey, error) {
	point, err := decodeBase64(text)
	if err != nil {
		return nil, err
	}
	return ecdh.P256().NewPublicKey(point)
}

func parseAuth(text string) ([]byte, bool) {
	auth, err := decodeBase64(text)
	if err != nil {
		return nil, false
	}
	return auth, len(auth) == authBytes
}

// decodeBase64 accepts both base64 alphabets, because libraries use either for these keys.
func decodeBase64(text string) ([]byte, error) {
	urlSafe := strings.NewReplacer("+", "-", "/", "_", "=", "").Replace(text)
	return base64.RawURLEncoding.DecodeString(urlSafe)
}
