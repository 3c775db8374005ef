// Package vonage sends text messages through the Vonage (formerly Nexmo) SMS API.
//
//	sms, err := vonage.New(vonage.Config{Key: os.Getenv("VONAGE_API_KEY"), Secret: os.Getenv("VONAGE_API_SECRET"), From: "Shop"})
//
// The payload is a JSON object whose "text" field (alias "body") has at most 3,600 characters. Other fields are
// ignored. The recipient is an E.164 phone number, such as +15550100.
//
// # Duplicates
//
// Vonage has no idempotency keys. If a request gets no response or a 5xx, the outcome is ambiguous: the job's
// OnAmbiguous policy either retries it, risking a duplicate, or dead-letters it. The same applies when Vonage accepts
// only some parts of a long message.
//
// # Receipts
//
// The delivery key is sent as the client-ref, which Vonage includes in delivery receipts. Each part of a long message
// has its own delivery receipt. ProviderID is the ID of the first part.
//
// # Limitations
//
// The package is tested against documented responses, not against the live service. Limits, senders and multipart
// messages are unverified.
package vonage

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

const (
	// DefaultURL is the base URL of the Vonage SMS API.
	DefaultURL = "https://rest.nexmo.com"
	// maxStatusURLBytes is Vonage's limit for the callback parameter.
	maxStatusURLBytes = 100
)

// The range of Vonage's ttl parameter.
const (
	minTTL = 20 * time.Second
	maxTTL = 7 * 24 * time.Hour
)

// Config configures a Provider. Key, Secret and From are required.
type Config struct {
	// Key is the account's API key.
	Key string

	// Secret is the account's API secret.
	Secret string `json:"-"`

	// From is one of the account's phone numbers, or an alphanumeric sender ID in countries that allow it.
	From string

	// StatusURL optionally receives delivery receipts instead of the webhook in the account's settings.
	StatusURL string `json:"-"`

	// URL overrides DefaultURL, for example in tests.
	URL string `json:"-"`

	// Transport replaces the default HTTP transport, for example to use a proxy. It must not retry requests.
	Transport http.RoundTripper `json:"-"`
}

// Format implements fmt.Formatter. It prints only the provider's name, so that secrets stay out of logs.
func (Config) Format(f fmt.State, _ rune) { _, _ = io.WriteString(f, "vonage") }

// Provider sends text messages. It is safe for concurrent use.
type Provider struct{ api *vendorapi.API }

var _ notifyq.Provider = (*Provider)(nil)

// New validates cfg and returns a Provider without connecting. If a field is invalid, it returns a
// *notifyq.InvalidError that names the field but omits its value.
func New(cfg Config) (*Provider, error) {
	api := vendorapi.New("vonage", responses, parseResponse)
	api.UseTransport(cfg.Transport)
	api.Message = errorText

	if err := api.Secret("Key", &cfg.Key); err != nil {
		return nil, err
	}
	if err := api.Secret("Secret", &cfg.Secret); err != nil {
		return nil, err
	}
	if cfg.From == "" || strings.TrimSpace(cfg.From) != cfg.From {
		return nil, api.Invalid("From", "must be a phone number or a sender ID")
	}
	if cfg.StatusURL != "" && !isStatusURL(cfg.StatusURL) {
		return nil, api.Invalid("StatusURL", "must be a URL of at most 100 characters that Vonage can reach")
	}

	var err error
	cfg.URL, err = api.Endpoint(cfg.URL, DefaultURL)
	if err != nil {
		return nil, err
	}

	api.Build = cfg.buildRequest
	return &Provider{api: api}, nil
}

func isStatusURL(text string) bool {
	u, err := url.Parse(text)
	if err != nil {
		return false
	}

	isWeb := u.Scheme == "https" || u.Scheme == "http"
	return isWeb && u.Hostname() != "" && len(text) <= maxStatusURLBytes
}

// Check validates a payload without sending it. The error wraps a *notifyq.InvalidError that names the field and the
// rule but omits the value.
func Check(payload json.RawMessage) error {
	_, err := sms.Parse(payload, size.VonageCharacters)
	return err
}

func init() { core.RegisterCheck(Check) }

// CheckPayload is [Check], for users.Open.
func (*Provider) CheckPayload(payload json.RawMessage) error { return Check(payload) }

// DefaultTimeout is one minute, because retrying a slow call can send a duplicate. See notifyq.ProviderConfig.
func (*Provider) DefaultTimeout() time.Duration { return time.Minute }

// Deliver sends one text to one number. See [docs/providers/vonage.md] for how responses are classified.
//
// [docs/providers/vonage.md]: https://github.com/notifyq/notifyq/blob/main/docs/providers/vonage.md
func (p *Provider) Deliver(ctx context.Context, d notifyq.Delivery) (notifyq.Receipt, error) {
	return p.api.DeliverMessage(ctx, d, members.Text)
}

// CloseIdleConnections closes idle connections, which otherwise time out after 90 s.
func (p *Provider) CloseIdleConnections() { p.api.Transport.CloseIdleConnections() }

func (c Config) buildRequest(ctx context.Context, delivery notifyq.Delivery) (*http.Request, error) {
	text, err := sms.Of(delivery, size.VonageCharacters)
	if err != nil {
		return nil, err
	}

	form := url.Values{
		"from":       {strings.TrimPrefix(c.From, "+")},
		"to":         {strings.TrimPrefix(delivery.Recipient, "+")}, // Vonage's numbers have no plus
		"text":       {text},
		"type":       {"text"},
		"client-ref": {delivery.Key.String()},
	}

	if seconds, ok := vendorapi.TTL(delivery, minTTL, maxTTL); ok {
		form.Set("ttl", strconv.Itoa(seconds*1000))
	}
	if c.StatusURL != "" {
		form.Set("callback", c.StatusURL)
	}
	if !size.IsGSM(text) {
		form.Set("type", "unicode")
	}

	req, err := vendorapi.PostForm(ctx, c.URL+"/sms/json", form.Encode())
	if err != nil {
		return nil, err
	}

	req.SetBasicAuth(c.Key, c.Secret)
	return req, nil
}

// Statuses of a message's part.
const (
	statusAccepted         = "0"
	statusMissingParameter = "2"
	statusInvalidParameter = "3"
)

// result has an entry for each part of a long message.
type result struct {
	Messages []struct {
		ID     string `json:"message-id"`
		Status json.Number
		Error  string `json:"error-text"`
	}
}

func errorText(body []byte) string {
	var found result
	_ = json.Unmarshal(body, &found) // a malformed body leaves the fields empty
	for _, part := range found.Messages {
		if part.Error != "" {
			return part.Error
		}
	}
	return vendorapi.ErrorMessage(body)
}

// namesSetting matches an error text about a parameter that comes from Config.
var namesSetting = regexp.MustCompile(`(?i)\b(api_key|api_secret|username|password)\b|(^|missing |invalid |param\w*:? )\W?from\b`)

// parseResponse combines the statuses of all parts.
func parseResponse(_ http.Header, body []byte) (id, code string) {
	var found result
	if err := json.Unmarshal(body, &found); err != nil {
		return "", ""
	}

	accepted := 0
	for _, part := range found.Messages {
		onlyID := part.Status == "" && part.ID != "" && part.Error == ""
		if part.Status == statusAccepted || onlyID {
			accepted++
			continue
		}

		// The first refused part with a status gives the code.
		if code == "" {
			code = part.Status.String()
			badParameter := code == statusMissingParameter || code == statusInvalidParameter
			if badParameter && namesSetting.MatchString(part.Error) {
				code += ".setting"
			}
		}
	}

	switch accepted {
	case 0:
		return "", code
	case len(found.Messages):
		return found.Messages[0].ID, statusAccepted
	default:
		return "", codePartial
	}
}
