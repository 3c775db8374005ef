// Package twilio sends text messages through the Twilio API.
//
//	sms, err := twilio.New(twilio.Config{
//		Account: "AC…", Secret: os.Getenv("TWILIO_AUTH_TOKEN"), From: "+15550100", StatusURL: "https://shop.example/twilio",
//	})
//
// The payload is a JSON object whose "text" field (alias "body") has at most 1,600 characters. Other fields are
// ignored. The recipient is an E.164 phone number, such as +15550100.
//
// # Duplicates
//
// Twilio has no idempotency keys. If a request gets no response or a 5xx, the outcome is ambiguous: the job's
// OnAmbiguous policy either retries it, risking a duplicate, or dead-letters it.
//
// # Receipts
//
// Twilio sends status callbacks to StatusURL, with the delivery key in the query parameter "notifyq". The receipt's
// ProviderID is the message SID.
//
// # Limitations
//
// The package is tested against documented responses, not against the live service. Limits, messaging services and
// regions are unverified. WhatsApp and media are not supported.
package twilio

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"regexp"
	"strconv"
	"strings"
	"time"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/core"
	"github.com/notifyq/notifyq/internal/policy/members"
	"github.com/notifyq/notifyq/internal/wire/size"
	"github.com/notifyq/notifyq/providers/internal/sms"
	"github.com/notifyq/notifyq/providers/internal/vendorapi"
)

// DefaultURL is the base URL of the Twilio API.
const DefaultURL = "https://api.twilio.com"

// Config configures a Provider. Account, Secret and From are required.
type Config struct {
	// Account is the account's SID, AC….
	Account string

	// KeySID is the SID of an API key (SK…). If it is empty, Secret must be the account's auth token.
	KeySID string

	// Secret is the API key's secret or the account's auth token.
	Secret string `json:"-"`

	// From is a phone number, short code, sender ID or messaging service SID (MG…).
	From string

	// StatusURL optionally receives status callbacks. The delivery key is appended to its query.
	StatusURL string `json:"-"`

	// URL overrides DefaultURL, for example to select a region.
	URL string `json:"-"`

	// Transport replaces the default HTTP transport, for example to use a proxy. It must not retry requests.
	Transport http.RoundTripper `json:"-"`
}

// Format implements fmt.Formatter. It prints only the provider's name, so that secrets stay out of logs.
func (Config) Format(f fmt.State, _ rune) { _, _ = io.WriteString(f, "twilio") }

// Provider sends text messages. It is safe for concurrent use.
type Provider struct{ api *vendorapi.API }

var _ notifyq.Provider = (*Provider)(nil)

// sidLength counts a SID's two letters and 32 digits.
const sidLength = 34

// The range of Twilio's ValidityPeriod.
const (
	minValidity = time.Second
	maxValidity = 10 * time.Hour
)

var sidForm = regexp.MustCompile(`^(AC|SK)[0-9a-fA-F]{32}$`)

// New validates cfg and returns a Provider without connecting. If a field is invalid, it returns a
// *notifyq.InvalidError that names the field but omits its value.
func New(cfg Config) (*Provider, error) {
	api := vendorapi.New("twilio", responses, parseResponse)
	api.UseTransport(cfg.Transport)
	api.Message = vendorapi.ErrorMessage
	api.WaitInBody = retryDelay

	var err error
	cfg.URL, err = api.Endpoint(cfg.URL, DefaultURL)
	if err != nil {
		return nil, err
	}

	if err := api.Secret("Secret", &cfg.Secret); err != nil {
		return nil, err
	}

	switch {
	case !isSID(cfg.Account, "AC"):
		return nil, api.Invalid("Account", "must be AC followed by 32 hexadecimal digits")
	case cfg.KeySID != "" && !isSID(cfg.KeySID, "SK"):
		return nil, api.Invalid("KeySID", "must be SK followed by 32 hexadecimal digits")
	case cfg.From == "" || strings.TrimSpace(cfg.From) != cfg.From:
		return nil, api.Invalid("From", "must be a phone number, short code, sender ID or messaging service SID")
	case cfg.StatusURL != "" && !isWebURL(cfg.StatusURL):
		return nil, api.Invalid("StatusURL", "must be a URL that Twilio can reach")
	}

	api.Build = cfg.buildRequest
	return &Provider{api: api}, nil
}

func isSID(text, prefix string) bool {
	return sidForm.MatchString(text) && strings.HasPrefix(text, prefix)
}

func isWebURL(text string) bool {
	u, err := url.Parse(text)
	if err != nil {
		return false
	}
	return (u.Scheme == "https" || u.Scheme == "http") && u.Hostname() != ""
}

// Check validates a payload without sending it. The error wraps a *notifyq.InvalidError that names the field and the
// rule but omits the value.
func Check(payload json.RawMessage) error {
	_, err := sms.Parse(payload, size.TwilioCharacters)
	return err
}

func init() { core.RegisterCheck(Check) }

// CheckPayload is [Check], for users.Open.
func (*Provider) CheckPayload(payload json.RawMessage) error { return Check(payload) }

// DefaultTimeout is one minute, because retrying a slow call can send a duplicate. See notifyq.ProviderConfig.
func (*Provider) DefaultTimeout() time.Duration { return time.Minute }

// Deliver sends one message to one number. See [docs/providers/twilio.md] for how responses are classified.
//
// [docs/providers/twilio.md]: https://github.com/notifyq/notifyq/blob/main/docs/providers/twilio.md
func (p *Provider) Deliver(ctx context.Context, d notifyq.Delivery) (notifyq.Receipt, error) {
	return p.api.DeliverMessage(ctx, d, members.Text)
}

// CloseIdleConnections closes idle connections, which otherwise time out after 90 s.
func (p *Provider) CloseIdleConnections() { p.api.Transport.CloseIdleConnections() }

func (c Config) buildRequest(ctx context.Context, delivery notifyq.Delivery) (*http.Request, error) {
	text, err := sms.Of(delivery, size.TwilioCharacters)
	if err != nil {
		return nil, err
	}

	form := url.Values{"To": {delivery.Recipient}, "Body": {text}}
	if strings.HasPrefix(c.From, "MG") && len(c.From) == sidLength {
		form.Set("MessagingServiceSid", c.From)
	} else {
		form.Set("From", c.From)
	}

	if seconds, ok := vendorapi.TTL(delivery, minValidity, maxValidity); ok {
		form.Set("ValidityPeriod", strconv.Itoa(seconds))
	}
	if c.StatusURL != "" {
		form.Set("StatusCallback", c.statusURL(delivery.Key.String()))
	}

	req, err := vendorapi.PostForm(ctx, c.URL+"/2010-04-01/Accounts/"+c.Account+"/Messages.json", form.Encode())
	if err != nil {
		return nil, err
	}

	user := c.KeySID
	if user == "" {
		user = c.Account
	}

	req.SetBasicAuth(user, c.Secret)
	return req, nil
}

// statusURL preserves the existing query.
func (c Config) statusURL(key string) string {
	u, _ := url.Parse(c.StatusURL) // New has parsed it
	if u.RawQuery != "" {
		u.RawQuery += "&"
	}
	u.RawQuery += "notifyq=" + key
	return u.String()
}

func parseResponse(_ http.Header, body []byte) (id, code string) {
	var found struct {
		SID  string
		Code json.Number
	}
	_ = json.Unmarshal(body, &found) // a malformed body leaves the fields empty
	return found.SID, found.Code.String()
}

// retryDelay returns the documented duration of a conversationLimit, which has no Retry-After header.
func retryDelay(body []byte) time.Duration {
	if _, code := parseResponse(nil, body); code == conversationLimit {
		return 30 * time.Second
	}
	return 0
}
