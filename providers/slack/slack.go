// Package slack delivers notifications to channels and people in Slack, with an app's token or through an incoming webhook.
//
//	chat, err := slack.New(slack.Config{Token: os.Getenv("SLACK_BOT_TOKEN")})
//
// The payload is a JSON object with the member "text", of at most 40,000 characters; "body" is another name for it. Members of the object
// "slack" go into the message as they are: {"slack":{"blocks":[…]}}. Other members are left aside. The recipient is the id of a channel or of a
// person. A webhook posts to its own channel, whoever the recipient is.
//
// # Not once
//
// Slack has no idempotency keys. After a request without an answer, and after a 5xx, nobody knows whether the message is there. That is
// ambiguous: it is sent again, maybe for the second time, or given up, as the notification's OnAmbiguous says.
//
// # Receipts
//
// A message that was sent with a token has the delivery key in its metadata, as "notifyq", which comes back with Slack's events and in the
// channel's history. The receipt's ProviderID is the message's ts. A webhook has neither.
//
// # Not tried
//
// The package was tested against answers as Slack documents them, and never against the real service: neither its limits nor its metadata.
package slack

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"strings"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/providers/internal/payload"
	"github.com/notifyq/notifyq/providers/internal/sms"
	"github.com/notifyq/notifyq/providers/internal/vendorapi"
)

const (
	// DefaultURL is where Slack's API is.
	DefaultURL = "https://slack.com/api"
	// maxCharacters is where Slack cuts a text off.
	maxCharacters = 40_000
)

// Config is what New needs: either Token or WebhookURL.
type Config struct {
	// Token is that of an app's bot, xoxb-…, with the scope chat:write.
	Token string `json:"-"`
	// WebhookURL is that of an incoming webhook. All of it is secret.
	WebhookURL string `json:"-"`
	// URL replaces DefaultURL, in tests for one. Webhooks don't need it.
	URL string `json:"-"`
}

// Format prints no secret, whatever the verb.
func (Config) Format(f fmt.State, _ rune) { _, _ = io.WriteString(f, "slack") }

// Provider sends messages. It is safe for concurrent use.
type Provider struct{ api *vendorapi.API }

var _ notifyq.Provider = (*Provider)(nil)

// New checks the configuration and connects to nothing. The error for a bad field is a *notifyq.InvalidError, which
// names it and never shows its value.
func New(cfg Config) (*Provider, error) {
	api := vendorapi.New("slack", answers, read)
	if cfg.WebhookURL != "" {
		if _, err := api.Endpoint(cfg.WebhookURL, ""); err != nil {
			return nil, api.Invalid("WebhookURL", "must be the https:// URL of a Slack incoming webhook")
		}
		if cfg.Token != "" {
			return nil, api.Invalid("Token", "must be empty when WebhookURL is set")
		}
	} else if err := api.Secret("Token", cfg.Token); err != nil {
		return nil, err
	}
	var err error
	if cfg.URL, err = api.Endpoint(cfg.URL, DefaultURL); err != nil {
		return nil, err
	}
	api.Build = cfg.request
	return &Provider{api}, nil
}

// Check tells whether a payload can be delivered: nil, or an error that has a *notifyq.InvalidError inside. It names the member and
// the rule that it breaks, and never shows its value. Nothing is sent.
func Check(payload json.RawMessage) error {
	_, err := message(payload)
	return err
}

// Deliver sends one message. docs/providers/slack.md has the outcomes.
func (p *Provider) Deliver(ctx context.Context, d notifyq.Delivery) (notifyq.Receipt, error) {
	return p.api.Deliver(ctx, d)
}

// CloseIdleConnections closes the connections that no request is using. They close by themselves after 90 s.
func (p *Provider) CloseIdleConnections() { p.api.Transport.CloseIdleConnections() }

func message(raw json.RawMessage) (map[string]any, error) {
	text, err := sms.Parse(raw, maxCharacters)
	if err != nil {
		return nil, err
	}
	m := map[string]any{"text": text}
	return m, payload.MergeFrom(m, "slack", raw)
}

func (c Config) request(ctx context.Context, d notifyq.Delivery) (*http.Request, error) {
	m, err := message(d.Payload)
	if err != nil {
		return nil, err
	}
	if c.WebhookURL != "" {
		return vendorapi.PostJSON(ctx, c.WebhookURL, m)
	}
	m["channel"] = d.Recipient
	if m["metadata"] == nil { // else it is the notification's own, which has a form that the workspace knows
		m["metadata"] = map[string]any{"event_type": "notifyq", "event_payload": map[string]any{"notifyq": d.Key.String()}}
	}
	req, err := vendorapi.PostJSON(ctx, c.URL+"/chat.postMessage", m)
	if err != nil {
		return nil, err
	}
	req.Header.Set("Content-Type", "application/json; charset=utf-8") // without it Slack warns
	req.Header.Set("Authorization", "Bearer "+c.Token)
	return req, nil
}

// read takes the answers of both: those of the API are JSON, and those of a webhook a word. An answer ends with the whole message, in the
// middle of which a long one is cut off, so what comes before that counts.
func read(_ http.Header, body []byte) (id, code string) {
	var ok, refused bool
	members := map[string]any{"ok": &ok, "error": &code, "ts": &id}
	err := payload.EachMember(body, func(name string, value json.RawMessage) error {
		if into := members[name]; into != nil {
			_ = json.Unmarshal(value, into)
		}
		refused = refused || name == "ok" && !ok
		return nil
	})
	switch {
	case ok:
		return id, accepted
	case refused && code != "":
		return "", code
	case err != nil && len(body) > 0 && len(body) < 64 && !strings.ContainsAny(string(body), "<{ "):
		return "", strings.TrimSpace(string(body))
	default:
		return "", unreadable
	}
}
