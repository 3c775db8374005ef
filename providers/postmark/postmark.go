// Package postmark sends email through the Postmark API.
//
//	email, err := postmark.New(postmark.Config{Token: os.Getenv("POSTMARK_TOKEN"), From: "Shop <no-reply@shop.example>"})
//
// It accepts the email payload described in docs/providers/payloads.md. A template is identified by its numeric ID or
// its alias.
//
// # Duplicates
//
// Postmark has no idempotency keys. If a request gets no response or a 5xx other than 503, the outcome is ambiguous:
// the job's OnAmbiguous policy either retries it, risking a duplicate, or dead-letters it.
//
// # Receipts
//
// The delivery key is sent as the metadata field "notifyq", which Postmark includes in webhooks. The receipt's
// ProviderID is Postmark's MessageID.
//
// # Limitations
//
// The package is tested against documented responses, not against the live service. Limits, templates, streams and
// inline attachments are unverified.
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
	"github.com/notifyq/notifyq/providers/internal/emailapi"
	"github.com/notifyq/notifyq/providers/internal/vendorapi"
)

// DefaultURL is the base URL of the Postmark API.
const DefaultURL = "https://api.postmarkapp.com"

// Config configures a Provider. Token and From are required.
type Config struct {
	// Token is the server API token.
	Token string `json:"-"`
	// From is the sender, such as "Shop <no-reply@shop.example>". It needs a confirmed domain or sender signature.
	From string
	// Stream is the message stream ID. The default is Postmark's transactional stream.
	Stream string
	// URL overrides DefaultURL, for example in tests.
	URL string `json:"-"`
}

// Format implements fmt.Formatter. It prints only the provider's name, so that secrets stay out of logs.
func (Config) Format(f fmt.State, _ rune) { _, _ = io.WriteString(f, "postmark") }

// Provider sends email. It is safe for concurrent use.
type Provider struct{ api *vendorapi.API }

var _ notifyq.Provider = (*Provider)(nil)

// New validates cfg and returns a Provider without connecting. If a field is invalid, it returns a
// *notifyq.InvalidError that names the field but omits its value.
func New(cfg Config) (*Provider, error) {
	api := vendorapi.New("postmark", responses, read)
	account := emailapi.Account{KeyField: "Token", Key: cfg.Token, From: cfg.From, URL: cfg.URL, DefaultURL: DefaultURL}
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

// Deliver sends one email to one recipient. See docs/providers/postmark.md for how responses are classified.
func (p *Provider) Deliver(ctx context.Context, d notifyq.Delivery) (notifyq.Receipt, error) {
	return p.api.Deliver(ctx, d)
}

// CloseIdleConnections closes idle connections, which otherwise time out after 90 s.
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

func (c Config) request(ctx context.Context, baseURL string, msg emailapi.Message) (*http.Request, error) {
	path := "/email"
	m := message{
		From: msg.From.String(), To: msg.To, Subject: msg.Subject, TextBody: msg.Text, HTMLBody: msg.HTML, ReplyTo: msg.ReplyTo.Wire,
		MessageStream: c.Stream, Metadata: map[string]string{"notifyq": msg.DeliveryKey},
	}
	for name, value := range msg.Headers {
		m.Headers = append(m.Headers, header{name, value})
	}
	slices.SortFunc(m.Headers, func(a, b header) int { return strings.Compare(a.Name, b.Name) })
	for _, a := range msg.Attachments {
		one := attachment{Name: a.Name, Content: a.Content, ContentType: a.Type}
		if a.ContentID != "" {
			one.ContentID = "cid:" + a.ContentID
		}
		m.Attachments = append(m.Attachments, one)
	}
	if t := msg.Template; t != nil { // the template supplies the subject and body
		path, m.Subject, m.TextBody, m.HTMLBody, m.TemplateModel = "/email/withTemplate", "", "", "", t.Variables
		var err error
		if m.TemplateID, err = strconv.ParseInt(t.ID, 10, 64); err != nil {
			m.TemplateID, m.TemplateAlias = 0, t.ID
		}
	}
	req, err := vendorapi.PostJSON(ctx, baseURL+path, m)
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
