// Package ses sends email through the Amazon SES v2 API.
//
//	email, err := ses.New(ses.Config{Region: "eu-central-1", From: "Shop <no-reply@shop.example>", ConfigurationSet: "shop"})
//
// Its payload is a [message.Email].
//
// # Dropped messages
//
// SES accepts and then drops an email if the address is on a suppression list or a template variable is missing. The
// job is still marked sent; only the configuration set's events report the failure.
//
// # Duplicates
//
// SES has no idempotency keys. If a request gets no response or a 5xx, the outcome is ambiguous: the job's
// OnAmbiguous policy either retries it, risking a duplicate, or dead-letters it.
//
// # Receipts
//
// The delivery key is sent as the tag "notifyq", which appears in the configuration set's events. The receipt's
// ProviderID is the SES message ID.
//
// # Limitations
//
// The package is tested against documented responses, not against the live service. Signing is tested against
// Amazon's examples. Limits, templates, configuration sets and role credentials are unverified.
package ses

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"time"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/cloud/awsauth"
	"github.com/notifyq/notifyq/internal/core"
	"github.com/notifyq/notifyq/message"
	"github.com/notifyq/notifyq/providers/internal/awsapi"
	"github.com/notifyq/notifyq/providers/internal/emailapi"
	"github.com/notifyq/notifyq/providers/internal/vendorapi"
)

// Config configures a Provider. Region and From are required.
type Config struct {
	// Region is the AWS region in which the sender is verified, such as eu-central-1.
	Region string

	// From is a verified sender: "Shop <no-reply@shop.example>".
	From string

	// Credentials is called for every request, so it can return temporary credentials. session is empty for long-term
	// credentials. The default is the AWS SDK's credential chain: environment variables, profiles and IAM roles.
	Credentials func(context.Context) (id, secret, session string, err error) `json:"-"`

	// ConfigurationSet is the configuration set that publishes events. If it is empty, the sender's default applies.
	ConfigurationSet string

	// URL overrides the endpoint, for example with a VPC endpoint. By default, AWS_ENDPOINT_URL_SESV2, AWS_USE_FIPS_ENDPOINT and
	// AWS_USE_DUALSTACK_ENDPOINT select it. URL is required if only AWS_ENDPOINT_URL is set. See
	// https://github.com/notifyq/notifyq/blob/main/docs/providers/ses.md#endpoints.
	URL string `json:"-"`

	// Senders optionally lists the addresses that a payload may use instead of From.
	Senders *message.Senders `json:"-"`

	// Transport replaces the default HTTP transport, for example to use a proxy. It must not retry requests.
	Transport http.RoundTripper `json:"-"`
}

// Format implements fmt.Formatter. It prints only the provider's name, so that secrets stay out of logs.
func (Config) Format(f fmt.State, _ rune) { _, _ = io.WriteString(f, "ses") }

// Provider sends email. It is safe for concurrent use.
type Provider struct{ client *emailapi.Client }

var _ notifyq.Provider = (*Provider)(nil)

// New validates cfg and returns a Provider without connecting. If a field is invalid, it returns a
// *notifyq.InvalidError that names the field but omits its value.
func New(cfg Config) (*Provider, error) {
	api := vendorapi.New("ses", responses, parseResponse)
	api.UseTransport(cfg.Transport)

	signer, err := awsapi.NewSigner(api, "ses", cfg.Region, cfg.Credentials)
	if err != nil {
		return nil, err
	}

	defaultURL, err := awsapi.DefaultURL(api, awsauth.SES, cfg.Region, cfg.URL)
	if err != nil {
		return nil, err
	}

	account := emailapi.Account{From: cfg.From, Senders: cfg.Senders, URL: cfg.URL, DefaultURL: defaultURL}
	requests := requestBuilder{configurationSet: cfg.ConfigurationSet, signer: signer}

	client, err := emailapi.New(api, account, emailapi.Vendor{Limits: limits, Request: requests.buildRequest})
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

// CheckRecipient rejects an address that is not ASCII before the @, which SES does not support. Use it as
// notifyq.ClientConfig.ValidateRecipient.
func CheckRecipient(n notifyq.Notification) error { return limits.CheckRecipient(n.Recipient) }

// Deliver sends one email. See [docs/providers/ses.md] for how responses are classified.
//
// [docs/providers/ses.md]: https://github.com/notifyq/notifyq/blob/main/docs/providers/ses.md
func (p *Provider) Deliver(ctx context.Context, d notifyq.Delivery) (notifyq.Receipt, error) {
	return p.client.Deliver(ctx, d)
}

// CloseIdleConnections closes idle connections, which otherwise time out after 90 s.
func (p *Provider) CloseIdleConnections() { p.client.CloseIdleConnections() }
