// Package sendgrid sends email through the SendGrid API.
//
//	email, err := sendgrid.New(sendgrid.Config{Key: os.Getenv("SENDGRID_API_KEY"), From: "Shop <no-reply@shop.example>"})
//
// It accepts the email payload described in docs/providers/payloads.md. Templates must be dynamic templates (d-…).
//
// # Duplicates
//
// SendGrid has no idempotency keys. If a request gets no response or a 5xx other than 503, the outcome is ambiguous:
// the job's OnAmbiguous policy either retries it, risking a duplicate, or dead-letters it.
//
// # Receipts
//
// The delivery key is sent as the custom argument "notifyq", a top-level field in SendGrid events. The receipt's
// ProviderID is the X-Message-Id, which is the prefix of an event's sg_message_id.
//
// # Limitations
//
// The package is tested against documented responses, not against the live service. Limits, templates, the EU region
// and inline attachments are unverified.
package sendgrid

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"strconv"
	"time"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/wire/retryafter"
	"github.com/notifyq/notifyq/providers/internal/email"
	"github.com/notifyq/notifyq/providers/internal/emailapi"
	"github.com/notifyq/notifyq/providers/internal/vendorapi"
)

// DefaultURL is the base URL of the SendGrid API. The EU region uses https://api.eu.sendgrid.com.
const DefaultURL = "https://api.sendgrid.com"

// Config configures a Provider. Key and From are required.
type Config struct {
	// Key is an API key with permission to send email.
	Key string `json:"-"`
	// From is a verified sender: "Shop <no-reply@shop.example>".
	From string
	// URL overrides DefaultURL, for example to select a region.
	URL string `json:"-"`
}

// Format implements fmt.Formatter. It prints only the provider's name, so that secrets stay out of logs.
func (Config) Format(f fmt.State, _ rune) { _, _ = io.WriteString(f, "sendgrid") }

// Provider sends email. It is safe for concurrent use.
type Provider struct{ api *vendorapi.API }

var _ notifyq.Provider = (*Provider)(nil)

// New validates cfg and returns a Provider without connecting. If a field is invalid, it returns a
// *notifyq.InvalidError that names the field but omits its value.
func New(cfg Config) (*Provider, error) {
	api := vendorapi.New("sendgrid", responses, read)
	api.Wait = wait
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

// Deliver sends one email to one recipient. See docs/providers/sendgrid.md for how responses are classified.
func (p *Provider) Deliver(ctx context.Context, d notifyq.Delivery) (notifyq.Receipt, error) {
	return p.api.Deliver(ctx, d)
}

// CloseIdleConnections closes idle connections, which otherwise time out after 90 s.
func (p *Provider) CloseIdleConnections() { p.api.Transport.CloseIdleConnections() }

type message struct {
	Personalizations []personalization `json:"personalizations"`
	From             address           `json:"from"`
	ReplyTo          *address          `json:"reply_to,omitempty"`
	Subject          string            `json:"subject,omitempty"`
	Content          []content         `json:"content,omitempty"`
	Headers          map[string]string `json:"headers,omitempty"`
	Attachments      []attachment      `json:"attachments,omitempty"`
	TemplateID       string            `json:"template_id,omitempty"`
}

type personalization struct {
	To           []address         `json:"to"`
	CustomArgs   map[string]string `json:"custom_args"`
	TemplateData json.RawMessage   `json:"dynamic_template_data,omitempty"`
}

type address struct {
	Email string `json:"email"`
	Name  string `json:"name,omitempty"`
}

type content struct {
	Type  string `json:"type"`
	Value string `json:"value"`
}

type attachment struct {
	Content     []byte `json:"content"` // in base64
	Type        string `json:"type"`
	Filename    string `json:"filename"`
	Disposition string `json:"disposition"`
	ContentID   string `json:"content_id,omitempty"`
}

func (c Config) request(ctx context.Context, baseURL string, msg emailapi.Message) (*http.Request, error) {
	m := message{From: address{msg.From.Address, msg.From.Name}, Subject: msg.Subject, Headers: msg.Headers}
	person := personalization{To: []address{{Email: msg.To}}, CustomArgs: map[string]string{"notifyq": msg.DeliveryKey}}
	if msg.ReplyTo.Wire != "" {
		m.ReplyTo = &address{Email: msg.ReplyTo.Wire}
	}
	for _, a := range msg.Attachments {
		disposition := "attachment"
		if a.ContentID != "" {
			disposition = "inline"
		}
		m.Attachments = append(m.Attachments, attachment{a.Content, a.Type, a.Name, disposition, a.ContentID})
	}
	if t := msg.Template; t != nil { // the template supplies the subject and body
		m.TemplateID, person.TemplateData, m.Subject = t.ID, t.Variables, ""
	} else {
		m.Content = contents(msg)
	}
	m.Personalizations = []personalization{person}
	req, err := vendorapi.PostJSON(ctx, baseURL+"/v3/mail/send", m)
	if err != nil {
		return nil, err
	}
	req.Header.Set("Authorization", "Bearer "+c.Key)
	return req, nil
}

// contents have the plain text first, as SendGrid demands.
func contents(msg emailapi.Message) (all []content) {
	if msg.Text != "" {
		all = append(all, content{"text/plain", msg.Text})
	}
	if msg.HTML != "" {
		all = append(all, content{"text/html", msg.HTML})
	}
	return all
}

// read returns no code, because SendGrid errors have only a message.
func read(header http.Header, _ []byte) (id, code string) { return header.Get("X-Message-Id"), "" }

// wait returns Retry-After or, if the rate limit is exhausted, the time until it resets.
func wait(header http.Header, now time.Time) time.Duration {
	if asked := retryafter.Of(header, now); asked > 0 || header.Get("X-RateLimit-Remaining") != "0" {
		return asked
	}
	reset, err := strconv.ParseInt(header.Get("X-RateLimit-Reset"), 10, 64)
	if err != nil {
		return 0
	}
	return min(max(time.Unix(reset, 0).Sub(now), 0), retryafter.Max)
}
