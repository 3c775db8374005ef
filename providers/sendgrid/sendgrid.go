// Package sendgrid sends email through the SendGrid API.
//
//	email, err := sendgrid.New(sendgrid.Config{Key: os.Getenv("SENDGRID_API_KEY"), From: "Shop <no-reply@shop.example>"})
//
// Its payload is a [message.Email]. Templates must be dynamic templates (d-…). An address that ReplyTo repeats is
// sent once.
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
	"time"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/core"
	"github.com/notifyq/notifyq/message"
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

	// Senders optionally lists the addresses that a payload may use instead of From.
	Senders *message.Senders `json:"-"`

	// Transport replaces the default HTTP transport, for example to use a proxy. It must not retry requests.
	Transport http.RoundTripper `json:"-"`
}

// Format implements fmt.Formatter. It prints only the provider's name, so that secrets stay out of logs.
func (Config) Format(f fmt.State, _ rune) { _, _ = io.WriteString(f, "sendgrid") }

// Provider sends email. It is safe for concurrent use.
type Provider struct{ client *emailapi.Client }

var _ notifyq.Provider = (*Provider)(nil)

// New validates cfg and returns a Provider without connecting. If a field is invalid, it returns a
// *notifyq.InvalidError that names the field but omits its value.
func New(cfg Config) (*Provider, error) {
	api := vendorapi.New("sendgrid", responses, parseResponse)
	api.UseTransport(cfg.Transport)
	api.Wait = retryDelay
	api.Message = errorMessage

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

// Deliver sends one email. See [docs/providers/sendgrid.md] for how responses are classified.
//
// [docs/providers/sendgrid.md]: https://github.com/notifyq/notifyq/blob/main/docs/providers/sendgrid.md
func (p *Provider) Deliver(ctx context.Context, d notifyq.Delivery) (notifyq.Receipt, error) {
	return p.client.Deliver(ctx, d)
}

// CloseIdleConnections closes idle connections, which otherwise time out after 90 s.
func (p *Provider) CloseIdleConnections() { p.client.CloseIdleConnections() }
