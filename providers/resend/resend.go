// Package resend sends email through the Resend API.
//
//	email, err := resend.New(resend.Config{Key: os.Getenv("RESEND_API_KEY"), From: "Shop <no-reply@shop.example>"})
//
// It accepts the email payload described in docs/providers/payloads.md.
//
// # Duplicates
//
// The delivery key is sent as the Idempotency-Key, and Resend deduplicates by it for 24 hours. A 5xx is therefore
// retried during the first 23 hours. After that it is ambiguous, and the job's OnAmbiguous policy applies. If From
// changes between attempts, Resend rejects the retry as a different request with the same key.
//
// # Receipts
//
// The delivery key is sent as the tag "notifyq", which Resend includes in webhooks. The receipt's ProviderID is
// Resend's email ID.
//
// # Limitations
//
// The package is tested against documented responses, not against the live service. Limits, templates, inline
// attachments and the comparison of requests with the same key are unverified.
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
	"github.com/notifyq/notifyq/providers/internal/emailapi"
	"github.com/notifyq/notifyq/providers/internal/vendorapi"
)

// DefaultURL is the base URL of the Resend API.
const DefaultURL = "https://api.resend.com"

// Config configures a Provider. Key and From are required.
type Config struct {
	// Key is an API key with permission to send email.
	Key string `json:"-"`
	// From is a sender on a verified domain, such as "Shop <no-reply@shop.example>".
	From string
	// URL overrides DefaultURL, for example in tests.
	URL string `json:"-"`
}

// Format implements fmt.Formatter. It prints only the provider's name, so that secrets stay out of logs.
func (Config) Format(f fmt.State, _ rune) { _, _ = io.WriteString(f, "resend") }

// Provider sends email. It is safe for concurrent use.
type Provider struct{ api *vendorapi.API }

var _ notifyq.Provider = (*Provider)(nil)

// New validates cfg and returns a Provider without connecting. If a field is invalid, it returns a
// *notifyq.InvalidError that names the field but omits its value.
func New(cfg Config) (*Provider, error) {
	api := vendorapi.New("resend", responses, read)
	account := emailapi.Account{KeyField: "Key", Key: cfg.Key, From: cfg.From, URL: cfg.URL, DefaultURL: DefaultURL}
	if err := emailapi.Configure(api, account, cfg.request); err != nil {
		return nil, err
	}
	return &Provider{api}, nil
}

// Check validates a payload without sending it. The error wraps a *notifyq.InvalidError that names the field and the
// rule but omits the value.
func Check(payload json.RawMessage) error {
	_, err := email.Parse(payload)
	return err
}

// Deliver sends one email to one recipient. See docs/providers/resend.md for how responses are classified.
func (p *Provider) Deliver(ctx context.Context, d notifyq.Delivery) (notifyq.Receipt, error) {
	return p.api.Deliver(ctx, d)
}

// CloseIdleConnections closes idle connections, which otherwise time out after 90 s.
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

func (c Config) request(ctx context.Context, baseURL string, msg emailapi.Message) (*http.Request, error) {
	m := message{
		From: msg.From.String(), To: []string{msg.To}, Subject: msg.Subject, Text: msg.Text, HTML: msg.HTML,
		ReplyTo: msg.ReplyTo.Wire, Headers: msg.Headers, Tags: []tag{{"notifyq", msg.DeliveryKey}},
	}
	for _, a := range msg.Attachments {
		m.Attachments = append(m.Attachments, attachment{a.Name, a.Content, a.Type, a.ContentID})
	}
	if t := msg.Template; t != nil { // Resend rejects text and HTML together with a template
		m.Template, m.Text, m.HTML = &template{t.ID, t.Variables}, "", ""
	}
	req, err := vendorapi.PostJSON(ctx, baseURL+"/emails", m)
	if err != nil {
		return nil, err
	}
	req.Header.Set("Authorization", "Bearer "+c.Key)
	vendorapi.SetKey(req, msg.DeliveryKey)
	return req, nil
}

// read detects a malformed API key by its message, because Resend reports it as a generic validation error.
func read(_ http.Header, body []byte) (id, code string) {
	var found struct{ ID, Name, Message string }
	_ = json.Unmarshal(body, &found)
	if strings.HasPrefix(found.Message, "API key is invalid") {
		found.Name = "invalid_api_key"
	}
	return found.ID, found.Name
}
