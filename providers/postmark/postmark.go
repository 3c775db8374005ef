// Package postmark sends email through the Postmark API.
//
//	email, err := postmark.New(postmark.Config{Token: os.Getenv("POSTMARK_TOKEN"), From: "Shop <no-reply@shop.example>"})
//
// Its payload is a [message.Email]. A template is identified by its numeric ID or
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
	"time"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/core"
	"github.com/notifyq/notifyq/message"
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

	// Senders optionally lists the addresses that a payload may use instead of From.
	Senders *message.Senders `json:"-"`

	// Transport replaces the default HTTP transport, for example to use a proxy. It must not retry requests.
	Transport http.RoundTripper `json:"-"`

	// BatchSize is the maximum number of emails per request, up to 500. The default is no batching. If a response is lost,
	// the outcome of the whole batch is ambiguous.
	BatchSize int
}

// Format implements fmt.Formatter. It prints only the provider's name, so that secrets stay out of logs.
func (Config) Format(f fmt.State, _ rune) { _, _ = io.WriteString(f, "postmark") }

// Provider sends email. It is safe for concurrent use.
type Provider struct{ client *emailapi.Client }

var _ notifyq.BatchProvider = (*Provider)(nil)

// New validates cfg and returns a Provider without connecting. If a field is invalid, it returns a
// *notifyq.InvalidError that names the field but omits its value.
func New(cfg Config) (*Provider, error) {
	api := vendorapi.New("postmark", responses, parseResponse)
	api.UseTransport(cfg.Transport)

	if err := api.Secret("Token", &cfg.Token); err != nil {
		return nil, err
	}

	account := emailapi.Account{From: cfg.From, Senders: cfg.Senders, URL: cfg.URL, DefaultURL: DefaultURL}
	client, err := emailapi.New(api, account, emailapi.Vendor{
		Limits:   limits,
		Request:  cfg.buildRequest,
		Accepted: checkInactive,
		Batches:  cfg.batches(),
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

// CheckRecipient rejects an address that is not ASCII before the @, which Postmark does not support. Use it as
// notifyq.ClientConfig.ValidateRecipient.
func CheckRecipient(n notifyq.Notification) error { return limits.CheckRecipient(n.Recipient) }

// Deliver sends one email. See [docs/providers/postmark.md] for how responses are classified.
//
// [docs/providers/postmark.md]: https://github.com/notifyq/notifyq/blob/main/docs/providers/postmark.md
func (p *Provider) Deliver(ctx context.Context, d notifyq.Delivery) (notifyq.Receipt, error) {
	return p.client.Deliver(ctx, d)
}

// CloseIdleConnections closes idle connections, which otherwise time out after 90 s.
func (p *Provider) CloseIdleConnections() { p.client.CloseIdleConnections() }
