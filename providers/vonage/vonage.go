// Package vonage delivers notifications as text messages through the SMS API of Vonage, once Nexmo.
//
//	sms, err := vonage.New(vonage.Config{Key: os.Getenv("VONAGE_API_KEY"), Secret: os.Getenv("VONAGE_API_SECRET"), From: "Shop"})
//
// The payload is a JSON object with the member "text", of at most 3,600 characters; "body" is another name for it. Other members are left
// aside. The recipient is a number as E.164 has it: +15550100.
//
// # Not once
//
// Vonage has no idempotency keys. After a request without an answer, and after a 5xx, nobody knows whether the message goes out. The same holds
// for a long text of which Vonage took some parts alone. That is ambiguous: it is sent again, maybe for the second time, or given up, as the
// notification's OnAmbiguous says.
//
// # Receipts
//
// Each message has the delivery key as its client-ref, which Vonage's delivery receipts repeat. A long text has a receipt for each part. The
// receipt's ProviderID is the id of the first.
//
// # Not tried
//
// The package was tested against answers as Vonage documents them, and never against the real service: neither its limits, its senders nor
// texts of several parts.
package vonage

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strings"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/providers/internal/sms"
	"github.com/notifyq/notifyq/providers/internal/vendorapi"
)

const (
	// DefaultURL is where Vonage's SMS API is.
	DefaultURL = "https://rest.nexmo.com"
	// maxCharacters is what resellers name. Vonage documents no limit, and refuses what it finds too long.
	maxCharacters = 3600
)

// Config is what New needs. All but URL are required.
type Config struct {
	// Key is the account's API key.
	Key string
	// Secret is the account's API secret.
	Secret string `json:"-"`
	// From is the sender: a number of the account's, or a name where countries allow one.
	From string
	// URL replaces DefaultURL, in tests.
	URL string `json:"-"`
}

// Format prints no secret, whatever the verb.
func (Config) Format(f fmt.State, _ rune) { _, _ = io.WriteString(f, "vonage") }

// Provider sends text messages. It is safe for concurrent use.
type Provider struct{ api *vendorapi.API }

var _ notifyq.Provider = (*Provider)(nil)

// New checks the configuration and connects to nothing. The error for a bad field is a *notifyq.InvalidError, which
// names it and never shows its value.
func New(cfg Config) (*Provider, error) {
	api := vendorapi.New("vonage", answers, read)
	if err := api.Secret("Key", cfg.Key); err != nil {
		return nil, err
	}
	if err := api.Secret("Secret", cfg.Secret); err != nil {
		return nil, err
	}
	if cfg.From == "" || strings.TrimSpace(cfg.From) != cfg.From {
		return nil, api.Invalid("From", "must be a phone number or a sender ID")
	}
	var err error
	if cfg.URL, err = api.Endpoint(cfg.URL, DefaultURL); err != nil {
		return nil, err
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

// Deliver sends one text to one number. docs/providers/vonage.md has the outcomes.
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
	form := url.Values{
		"from": {strings.TrimPrefix(c.From, "+")}, "to": {strings.TrimPrefix(d.Recipient, "+")}, // Vonage's numbers have no plus
		"text": {text}, "type": {"text"}, "client-ref": {d.Key.String()},
	}
	if strings.ContainsFunc(text, isOutsideGSM) {
		form.Set("type", "unicode")
	}
	req, err := vendorapi.PostForm(ctx, c.URL+"/sms/json", form.Encode())
	if err != nil {
		return nil, err
	}
	req.SetBasicAuth(c.Key, c.Secret)
	return req, nil
}

// gsm are the characters that fit into a text of 160: https://developer.vonage.com/messaging/sms/guides/concatenation-and-encoding.
const gsm = "\n\r !\"#$%&'()*+,-./0123456789:;<=>?@ABCDEFGHIJKLMNOPQRSTUVWXYZ[\\]^_abcdefghijklmnopqrstuvwxyz{|}~" +
	"¡£¤¥§¿ÄÅÆÇÉÑÖØÜßàäåæèéìñòöøùüΓΔΘΛΞΠΣΦΨΩ€"

func isOutsideGSM(r rune) bool { return !strings.ContainsRune(gsm, r) }

// read sums up the statuses of all parts.
func read(_ http.Header, body []byte) (id, code string) {
	var found struct {
		Messages []struct {
			ID     string `json:"message-id"`
			Status json.Number
		}
	}
	if json.Unmarshal(body, &found) != nil || len(found.Messages) == 0 {
		return "", ""
	}
	taken := 0
	for _, part := range found.Messages {
		if part.Status == "0" {
			taken++
		} else if code == "" {
			code = part.Status.String()
		}
	}
	switch taken {
	case 0:
		return "", code
	case len(found.Messages):
		return found.Messages[0].ID, "0"
	default:
		return "", partial
	}
}
