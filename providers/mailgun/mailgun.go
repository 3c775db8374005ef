// Package mailgun sends email through the Mailgun API.
//
//	email, err := mailgun.New(mailgun.Config{
//		Key: os.Getenv("MAILGUN_API_KEY"), Domain: "mg.shop.example", From: "Shop <no-reply@shop.example>", URL: mailgun.EuropeanURL,
//	})
//
// It accepts the email payload described in docs/providers/payloads.md.
//
// # Duplicates
//
// Mailgun has no idempotency keys. If a request gets no response or a 5xx, the outcome is ambiguous: the job's
// OnAmbiguous policy either retries it, risking a duplicate, or dead-letters it.
//
// # Receipts
//
// The delivery key is sent as the variable "notifyq". It appears in the user-variables of Mailgun events and in the
// email's headers. The receipt's ProviderID is the Message-ID without angle brackets, as in events.
//
// # Limitations
//
// The package is tested against documented responses, not against the live service. Limits, templates, the EU region
// and inline attachments are unverified.
package mailgun

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"mime/multipart"
	"net/http"
	"net/textproto"
	"slices"
	"strings"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/providers/internal/email"
	"github.com/notifyq/notifyq/providers/internal/emailapi"
	"github.com/notifyq/notifyq/providers/internal/vendorapi"
)

const (
	// DefaultURL is the base URL for domains in Mailgun's US region.
	DefaultURL = "https://api.mailgun.net"
	// EuropeanURL is the base URL for domains in Mailgun's EU region.
	EuropeanURL = "https://api.eu.mailgun.net"
)

// Config configures a Provider. Key, Domain and From are required.
type Config struct {
	// Key is an account API key or a domain sending key.
	Key string `json:"-"`
	// Domain is the sending domain.
	Domain string
	// From is the sender, such as "Shop <no-reply@shop.example>".
	From string
	// URL overrides DefaultURL, for example to select a region.
	URL string `json:"-"`
}

// Format implements fmt.Formatter. It prints only the provider's name, so that secrets stay out of logs.
func (Config) Format(f fmt.State, _ rune) { _, _ = io.WriteString(f, "mailgun") }

// Provider sends email. It is safe for concurrent use.
type Provider struct{ api *vendorapi.API }

var _ notifyq.Provider = (*Provider)(nil)

// New validates cfg and returns a Provider without connecting. If a field is invalid, it returns a
// *notifyq.InvalidError that names the field but omits its value.
func New(cfg Config) (*Provider, error) {
	api := vendorapi.New("mailgun", responses, read)
	var err error
	if cfg.Domain, err = email.ASCIIDomain(cfg.Domain); err != nil {
		return nil, api.Invalid("Domain", "must be a domain")
	}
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

// Deliver sends one email to one recipient. See docs/providers/mailgun.md for how responses are classified.
func (p *Provider) Deliver(ctx context.Context, d notifyq.Delivery) (notifyq.Receipt, error) {
	return p.api.Deliver(ctx, d)
}

// CloseIdleConnections closes idle connections, which otherwise time out after 90 s.
func (p *Provider) CloseIdleConnections() { p.api.Transport.CloseIdleConnections() }

func (c Config) request(ctx context.Context, baseURL string, msg emailapi.Message) (*http.Request, error) {
	var body bytes.Buffer
	form := multipart.NewWriter(&body)
	if err := fill(form, msg); err != nil {
		return nil, errors.New("cannot encode the multipart form")
	}
	req, err := vendorapi.PostForm(ctx, baseURL+"/v3/"+c.Domain+"/messages", body.String())
	if err != nil {
		return nil, err
	}
	req.Header.Set("Content-Type", form.FormDataContentType())
	req.SetBasicAuth("api", c.Key)
	return req, nil
}

func fill(form *multipart.Writer, msg emailapi.Message) error {
	fields := map[string]string{
		"from": msg.From.String(), "to": msg.To, "subject": msg.Subject, "text": msg.Text, "html": msg.HTML, "h:Reply-To": msg.ReplyTo.Wire, "v:notifyq": msg.DeliveryKey,
	}
	if t := msg.Template; t != nil { // the template supplies the body, but may lack a subject
		fields["template"], fields["t:variables"], fields["text"], fields["html"] = t.ID, string(t.Variables), "", ""
	}
	for name, value := range msg.Headers {
		fields["h:"+name] = value
	}
	for _, name := range slices.Sorted(maps.Keys(fields)) {
		if fields[name] == "" {
			continue
		}
		if err := form.WriteField(name, fields[name]); err != nil {
			return err
		}
	}
	for _, a := range msg.Attachments {
		field, name := "attachment", a.Name
		if a.ContentID != "" {
			field, name = "inline", a.ContentID // the HTML finds it by its name
		}
		part, err := form.CreatePart(textproto.MIMEHeader{
			"Content-Disposition": {multipart.FileContentDisposition(field, name)}, "Content-Type": {a.Type},
		})
		if err != nil {
			return err
		}
		if _, err := part.Write(a.Content); err != nil {
			return err
		}
	}
	return form.Close()
}

// read returns no code, because Mailgun errors have only a message.
func read(_ http.Header, body []byte) (id, code string) {
	var found struct{ ID string }
	_ = json.Unmarshal(body, &found)
	return strings.Trim(found.ID, "<>"), ""
}
