// Package apns delivers notifications to iPhones and other devices of Apple's through the Apple Push Notification service.
//
//	push, err := apns.New(apns.Config{Key: pem, KeyID: "ABC123DEFG", TeamID: "DEF123GHIJ", Topic: "example.shop.app"})
//
// The payload is that of all push providers; see docs/providers.md. Members of its object "apns" go into Apple's payload as they are:
// {"apns":{"aps":{"sound":"default"}}}. The recipient is a device token, in hexadecimal.
//
// # Not once
//
// The delivery key is the apns-id, but Apple does not promise to drop a second message with the same one. After a request without an answer,
// and after a 500, nobody knows whether the message goes out. That is ambiguous, and the notification's OnAmbiguous decides. The key is the
// collapse id, too, so that a second copy takes the place of the first on the screen.
//
// # Receipts
//
// Apple reports nothing later. The app finds the delivery key in the payload, as "notifyq". The receipt's ProviderID is the apns-id.
//
// # Not tried
//
// The package was tested against answers as Apple documents them, and never against the real service: neither its tokens, its limits nor how
// it takes the connections of many deliveries that begin at once. Only tokens are supported, no certificates, and no Live Activities and broadcasts.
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
	"github.com/notifyq/notifyq/providers/internal/es256"
	"github.com/notifyq/notifyq/providers/internal/payload"
	"github.com/notifyq/notifyq/providers/internal/push"
	"github.com/notifyq/notifyq/providers/internal/vendorapi"
)

// Where Apple's servers are. An app that Xcode has put on a device has a token for the second.
const (
	DefaultURL = "https://api.push.apple.com"
	SandboxURL = "https://api.sandbox.push.apple.com"
)

// Types of messages, for Config.Type.
const (
	Alert      = "alert"
	Background = "background"
	VoIP       = "voip"
)

// Apple's limits for a payload.
const (
	maxBytes     = 4096
	maxVoIPBytes = 5120
)

// Config is what New needs. Key, KeyID, TeamID and Topic are required.
type Config struct {
	// Key is the private key that Apple gives as a file, AuthKey_….p8: its contents, not its name.
	Key string `json:"-"`
	// KeyID is the key's, of 10 characters.
	KeyID string
	// TeamID is that of the developer's account, of 10 characters.
	TeamID string
	// Topic is the app's bundle id: example.shop.app. VoIP wants .voip after it.
	Topic string
	// Type is Alert, Background or VoIP. Empty is Background for a payload that shows nothing, and Alert for others.
	Type string
	// URL replaces DefaultURL: SandboxURL, or a server in tests.
	URL string `json:"-"`
}

// Format prints no secret, whatever the verb.
func (Config) Format(f fmt.State, _ rune) { _, _ = io.WriteString(f, "apns") }

// Provider sends push messages. It is safe for concurrent use.
type Provider struct{ api *vendorapi.API }

var _ notifyq.Provider = (*Provider)(nil)

var (
	idForm    = regexp.MustCompile(`^[A-Z0-9]{10}$`)
	topicForm = regexp.MustCompile(`^[A-Za-z0-9.-]{1,255}$`)
	// deviceForm leaves the length open, as Apple does.
	deviceForm = regexp.MustCompile(`^[0-9a-fA-F]{16,200}$`)
)

// New checks the configuration and connects to nothing. The error for a bad field is a *notifyq.InvalidError, which
// names it and never shows its value.
func New(cfg Config) (*Provider, error) {
	api := vendorapi.New("apns", answers, read)
	key, err := es256.ParseKey(cfg.Key)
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
	if cfg.URL, err = api.Endpoint(cfg.URL, DefaultURL); err != nil {
		return nil, err
	}
	cfg.Key = ""
	tokens := &tokens{key: key, keyID: cfg.KeyID, teamID: cfg.TeamID}
	api.Build = func(ctx context.Context, d notifyq.Delivery) (*http.Request, error) {
		return cfg.request(ctx, d, tokens)
	}
	return &Provider{api}, nil
}

// Check tells whether a payload can be delivered: nil, or an error that has a *notifyq.InvalidError inside. It names the member and
// the rule that it breaks, and never shows its value. Nothing is sent. VoIP may have a kilobyte more than Check allows.
func Check(payload json.RawMessage) error {
	_, err := Config{}.message(notifyq.Delivery{Payload: payload})
	return err
}

// Deliver sends one message to one device. docs/providers/apns.md has the outcomes.
func (p *Provider) Deliver(ctx context.Context, d notifyq.Delivery) (notifyq.Receipt, error) {
	return p.api.Deliver(ctx, d)
}

// CloseIdleConnections closes the connections that no request is using. They close by themselves after 90 s.
func (p *Provider) CloseIdleConnections() { p.api.Transport.CloseIdleConnections() }

type message struct {
	push.Payload
	body json.RawMessage
	kind string
}

func (c Config) message(d notifyq.Delivery) (message, error) {
	p, err := push.Parse(d.Payload, "apns")
	if err != nil {
		return message{}, err
	}
	m, body := message{Payload: p, kind: c.Type}, p.DataWith(d.Key.String())
	if _, taken := body["aps"]; taken {
		return message{}, payload.Invalid("data", "must not have the member aps")
	}
	body["aps"] = map[string]any{}
	if shown := p.Shown(); len(shown) > 0 {
		body["aps"] = map[string]any{"alert": shown}
	}
	if err := payload.Merge(body, "apns", p.Others["apns"]); err != nil {
		return message{}, err
	}
	aps, ok := body["aps"].(map[string]any)
	if !ok {
		return message{}, payload.Invalid("apns", "must set aps to an object or omit it")
	}
	body[push.Key] = d.Key.String()
	if m.kind == "" {
		m.kind = Alert
		if aps["alert"] == nil && aps["sound"] == nil && aps["badge"] == nil {
			m.kind = Background
		}
	}
	most := maxBytes
	if m.kind == Background {
		aps["content-available"] = 1
	}
	if m.kind == VoIP {
		most = maxVoIPBytes
	}
	if m.body, err = vendorapi.JSON(body); err != nil {
		return message{}, errors.New("the payload is not JSON") // the encoder's error may quote it
	}
	if len(m.body) > most {
		return message{}, payload.Invalid("", fmt.Sprintf("must be at most %d bytes for Apple", most))
	}
	return m, nil
}

func (c Config) request(ctx context.Context, d notifyq.Delivery, t *tokens) (*http.Request, error) {
	if !deviceForm.MatchString(d.Recipient) {
		return nil, errors.New("recipient must be a device token in hexadecimal")
	}
	m, err := c.message(d)
	if err != nil {
		return nil, err
	}
	now := time.Now()
	token, err := t.get(now)
	if err != nil {
		return nil, err
	}
	req, err := vendorapi.PostJSON(ctx, c.URL+"/3/device/"+d.Recipient, m.body)
	if err != nil {
		return nil, err
	}
	for name, value := range map[string]string{
		"authorization": "bearer " + token, "apns-topic": c.Topic, "apns-push-type": m.kind, "apns-id": d.Key.String(),
		"apns-collapse-id": m.Collapse(d.Key.String()),
	} {
		req.Header.Set(name, value)
	}
	if m.kind == Background {
		req.Header.Set("apns-priority", "5") // Apple takes no other
	}
	if m.TTL != nil {
		req.Header.Set("apns-expiration", push.Expiration(*m.TTL, now))
	}
	return req, nil
}

func read(header http.Header, body []byte) (id, code string) {
	var found struct{ Reason string }
	_ = json.Unmarshal(body, &found)
	return header.Get("apns-id"), found.Reason
}

// Apple wants a token that is between 20 and 60 minutes old to be replaced, and the same one from all who use a key.
const (
	renewEvery = 30 * time.Minute
	// atLeast keeps a clock that is ahead from making tokens of the future.
	atLeast = 5 * time.Minute
)

// tokens gives all workers the same token at the same time, without a word between them: its time is a round one, and its signature
// has nothing random.
type tokens struct {
	key           *ecdsa.PrivateKey
	keyID, teamID string

	mu    sync.Mutex
	since time.Time
	last  string
}

func (t *tokens) get(now time.Time) (string, error) {
	since := now.Add(-atLeast).Truncate(renewEvery)
	t.mu.Lock()
	defer t.mu.Unlock()
	if since.Equal(t.since) {
		return t.last, nil
	}
	token, err := es256.Token(t.key, map[string]any{"alg": "ES256", "kid": t.keyID}, map[string]any{"iss": t.teamID, "iat": since.Unix()})
	if err != nil {
		return "", notifyq.Misconfigured(err)
	}
	t.since, t.last = since, token
	return token, nil
}
