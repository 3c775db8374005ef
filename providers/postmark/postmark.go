// Package postmark delivers notifications as email through the API of Postmark.
//
//	email, err := postmark.New(postmark.Config{Token: os.Getenv("POSTMARK_TOKEN"), From: "Shop <no-reply@shop.example>"})
//
// The payload is that of all providers of email; see docs/providers.md. A template's id is its number or its alias.
//
// # Not once
//
// Postmark has no idempotency keys. After a request without an answer, and after a 5xx other than 503, nobody knows whether the mail goes
// out. That is ambiguous: it is sent again, maybe for the second time, or given up, as the notification's OnAmbiguous says.
//
// # Receipts
//
// Each mail has the delivery key in its metadata, as "notifyq", which Postmark's webhooks repeat. The receipt's ProviderID is Postmark's
// MessageID.
//
// # Not tried
//
// The package was tested against answers as Postmark documents them, and never against the real service: neither its limits,
// its templates, streams nor inline attachments.
package postmark

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strconv"
	"strings"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/providers/internal/email"
	"github.com/notifyq/notifyq/providers/internal/vendorapi"
)

// DefaultURL is where Postmark's API is.
const DefaultURL = "https://api.postmarkapp.com"

// Config is what New needs. Token and From are required.
type Config struct {
	// Token is the API token of a server.
	Token string `json:"-"`
	// From is the sender, whose domain or signature Postmark has confirmed: "Shop <no-reply@shop.example>".
	From string
	// Stream is the message stream. Empty means Postmark's default, for transactional mail.
	Stream string
	// URL replaces DefaultURL, in tests for one.
	URL string `json:"-"`
}

// Format prints no secret, whatever the verb.
func (Config) Format(f fmt.State, _ rune) { _, _ = io.WriteString(f, "postmark") }

// Provider sends email. It is safe for concurrent use.
type Provider struct{ api *vendorapi.API }

var _ notifyq.Provider = (*Provider)(nil)

// New checks the configuration and connects to nothing. The error for a bad field is a *notifyq.InvalidError, which
// names it and never shows its value.
func New(cfg Config) (*Provider, error) {
	api := vendorapi.New("postmark", answers, read)
	if err := api.Secret("Token", cfg.Token); err != nil {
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

// Deliver sends one email to one recipient. docs/providers/postmark.md has the outcomes.
func (p *Provider) Deliver(ctx context.Context, d notifyq.Delivery) (notifyq.Receipt, error) {
	return p.api.Deliver(ctx, d)
}

// CloseIdleConnections closes the connections that no request is using. They close by themselves after 90 s.
func (p *Provider) CloseIdleConnections() { p.api.Transport.CloseIdleConnections() }

type message struct {
	From, To      string
	Subject       string            `json:",omitempty"`
	TextBody      string            `json:",omitempty"`
	HTMLBody      string            `json:"HtmlBody,omitempty"`
	ReplyTo       string            `json:",omitempty"`
	Headers       []header          `json:",omitempty"`
	Attachments   []attachment      `json:",omitempty"`
	MessageStream string            `json:",omitempty"`
	TemplateID    int64             `json:"TemplateId,omitempty"`
	TemplateAlias string            `json:",omitempty"`
	TemplateModel json.RawMessage   `json:",omitempty"`
	Metadata      map[string]string // comes back in webhooks
}

type header struct{ Name, Value string }

type attachment struct {
	Name        string
	Content     []byte // in base64
	ContentType string
	ContentID   string `json:",omitempty"`
}

func (c Config) request(ctx context.Context, d notifyq.Delivery) (*http.Request, error) {
	to, content, err := email.Of(d)
	if err != nil {
		return nil, err
	}
	path := "/email"
	m := message{
		From: c.From, To: to, Subject: content.Subject, TextBody: content.Text, HTMLBody: content.HTML, ReplyTo: content.ReplyTo.Wire,
		MessageStream: c.Stream, Metadata: map[string]string{"notifyq": d.Key.String()},
	}
	for name, value := range content.Headers {
		m.Headers = append(m.Headers, header{name, value})
	}
	slices.SortFunc(m.Headers, func(a, b header) int { return strings.Compare(a.Name, b.Name) })
	for _, a := range content.Attachments {
		one := attachment{Name: a.Name, Content: a.Content, ContentType: a.Type}
		if a.ContentID != "" {
			one.ContentID = "cid:" + a.ContentID
		}
		m.Attachments = append(m.Attachments, one)
	}
	if t := content.Template; t != nil { // which has a subject of its own
		path, m.Subject, m.TextBody, m.HTMLBody, m.TemplateModel = "/email/withTemplate", "", "", "", t.Variables
		if m.TemplateID, err = strconv.ParseInt(t.ID, 10, 64); err != nil {
			m.TemplateID, m.TemplateAlias = 0, t.ID
		}
	}
	req, err := vendorapi.PostJSON(ctx, c.URL+path, m)
	if err != nil {
		return nil, err
	}
	req.Header.Set("X-Postmark-Server-Token", c.Token)
	return req, nil
}

func read(_ http.Header, body []byte) (id, code string) {
	var found struct {
		MessageID string
		ErrorCode json.Number
	}
	_ = json.Unmarshal(body, &found)
	return found.MessageID, found.ErrorCode.String()
}
