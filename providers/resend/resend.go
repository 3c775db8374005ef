// Package resend delivers notifications as email through the API of Resend.
//
//	email, err := resend.New(resend.Config{Key: os.Getenv("RESEND_API_KEY"), From: "Shop <no-reply@shop.example>"})
//
// The payload is that of all providers of email; see docs/providers.md.
//
// # Once
//
// The delivery key goes out as the Idempotency-Key, which Resend remembers for 24 hours: until then a repetition is no second mail.
// After a day nothing protects any more, so a 5xx, which is tried again before, is ambiguous then, and the notification's
// OnAmbiguous decides. Changing From in between makes another request of it, which Resend refuses under the same key.
//
// # Receipts
//
// Each mail has a tag "notifyq" with the delivery key, which comes back with every webhook event of it. The receipt's ProviderID is
// Resend's id of the mail.
//
// # Not tried
//
// The package was tested against answers as Resend documents them, and never against the real service: neither its limits,
// its templates, inline attachments, nor how it compares two requests under one key.
package resend

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"strings"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/providers/internal/email"
	"github.com/notifyq/notifyq/providers/internal/vendorapi"
)

// DefaultURL is where Resend's API is.
const DefaultURL = "https://api.resend.com"

// Config is what New needs. Key and From are required.
type Config struct {
	// Key is an API key that may send.
	Key string `json:"-"`
	// From is the sender, of a domain that Resend has verified: "Shop <no-reply@shop.example>".
	From string
	// URL replaces DefaultURL, in tests for one.
	URL string `json:"-"`
}

// Format prints no secret, whatever the verb.
func (Config) Format(f fmt.State, _ rune) { _, _ = io.WriteString(f, "resend") }

// Provider sends email. It is safe for concurrent use.
type Provider struct{ api *vendorapi.API }

var _ notifyq.Provider = (*Provider)(nil)

// New checks the configuration and connects to nothing. The error for a bad field is a *notifyq.InvalidError, which
// names it and never shows its value.
func New(cfg Config) (*Provider, error) {
	api := vendorapi.New("resend", answers, read)
	if err := api.Secret("Key", cfg.Key); err != nil {
		return nil, err
	}
	from, err := email.ParseSender(cfg.From)
	if err != nil {
		return nil, api.Invalid("From", err.Error())
	}
	if cfg.URL, err = api.Endpoint(cfg.URL, DefaultURL); err != nil {
		return nil, err
	}
	cfg.From = from.String()
	api.Build = cfg.request
	return &Provider{api}, nil
}

// Check tells whether a payload can be delivered: nil, or an error that has a *notifyq.InvalidError inside. It names the member and
// the rule that it breaks, and never shows its value. Nothing is sent.
func Check(payload json.RawMessage) error {
	_, err := email.Parse(payload)
	return err
}

// Deliver sends one email to one recipient. docs/providers/resend.md has the outcomes.
func (p *Provider) Deliver(ctx context.Context, d notifyq.Delivery) (notifyq.Receipt, error) {
	return p.api.Deliver(ctx, d)
}

// CloseIdleConnections closes the connections that no request is using. They close by themselves after 90 s.
func (p *Provider) CloseIdleConnections() { p.api.Transport.CloseIdleConnections() }

type message struct {
	From        string            `json:"from"`
	To          []string          `json:"to"`
	Subject     string            `json:"subject,omitempty"`
	Text        string            `json:"text,omitempty"`
	HTML        string            `json:"html,omitempty"`
	ReplyTo     string            `json:"reply_to,omitempty"`
	Headers     map[string]string `json:"headers,omitempty"`
	Attachments []attachment      `json:"attachments,omitempty"`
	Template    *template         `json:"template,omitempty"`
	Tags        []tag             `json:"tags"`
}

type attachment struct {
	Filename    string `json:"filename"`
	Content     []byte `json:"content"` // in base64
	ContentType string `json:"content_type"`
	ContentID   string `json:"content_id,omitempty"`
}

type template struct {
	ID        string          `json:"id"`
	Variables json.RawMessage `json:"variables"`
}

type tag struct {
	Name  string `json:"name"`
	Value string `json:"value"`
}

func (c Config) request(ctx context.Context, d notifyq.Delivery) (*http.Request, error) {
	to, content, err := email.Of(d)
	if err != nil {
		return nil, err
	}
	m := message{
		From: c.From, To: []string{to}, Subject: content.Subject, Text: content.Text, HTML: content.HTML,
		ReplyTo: content.ReplyTo.Wire, Headers: content.Headers, Tags: []tag{{"notifyq", d.Key.String()}},
	}
	for _, a := range content.Attachments {
		m.Attachments = append(m.Attachments, attachment{a.Name, a.Content, a.Type, a.ContentID})
	}
	if t := content.Template; t != nil { // beside which Resend takes neither text nor HTML
		m.Template, m.Text, m.HTML = &template{t.ID, t.Variables}, "", ""
	}
	req, err := vendorapi.PostJSON(ctx, c.URL+"/emails", m)
	if err != nil {
		return nil, err
	}
	req.Header.Set("Authorization", "Bearer "+c.Key)
	vendorapi.SetKey(req, d.Key.String())
	return req, nil
}

// read knows a key that Resend refuses as any other faulty field.
func read(_ http.Header, body []byte) (id, code string) {
	var found struct{ ID, Name, Message string }
	_ = json.Unmarshal(body, &found)
	if strings.HasPrefix(found.Message, "API key is invalid") {
		found.Name = "invalid_api_key"
	}
	return found.ID, found.Name
}
