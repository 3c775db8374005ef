// Package mailgun sends email through the Mailgun API.
//
//	email, err := mailgun.New(mailgun.Config{
//		Key: os.Getenv("MAILGUN_API_KEY"), Domain: "mg.shop.example", From: "Shop <no-reply@shop.example>", URL: mailgun.EuropeanURL,
//	})
//
// Its payload is a [message.Email].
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
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"time"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/core"
	"github.com/notifyq/notifyq/internal/wire/mailaddr"
	"github.com/notifyq/notifyq/message"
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

	// Senders optionally lists the addresses that a payload may use instead of From.
	Senders *message.Senders `json:"-"`

	// Transport replaces the default HTTP transport, for example to use a proxy. It must not retry requests.
	Transport http.RoundTripper `json:"-"`
}

// Format implements fmt.Formatter. It prints only the provider's name, so that secrets stay out of logs.
func (Config) Format(f fmt.State, _ rune) { _, _ = io.WriteString(f, "mailgun") }

// Provider sends email. It is safe for concurrent use.
type Provider struct{ client *emailapi.Client }

var _ notifyq.Provider = (*Provider)(nil)

// New validates cfg and returns a Provider without connecting. If a field is invalid, it returns a
// *notifyq.InvalidError that names the field but omits its value.
func New(cfg Config) (*Provider, error) {
	api := vendorapi.New("mailgun", responses, parseResponse)
	api.UseTransport(cfg.Transport)
	api.WaitInBody = func(body []byte) time.Duration { return waitInBody(body, time.Now()) }

	var err error
	cfg.Domain, err = mailaddr.ASCIIDomain(cfg.Domain)
	if err != nil {
		return nil, api.Invalid("Domain", "must be a domain")
	}

	if err := api.Secret("Key", &cfg.Key); err != nil {
		return nil, err
	}

	account := emailapi.Account{From: cfg.From, Senders: cfg.Senders, URL: cfg.URL, DefaultURL: DefaultURL}
	client, err := emailapi.New(api, account, emailapi.Vendor{Limits: limits, Request: cfg.buildRequest, NoCodes: true})
	if err != nil {
		return nil, err
	}
	return &Provider{client: client}, nil
}

// Check validates a payload without sending it. The error wraps a *notifyq.InvalidError that names the field and the
// rule but omits the value.
func Check(payload json.RawMessage) error {
	return limits.Check(payload)
}

func init() { core.RegisterCheck(Check) }

// CheckPayload is [Check], for users.Open.
func (*Provider) CheckPayload(payload json.RawMessage) error { return Check(payload) }

// DefaultTimeout is one minute, because retrying a slow call can send a duplicate. See notifyq.ProviderConfig.
func (*Provider) DefaultTimeout() time.Duration { return time.Minute }

// Deliver sends one email. See [docs/providers/mailgun.md] for how responses are classified.
//
// [docs/providers/mailgun.md]: https://github.com/notifyq/notifyq/blob/main/docs/providers/mailgun.md
func (p *Provider) Deliver(ctx context.Context, d notifyq.Delivery) (notifyq.Receipt, error) {
	return p.client.Deliver(ctx, d)
}

// CloseIdleConnections closes idle connections, which otherwise time out after 90 s.
func (p *Provider) CloseIdleConnections() { p.client.CloseIdleConnections() }
