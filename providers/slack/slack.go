// Package slack sends messages to Slack channels and users, with a bot token or through an incoming webhook.
//
//	chat, err := slack.New(slack.Config{Token: os.Getenv("SLACK_BOT_TOKEN")})
//
// The payload is a JSON object whose "text" field (alias "body") has at most 40,000 characters. Fields of the "slack"
// object are merged into the message, as in {"slack":{"blocks":[…]}}. Other fields are ignored. The recipient is a
// channel ID or a user ID. An incoming webhook posts to its own channel, so it refuses a direct message and ignores any other
// recipient.
//
// # Duplicates
//
// Slack has no idempotency keys. If a request gets no response or a 5xx, the outcome is ambiguous: the job's
// OnAmbiguous policy either retries it, risking a duplicate, or dead-letters it.
//
// # Receipts
//
// With a token, the delivery key is sent in the message metadata as "notifyq", which appears in Slack events and the
// channel history. The receipt's ProviderID is the message's ts. Incoming webhooks support neither.
//
// # Limitations
//
// The package is tested against documented responses, not against the live service. Limits and message metadata are
// unverified.
package slack

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"strings"
	"time"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/base/lazyregexp"
	"github.com/notifyq/notifyq/internal/base/secret"
	"github.com/notifyq/notifyq/internal/core"
	"github.com/notifyq/notifyq/internal/policy/members"
	"github.com/notifyq/notifyq/internal/wire/chathook"
	"github.com/notifyq/notifyq/internal/wire/size"
	"github.com/notifyq/notifyq/internal/wire/strictjson"
	"github.com/notifyq/notifyq/providers/internal/payload"
	"github.com/notifyq/notifyq/providers/internal/sms"
	"github.com/notifyq/notifyq/providers/internal/vendorapi"
)

// DefaultURL is the base URL of the Slack API.
const DefaultURL = "https://slack.com/api"

// Config configures a Provider. Set either Token or WebhookURL.
type Config struct {
	// Token is a bot token (xoxb-…) with the chat:write scope.
	Token string `json:"-"`

	// WebhookURL is the URL of an incoming webhook. The whole URL is treated as secret.
	WebhookURL string `json:"-"`

	// URL overrides DefaultURL, for example in tests. It is not used with WebhookURL.
	URL string `json:"-"`

	// Transport replaces the default HTTP transport, for example to use a proxy. It must not retry requests.
	Transport http.RoundTripper `json:"-"`
}

// Format implements fmt.Formatter. It prints only the provider's name, so that secrets stay out of logs.
func (Config) Format(f fmt.State, _ rune) { _, _ = io.WriteString(f, "slack") }

// Provider sends messages. It is safe for concurrent use.
type Provider struct {
	api         *vendorapi.API
	usesWebhook bool
}

var _ notifyq.Provider = (*Provider)(nil)

// New validates cfg and returns a Provider without connecting. If a field is invalid, it returns a
// *notifyq.InvalidError that names the field but omits its value.
func New(cfg Config) (*Provider, error) {
	api := vendorapi.New("slack", responses, parseResponse)
	api.UseTransport(cfg.Transport)
	api.Message = errorDetail

	cfg.Token = secret.Clean(cfg.Token)
	cfg.WebhookURL = secret.Clean(cfg.WebhookURL)

	if cfg.WebhookURL != "" {
		if _, err := api.Endpoint(cfg.WebhookURL, ""); err != nil {
			return nil, api.Invalid("WebhookURL", "must be the https:// URL of a Slack incoming webhook")
		}
		if cfg.Token != "" {
			return nil, api.Invalid("Token", "must be empty when WebhookURL is set")
		}
		api.Responses = webhookResponses()
	} else {
		if err := api.Secret("Token", &cfg.Token); err != nil {
			return nil, err
		}
	}

	var err error
	cfg.URL, err = api.Endpoint(cfg.URL, DefaultURL)
	if err != nil {
		return nil, err
	}

	api.Build = cfg.buildRequest
	return &Provider{api: api, usesWebhook: cfg.WebhookURL != ""}, nil
}

// Check validates a payload without sending it. The error wraps a *notifyq.InvalidError that names the field and the
// rule but omits the value.
func Check(payload json.RawMessage) error {
	_, err := buildMessage(payload)
	return err
}

func init() { core.RegisterCheck(Check) }

// CheckPayload is [Check], for users.Open.
func (*Provider) CheckPayload(payload json.RawMessage) error { return Check(payload) }

// DefaultTimeout is one minute, because retrying a slow call can send a duplicate. See notifyq.ProviderConfig.
func (*Provider) DefaultTimeout() time.Duration { return time.Minute }

// Deliver sends one message. See [docs/providers/slack.md] for how responses are classified.
//
// [docs/providers/slack.md]: https://github.com/notifyq/notifyq/blob/main/docs/providers/slack.md
func (p *Provider) Deliver(ctx context.Context, d notifyq.Delivery) (notifyq.Receipt, error) {
	if err := p.CheckRecipient(d.Recipient); err != nil {
		return notifyq.Receipt{}, notifyq.Permanent(fmt.Errorf("slack: %w", err))
	}
	return p.api.DeliverMessage(ctx, d, members.Text)
}

// CheckRecipient refuses a direct message if the provider has a WebhookURL, because the whole channel would read it.
// users.Open calls it at scheduling.
func (p *Provider) CheckRecipient(recipient string) error {
	if p.usesWebhook && isDirect(recipient) {
		const rule = "must not be a Slack user or direct message, because WebhookURL posts only to its channel; use a Token, or name the channel"
		return &notifyq.InvalidError{Field: "Recipient", Rule: rule}
	}
	return nil
}

// directID matches the ID of a user (U or W) or of a direct message conversation (D).
var directID = lazyregexp.New(`^<?@?[DUW][A-Z0-9]{8,}>?$`)

// isDirect reports whether recipient is a mention or a directID. An ID needs a digit, so that a label such as DEPLOYMENTS passes.
func isDirect(recipient string) bool {
	if strings.Contains(recipient, "<@") {
		return true
	}
	return directID.MatchString(recipient) && strings.ContainsAny(recipient, "0123456789")
}

// CloseIdleConnections closes idle connections, which otherwise time out after 90 s.
func (p *Provider) CloseIdleConnections() { p.api.Transport.CloseIdleConnections() }

func buildMessage(raw json.RawMessage) (map[string]any, error) {
	text, err := sms.Parse(raw, size.SlackCharacters)
	if err != nil {
		return nil, err
	}

	m := map[string]any{"text": text}
	if err := payload.MergeFrom(m, "slack", raw); err != nil {
		return nil, err
	}
	return m, nil
}

func (c Config) buildRequest(ctx context.Context, d notifyq.Delivery) (*http.Request, error) {
	msg, err := buildMessage(d.Payload)
	if err != nil {
		return nil, err
	}

	if c.WebhookURL != "" {
		// The operator's channel must not get a message that is meant for a user's webhook.
		if chathook.URL(strictjson.Member(d.Payload, "subscription")) != "" {
			return nil, payload.Invalid("subscription", "names another webhook, which needs the provider chatwebhook")
		}
		return vendorapi.PostJSON(ctx, c.WebhookURL, msg)
	}

	msg["channel"] = d.Recipient
	if msg["metadata"] == nil { // the payload's metadata must keep the schema that the workspace expects
		msg["metadata"] = map[string]any{
			"event_type":    "notifyq",
			"event_payload": map[string]any{"notifyq": d.Key.String()},
		}
	}

	req, err := vendorapi.PostJSON(ctx, c.URL+"/chat.postMessage", msg)
	if err != nil {
		return nil, err
	}

	req.Header.Set("Content-Type", "application/json; charset=utf-8") // without it Slack warns
	req.Header.Set("Authorization", "Bearer "+c.Token)
	return req, nil
}

// parseResponse parses the API's JSON or a webhook's one-word response. The API echoes the message last, so a long response
// may be truncated; the fields before that point are still used. Rocket.Chat's webhooks have "success" in place of "ok".
func parseResponse(_ http.Header, body []byte) (id, code string) {
	var ok, refused bool
	err := payload.EachMember(body, func(name string, value json.RawMessage) error {
		switch name {
		case "ok", "success":
			_ = json.Unmarshal(value, &ok)
			refused = refused || !ok
		case "error":
			_ = json.Unmarshal(value, &code)
		case "ts":
			_ = json.Unmarshal(value, &id)
		}
		return nil
	})
	isJSON := err == nil
	confirmedByID := id != "" && code == "" && !refused

	switch {
	case ok, confirmedByID:
		return id, codeAccepted
	case refused && code != "":
		return "", code
	case !isJSON && isOneWord(body):
		return "", strings.TrimSpace(string(body))
	default:
		return "", codeUnreadable
	}
}

func isOneWord(body []byte) bool {
	const maxBytes = 63
	return len(body) > 0 && len(body) <= maxBytes && !strings.ContainsAny(string(body), "<{ ")
}

// errorDetail returns the missing scope or the validation messages of an error response.
func errorDetail(body []byte) string {
	var found struct {
		Needed   string
		Metadata struct{ Messages []string } `json:"response_metadata"`
	}
	_ = json.Unmarshal(body, &found) // a malformed body leaves the fields empty

	if found.Needed != "" {
		return "needs " + found.Needed
	}

	return strings.Join(found.Metadata.Messages, "; ")
}
