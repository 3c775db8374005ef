// Package mailgun delivers notifications as email through the API of Mailgun.
//
//	email, err := mailgun.New(mailgun.Config{
//		Key: os.Getenv("MAILGUN_API_KEY"), Domain: "mg.shop.example", From: "Shop <no-reply@shop.example>", URL: mailgun.EuropeanURL,
//	})
//
// The payload is that of all providers of email; see docs/providers.md.
//
// # Not once
//
// Mailgun has no idempotency keys. After a request without an answer, and after a 5xx, nobody knows whether the mail goes out. That is
// ambiguous: it is sent again, maybe for the second time, or given up, as the notification's OnAmbiguous says.
//
// # Receipts
//
// Each mail has the delivery key as its variable "notifyq", which Mailgun's events repeat among their user-variables, and which a recipient can
// find in the header. The receipt's ProviderID is the Message-ID, without its brackets as in events.
//
// # Not tried
//
// The package was tested against answers as Mailgun documents them, and never against the real service: neither its limits, its templates,
// the European region nor inline attachments.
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
	"github.com/notifyq/notifyq/providers/internal/vendorapi"
)

const (
	// DefaultURL is where Mailgun's API is for domains in the United States.
	DefaultURL = "https://api.mailgun.net"
	// EuropeanURL is where it is for domains in the European Union.
	EuropeanURL = "https://api.eu.mailgun.net"
)

// Config is what New needs. Key, Domain and From are required.
type Config struct {
	// Key is an API key, of the account or for sending from the domain.
	Key string `json:"-"`
	// Domain is the one that Mailgun sends from.
	Domain string
	// From is the sender: "Shop <no-reply@shop.example>".
	From string
	// URL replaces DefaultURL, for a region or in tests.
	URL string `json:"-"`
}

// Format prints no secret, whatever the verb.
func (Config) Format(f fmt.State, _ rune) { _, _ = io.WriteString(f, "mailgun") }

// Provider sends email. It is safe for concurrent use.
type Provider struct{ api *vendorapi.API }

var _ notifyq.Provider = (*Provider)(nil)

// New checks the configuration and connects to nothing. The error for a bad field is a *notifyq.InvalidError, which
// names it and never shows its value.
func New(cfg Config) (*Provider, error) {
	api := vendorapi.New("mailgun", answers, read)
	if err := api.Secret("Key", cfg.Key); err != nil {
		return nil, err
	}
	var err error
	if cfg.Domain, err = email.ASCIIDomain(cfg.Domain); err != nil {
		return nil, api.Invalid("Domain", "must be a domain")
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

// Deliver sends one email to one recipient. docs/providers/mailgun.md has the outcomes.
func (p *Provider) Deliver(ctx context.Context, d notifyq.Delivery) (notifyq.Receipt, error) {
	return p.api.Deliver(ctx, d)
}

// CloseIdleConnections closes the connections that no request is using. They close by themselves after 90 s.
func (p *Provider) CloseIdleConnections() { p.api.Transport.CloseIdleConnections() }

func (c Config) request(ctx context.Context, d notifyq.Delivery) (*http.Request, error) {
	to, payload, err := email.Of(d)
	if err != nil {
		return nil, err
	}
	var body bytes.Buffer
	form := multipart.NewWriter(&body)
	if err := c.fill(form, to, d.Key.String(), payload); err != nil {
		return nil, errors.New("cannot encode the multipart form")
	}
	req, err := vendorapi.PostForm(ctx, c.URL+"/v3/"+c.Domain+"/messages", body.String())
	if err != nil {
		return nil, err
	}
	req.Header.Set("Content-Type", form.FormDataContentType())
	req.SetBasicAuth("api", c.Key)
	return req, nil
}

func (c Config) fill(form *multipart.Writer, to, key string, payload email.Payload) error {
	fields := map[string]string{
		"from": c.From, "to": to, "subject": payload.Subject, "text": payload.Text, "html": payload.HTML, "h:Reply-To": payload.ReplyTo.Wire, "v:notifyq": key,
	}
	if t := payload.Template; t != nil { // which has a text of its own, and may have no subject
		fields["template"], fields["t:variables"], fields["text"], fields["html"] = t.ID, string(t.Variables), "", ""
	}
	for name, value := range payload.Headers {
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
	for _, a := range payload.Attachments {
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

// read finds no code: Mailgun describes its refusals in words alone.
func read(_ http.Header, body []byte) (id, code string) {
	var found struct{ ID string }
	_ = json.Unmarshal(body, &found)
	return strings.Trim(found.ID, "<>"), ""
}
