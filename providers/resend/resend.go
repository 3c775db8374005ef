// Package resend sends email through the Resend API.
//
//	email, err := resend.New(resend.Config{Key: os.Getenv("RESEND_API_KEY"), From: "Shop <no-reply@shop.example>"})
//
// Its payload is a [message.Email].
//
// # Duplicates
//
// The delivery key is sent as the Idempotency-Key, and Resend deduplicates by it for 24 hours. A 5xx is therefore
// retried during the first 23 hours. After that it is ambiguous, and the job's OnAmbiguous policy applies. If From
// changes between attempts, Resend rejects the retry as a different request with the same key. Batches weaken
// deduplication; see Config.BatchSize.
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
	"time"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/core"
	"github.com/notifyq/notifyq/message"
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

	// Senders optionally lists the addresses that a payload may use instead of From.
	Senders *message.Senders `json:"-"`

	// Transport replaces the default HTTP transport, for example to use a proxy. It must not retry requests.
	Transport http.RoundTripper `json:"-"`

	// BatchSize is the maximum number of emails per request, up to 100. The default is no batching. A batch has one
	// idempotency key, so a job that is retried in a different batch can be delivered twice.
	BatchSize int
}

// Format implements fmt.Formatter. It prints only the provider's name, so that secrets stay out of logs.
func (Config) Format(f fmt.State, _ rune) { _, _ = io.WriteString(f, "resend") }

// Provider sends email. It is safe for concurrent use.
type Provider struct{ client *emailapi.Client }

var _ notifyq.BatchProvider = (*Provider)(nil)

// New validates cfg and returns a Provider without connecting. If a field is invalid, it returns a
// *notifyq.InvalidError that names the field but omits its value.
func New(cfg Config) (*Provider, error) {
	api := vendorapi.New("resend", responses, parseResponse)
	api.UseTransport(cfg.Transport)

	if err := api.Secret("Key", &cfg.Key); err != nil {
		return nil, err
	}

	account := emailapi.Account{From: cfg.From, Senders: cfg.Senders, URL: cfg.URL, DefaultURL: DefaultURL}
	client, err := emailapi.New(api, account, emailapi.Vendor{
		Limits:  limits,
		Request: cfg.buildRequest,
		Batches: cfg.batches(),
	})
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

// CheckRecipient rejects an address that is not ASCII before the @, which Resend does not support. Use it as
// notifyq.ClientConfig.ValidateRecipient.
func CheckRecipient(n notifyq.Notification) error { return limits.CheckRecipient(n.Recipient) }

// Deliver sends one email. See [docs/providers/resend.md] for how responses are classified.
//
// [docs/providers/resend.md]: https://github.com/notifyq/notifyq/blob/main/docs/providers/resend.md
func (p *Provider) Deliver(ctx context.Context, d notifyq.Delivery) (notifyq.Receipt, error) {
	return p.client.Deliver(ctx, d)
}

// CloseIdleConnections closes idle connections, which otherwise time out after 90 s.
func (p *Provider) CloseIdleConnections() { p.client.CloseIdleConnections() }
