// Package twilio delivers notifications as text messages through the API of Twilio.
//
//	sms, err := twilio.New(twilio.Config{
//		Account: "AC…", Secret: os.Getenv("TWILIO_AUTH_TOKEN"), From: "+15550100", StatusURL: "https://shop.example/twilio",
//	})
//
// The payload is a JSON object with the member "text", of at most 1,600 characters; "body" is another name for it. Other members are left
// aside. The recipient is a number as E.164 has it: +15550100.
//
// # Not once
//
// Twilio has no idempotency keys. After a request without an answer, and after a 5xx, nobody knows whether the message goes out. That is
// ambiguous: it is sent again, maybe for the second time, or given up, as the notification's OnAmbiguous says.
//
// # Receipts
//
// Twilio reports to StatusURL what becomes of a message. The delivery key is in the query, as "notifyq". The receipt's ProviderID is the
// message's SID.
//
// # Not tried
//
// The package was tested against answers as Twilio documents them, and never against the real service: neither its limits nor messaging
// services, nor its regions. WhatsApp and media are not supported.
package twilio

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"regexp"
	"strings"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/providers/internal/sms"
	"github.com/notifyq/notifyq/providers/internal/vendorapi"
)

const (
	// DefaultURL is where Twilio's API is.
	DefaultURL = "https://api.twilio.com"
	// maxCharacters is Twilio's limit, in as many segments as it takes.
	maxCharacters = 1600
)

// Config is what New needs. Account, Secret and From are required.
type Config struct {
	// Account is the account's SID, AC….
	Account string
	// KeySID is that of an API key, SK…. Empty means that Secret is the account's auth token.
	KeySID string
	// Secret is the API key's, or the auth token.
	Secret string `json:"-"`
	// From is the sender: a number, a short code, a name, or the SID of a messaging service, MG….
	From string
	// StatusURL is where Twilio reports what becomes of a message. The query gets the delivery key. Empty asks for no reports.
	StatusURL string `json:"-"`
	// URL replaces DefaultURL, for a region or in tests.
	URL string `json:"-"`
}

// Format prints no secret, whatever the verb.
func (Config) Format(f fmt.State, _ rune) { _, _ = io.WriteString(f, "twilio") }

// Provider sends text messages. It is safe for concurrent use.
type Provider struct{ api *vendorapi.API }

var _ notifyq.Provider = (*Provider)(nil)

var sid = regexp.MustCompile(`^(AC|SK)[0-9a-fA-F]{32}$`)

// New checks the configuration and connects to nothing. The error for a bad field is a *notifyq.InvalidError, which
// names it and never shows its value.
func New(cfg Config) (*Provider, error) {
	api := vendorapi.New("twilio", answers, read)
	var err error
	if cfg.URL, err = api.Endpoint(cfg.URL, DefaultURL); err != nil {
		return nil, err
	}
	if err := api.Secret("Secret", cfg.Secret); err != nil {
		return nil, err
	}
	status, err := url.Parse(cfg.StatusURL)
	switch {
	case !sid.MatchString(cfg.Account) || cfg.Account[:2] != "AC":
		return nil, api.Invalid("Account", "must be AC followed by 32 hexadecimal digits")
	case cfg.KeySID != "" && (!sid.MatchString(cfg.KeySID) || cfg.KeySID[:2] != "SK"):
		return nil, api.Invalid("KeySID", "must be SK followed by 32 hexadecimal digits")
	case cfg.From == "" || strings.TrimSpace(cfg.From) != cfg.From:
		return nil, api.Invalid("From", "must be a phone number, short code, sender ID or messaging service SID")
	case cfg.StatusURL != "" && (err != nil || status.Scheme != "https" && status.Scheme != "http" || status.Hostname() == ""):
		return nil, api.Invalid("StatusURL", "must be a URL that Twilio can reach")
	}
	api.Build = cfg.request
	return &Provider{api}, nil
}

// Check tells whether a payload can be delivered: nil, or an error that has a *notifyq.InvalidError inside. It names the member and
// the rule that it breaks, and never shows its value. Nothing is sent.
func Check(payload json.RawMessage) error {
	_, err := sms.Parse(payload, maxCharacters)
	return err
}

// Deliver sends one message to one number. docs/providers/twilio.md has the outcomes.
func (p *Provider) Deliver(ctx context.Context, d notifyq.Delivery) (notifyq.Receipt, error) {
	return p.api.Deliver(ctx, d)
}

// CloseIdleConnections closes the connections that no request is using. They close by themselves after 90 s.
func (p *Provider) CloseIdleConnections() { p.api.Transport.CloseIdleConnections() }

func (c Config) request(ctx context.Context, d notifyq.Delivery) (*http.Request, error) {
	text, err := sms.Of(d, maxCharacters)
	if err != nil {
		return nil, err
	}
	form := url.Values{"To": {d.Recipient}, "Body": {text}}
	if strings.HasPrefix(c.From, "MG") && len(c.From) == 34 {
		form.Set("MessagingServiceSid", c.From)
	} else {
		form.Set("From", c.From)
	}
	if c.StatusURL != "" {
		form.Set("StatusCallback", c.statusURL(d.Key.String()))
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

// statusURL leaves the query that is there as it is.
func (c Config) statusURL(key string) string {
	u, _ := url.Parse(c.StatusURL) // New has parsed it
	if u.RawQuery != "" {
		u.RawQuery += "&"
	}
	u.RawQuery += "notifyq=" + key
	return u.String()
}

func read(_ http.Header, body []byte) (id, code string) {
	var found struct {
		SID  string
		Code json.Number
	}
	_ = json.Unmarshal(body, &found)
	return found.SID, found.Code.String()
}
