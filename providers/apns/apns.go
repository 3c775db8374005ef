// Package apns sends push notifications to Apple devices through the Apple Push Notification service (APNs).
//
//	push, err := apns.New(apns.Config{Key: pem, KeyID: "ABC123DEFG", TeamID: "DEF123GHIJ", Topic: "example.shop.app"})
//
// It accepts the push payload described in [docs/providers/payloads.md]. Fields of the "apns" object are merged into
// the APNs payload, as in {"apns":{"aps":{"sound":"default"}}}. The recipient is a hexadecimal device token.
//
// # Duplicates
//
// The delivery key is sent as the apns-id, but Apple does not guarantee deduplication. If a request gets no response
// or a 500, the outcome is ambiguous: the job's OnAmbiguous policy either retries it, risking a duplicate, or
// dead-letters it. The key is also the default collapse ID, so a duplicate replaces the original on screen.
//
// # Receipts
//
// APNs sends no delivery reports. The app receives the delivery key in the payload field "notifyq". The receipt's
// ProviderID is the apns-id.
//
// # Limitations
//
// The package is tested against documented responses, not against the live service. Authentication, rate limits and
// bursts of new connections are unverified. Certificate authentication, Live Activities and broadcasts are not
// supported.
//
// [docs/providers/payloads.md]: https://github.com/notifyq/notifyq/blob/main/docs/providers/payloads.md
package apns

import (
	"context"
	"crypto/ecdsa"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"regexp"
	"sync"
	"time"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/base/lazyregexp"
	"github.com/notifyq/notifyq/internal/base/secret"
	"github.com/notifyq/notifyq/internal/core"
	"github.com/notifyq/notifyq/internal/policy/members"
	"github.com/notifyq/notifyq/internal/wire/size"
	"github.com/notifyq/notifyq/providers/internal/es256"
	"github.com/notifyq/notifyq/providers/internal/payload"
	"github.com/notifyq/notifyq/providers/internal/push"
	"github.com/notifyq/notifyq/providers/internal/vendorapi"
)

// Base URLs of APNs. Device tokens of development builds work only with SandboxURL.
const (
	DefaultURL = "https://api.push.apple.com"
	SandboxURL = "https://api.sandbox.push.apple.com"
)

// Push types for Config.Type.
const (
	Alert      = "alert"
	Background = "background"
	VoIP       = "voip"
)

// Config configures a Provider. Key, KeyID, TeamID and Topic are required.
type Config struct {
	// Key is the contents of the signing key file, AuthKey_….p8.
	Key string `json:"-"`

	// KeyID is the 10-character key ID.
	KeyID string

	// TeamID is the 10-character Apple Developer team ID.
	TeamID string

	// Topic is the app's bundle ID, such as example.shop.app. For VoIP, append ".voip".
	Topic string

	// Type is Alert, Background or VoIP. The default is Background for silent payloads and Alert otherwise.
	Type string

	// URL overrides DefaultURL, for example with SandboxURL.
	URL string `json:"-"`

	// Transport replaces the default HTTP transport, for example to use a proxy. It must not retry requests.
	Transport http.RoundTripper `json:"-"`
}

// Format implements fmt.Formatter. It prints only the provider's name, so that secrets stay out of logs.
func (Config) Format(f fmt.State, _ rune) { _, _ = io.WriteString(f, "apns") }

// Provider sends push messages. It is safe for concurrent use.
type Provider struct{ api *vendorapi.API }

var _ notifyq.Provider = (*Provider)(nil)

var (
	idForm    = regexp.MustCompile(`^[A-Z0-9]{10}$`)
	topicForm = lazyregexp.New(`^[A-Za-z0-9.-]{1,255}$`)
	// deviceForm does not require one exact length, because Apple's tokens may vary in length.
	deviceForm = lazyregexp.New(`^[0-9a-fA-F]{16,200}$`)
)

// New validates cfg and returns a Provider without connecting. If a field is invalid, it returns a
// *notifyq.InvalidError that names the field but omits its value.
func New(cfg Config) (*Provider, error) {
	api := vendorapi.New("apns", responses, parseResponse)
	api.InvalidSince = invalidSince
	api.UseTransport(cfg.Transport)

	key, err := es256.ParseKey(secret.Clean(cfg.Key))
	if err != nil {
		return nil, api.Invalid("Key", err.Error())
	}

	switch {
	case !idForm.MatchString(cfg.KeyID):
		return nil, api.Invalid("KeyID", "must be 10 uppercase letters or digits")
	case !idForm.MatchString(cfg.TeamID):
		return nil, api.Invalid("TeamID", "must be 10 uppercase letters or digits")
	case !topicForm.MatchString(cfg.Topic):
		return nil, api.Invalid("Topic", "must be the app's bundle ID")
	case cfg.Type != "" && cfg.Type != Alert && cfg.Type != Background && cfg.Type != VoIP:
		return nil, api.Invalid("Type", "must be alert, background or voip, or empty")
	}

	cfg.URL, err = api.Endpoint(cfg.URL, DefaultURL)
	if err != nil {
		return nil, err
	}

	cfg.Key = ""
	tokens := &tokenCache{key: key, keyID: cfg.KeyID, teamID: cfg.TeamID}
	api.Build = func(ctx context.Context, d notifyq.Delivery) (*http.Request, error) {
		return cfg.buildRequest(ctx, d, tokens)
	}
	return &Provider{api: api}, nil
}

// Check validates a payload without sending it. The error wraps a *notifyq.InvalidError that names the field and the
// rule but omits the value. Check applies the 4,096-byte limit even though VoIP payloads may have 5,120 bytes.
func Check(payload json.RawMessage) error {
	_, err := Config{}.buildMessage(notifyq.Delivery{Payload: payload})
	return err
}

func init() { core.RegisterCheck(Check) }

// CheckPayload is [Check], for users.Open.
func (*Provider) CheckPayload(payload json.RawMessage) error { return Check(payload) }

// DefaultTimeout is one minute, because retrying a slow call can send a duplicate. See notifyq.ProviderConfig.
func (*Provider) DefaultTimeout() time.Duration { return time.Minute }

// Deliver sends one message to one device. See [docs/providers/apns.md] for how responses are classified.
//
// [docs/providers/apns.md]: https://github.com/notifyq/notifyq/blob/main/docs/providers/apns.md
func (p *Provider) Deliver(ctx context.Context, d notifyq.Delivery) (notifyq.Receipt, error) {
	return p.api.DeliverMessage(ctx, d, members.Push)
}

// CloseIdleConnections closes idle connections, which otherwise time out after 90 s.
func (p *Provider) CloseIdleConnections() { p.api.Transport.CloseIdleConnections() }

type message struct {
	push.Payload
	body     json.RawMessage
	pushType string
}

func (c Config) buildMessage(delivery notifyq.Delivery) (message, error) {
	parsed, err := push.Parse(delivery.Payload, "apns")
	if err != nil {
		return message{}, err
	}

	body := parsed.DataWith(delivery.Key.String())
	if _, taken := body["aps"]; taken {
		return message{}, payload.Invalid("data", "must not have the member aps")
	}

	body["aps"] = map[string]any{}
	if shown := parsed.Shown(); len(shown) > 0 {
		body["aps"] = map[string]any{"alert": shown}
	}

	// The payload's own members may replace anything but the delivery key.
	if err := payload.Merge(body, "apns", parsed.APNs); err != nil {
		return message{}, err
	}
	body[push.Key] = delivery.Key.String()

	aps, ok := body["aps"].(map[string]any)
	if !ok {
		return message{}, payload.Invalid("apns", "must set aps to an object or omit it")
	}

	kind := c.pushType(aps)
	if kind == Background {
		aps["content-available"] = 1
	}

	encoded, err := vendorapi.JSON(body)
	if err != nil {
		return message{}, errors.New("the payload is not JSON") // the encoder's error may quote it
	}

	maxBytes := size.APNsBytes
	if kind == VoIP {
		maxBytes = size.APNsVoIPBytes
	}
	if len(encoded) > maxBytes {
		return message{}, payload.Invalid("", fmt.Sprintf("must be at most %d bytes for Apple", maxBytes))
	}

	return message{Payload: parsed, body: encoded, pushType: kind}, nil
}

func (c Config) pushType(aps map[string]any) string {
	if c.Type != "" {
		return c.Type
	}

	silent := aps["alert"] == nil && aps["sound"] == nil && aps["badge"] == nil
	if silent {
		return Background
	}
	return Alert
}

func (c Config) buildRequest(ctx context.Context, delivery notifyq.Delivery, tokens *tokenCache) (*http.Request, error) {
	if !deviceForm.MatchString(delivery.Recipient) {
		return nil, errors.New("recipient must be a device token in hexadecimal")
	}

	msg, err := c.buildMessage(delivery)
	if err != nil {
		return nil, err
	}

	now := time.Now()
	token, err := tokens.get(now)
	if err != nil {
		return nil, err
	}

	req, err := vendorapi.PostJSON(ctx, c.URL+"/3/device/"+delivery.Recipient, msg.body)
	if err != nil {
		return nil, err
	}

	req.Header.Set("authorization", "bearer "+token)
	req.Header.Set("apns-topic", c.Topic)
	req.Header.Set("apns-push-type", msg.pushType)
	req.Header.Set("apns-id", delivery.Key.String())
	req.Header.Set("apns-collapse-id", msg.Collapse(delivery.Key.String()))

	priority := push.UrgencyOf(delivery.Priority).APNs
	switch {
	case msg.pushType == Background:
		req.Header.Set("apns-priority", "5") // required for background pushes
	case msg.pushType == Alert && priority != "":
		req.Header.Set("apns-priority", priority)
	}

	if ttl, ok := msg.Lifetime(delivery); ok {
		req.Header.Set("apns-expiration", push.Expiration(ttl, now))
	}
	return req, nil
}

func parseResponse(header http.Header, body []byte) (id, code string) {
	var found struct{ Reason string }
	_ = json.Unmarshal(body, &found) // a malformed body leaves the fields empty
	return header.Get("apns-id"), found.Reason
}

// invalidSince reads the timestamp of a 410 response. A token that the device registered after it is valid again.
func invalidSince(body []byte) time.Time {
	var found struct{ Timestamp int64 }
	if err := json.Unmarshal(body, &found); err != nil {
		return time.Time{}
	}
	if found.Timestamp <= 0 {
		return time.Time{}
	}
	return time.UnixMilli(found.Timestamp).UTC()
}

// Apple requires a new token every 20 to 60 minutes, shared by all users of a key.
const (
	renewEvery = 30 * time.Minute
	// backdateBy tolerates a fast clock.
	backdateBy = 5 * time.Minute
)

// tokenCache gives all workers the same token without coordination: the issue time is rounded and the signature is
// deterministic.
type tokenCache struct {
	key    *ecdsa.PrivateKey
	keyID  string
	teamID string

	mu       sync.Mutex
	issuedAt time.Time
	token    string
}

func (t *tokenCache) get(now time.Time) (string, error) {
	issuedAt := now.Add(-backdateBy).Truncate(renewEvery)

	t.mu.Lock()
	defer t.mu.Unlock()

	if issuedAt.Equal(t.issuedAt) {
		return t.token, nil
	}

	header := map[string]any{"alg": "ES256", "kid": t.keyID}
	claims := map[string]any{"iss": t.teamID, "iat": issuedAt.Unix()}
	token, err := es256.Token(t.key, header, claims)
	if err != nil {
		return "", notifyq.Misconfigured(err)
	}

	t.issuedAt = issuedAt
	t.token = token
	return token, nil
}
