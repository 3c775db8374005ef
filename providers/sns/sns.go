// Package sns delivers notifications as text messages through Amazon SNS.
//
//	sms, err := sns.New(sns.Config{Region: "eu-central-1", From: "Shop", Type: sns.Transactional})
//
// The payload is a JSON object with the member "text", of at most 1,600 characters; "body" is another name for it. Other members are left
// aside. The recipient is a number as E.164 has it: +15550100. The package signs its requests itself and does without Amazon's SDK.
//
// # Accepted is not sent
//
// SNS accepts a message to a number that has opted out, or that would cost more than the account may spend, and drops it. The job is SENT, and
// only the delivery log in CloudWatch tells.
//
// # Not once
//
// SNS has no idempotency keys for text messages. After a request without an answer, and after a 5xx, nobody knows whether the message goes out.
// That is ambiguous: it is sent again, maybe for the second time, or given up, as the notification's OnAmbiguous says.
//
// # Receipts
//
// The delivery log knows a message by its id alone, which is the receipt's ProviderID. SNS has no field for a reference of ours. The delivery
// key goes out in the header amz-sdk-invocation-id, as the id of a call that Amazon's SDKs repeat, and does not come back.
//
// # Not tried
//
// The package was tested against answers as Amazon documents them and against Amazon's examples of signatures, and never against the real
// service: neither its limits, its senders nor keys of roles.
package sns

import (
	"context"
	"encoding/json"
	"encoding/xml"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"regexp"
	"strconv"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/providers/internal/awsapi"
	"github.com/notifyq/notifyq/providers/internal/sms"
	"github.com/notifyq/notifyq/providers/internal/vendorapi"
)

// maxCharacters is SNS's limit, in as many messages as it takes.
const maxCharacters = 1600

// The types of messages.
const (
	// Transactional is for codes and whatever else has to arrive.
	Transactional = "Transactional"
	// Promotional is cheaper in some countries.
	Promotional = "Promotional"
)

// Config is what New needs. Region is required.
type Config struct {
	// Region is one from which SNS sends text messages: eu-central-1.
	Region string
	// From is the sender: a number of the account's, or a name of 3 to 11 letters and digits. Empty leaves it to SNS.
	From string
	// Type is Transactional or Promotional. Empty is the account's, which begins as Promotional.
	Type string
	// Credentials give the key for each request, so that those of roles can expire. session is empty for a key that does not. Nil takes
	// AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY and AWS_SESSION_TOKEN from the environment. No metadata service is asked.
	Credentials func(context.Context) (id, secret, session string, err error) `json:"-"`
	// URL replaces the region's, for an endpoint in a private network or in tests.
	URL string `json:"-"`
}

// Format prints no secret, whatever the verb.
func (Config) Format(f fmt.State, _ rune) { _, _ = io.WriteString(f, "sns") }

// Provider sends text messages. It is safe for concurrent use.
type Provider struct{ api *vendorapi.API }

var _ notifyq.Provider = (*Provider)(nil)

// sender is a Config that New has checked.
type sender struct {
	Config
	signer awsapi.Signer
}

var (
	number = regexp.MustCompile(`^\+?[0-9]{5,14}$`)
	name   = regexp.MustCompile(`^[A-Za-z0-9]{3,11}$`)
	letter = regexp.MustCompile(`[A-Za-z]`)
)

// New checks the configuration and connects to nothing. The error for a bad field is a *notifyq.InvalidError, which
// names it and never shows its value.
func New(cfg Config) (*Provider, error) {
	api := vendorapi.New("sns", answers, read)
	signer, err := awsapi.NewSigner(api, "sns", cfg.Region, cfg.Credentials)
	if err != nil {
		return nil, err
	}
	switch {
	case cfg.From != "" && !number.MatchString(cfg.From) && (!name.MatchString(cfg.From) || !letter.MatchString(cfg.From)):
		return nil, api.Invalid("From", "must be a phone number, or a sender ID of 3 to 11 letters and digits")
	case cfg.Type != "" && cfg.Type != Transactional && cfg.Type != Promotional:
		return nil, api.Invalid("Type", "must be Transactional or Promotional")
	}
	if cfg.URL, err = api.Endpoint(cfg.URL, "https://sns."+cfg.Region+".amazonaws.com"); err != nil {
		return nil, err
	}
	api.Build = sender{cfg, signer}.request
	return &Provider{api}, nil
}

// Check tells whether a payload can be delivered: nil, or an error that has a *notifyq.InvalidError inside. It names the member and
// the rule that it breaks, and never shows its value. Nothing is sent.
func Check(payload json.RawMessage) error {
	_, err := sms.Parse(payload, maxCharacters)
	return err
}

// Deliver sends one message to one number. docs/providers/sns.md has the outcomes.
func (p *Provider) Deliver(ctx context.Context, d notifyq.Delivery) (notifyq.Receipt, error) {
	return p.api.Deliver(ctx, d)
}

// CloseIdleConnections closes the connections that no request is using. They close by themselves after 90 s.
func (p *Provider) CloseIdleConnections() { p.api.Transport.CloseIdleConnections() }

func (s sender) request(ctx context.Context, d notifyq.Delivery) (*http.Request, error) {
	text, err := sms.Of(d, maxCharacters)
	if err != nil {
		return nil, err
	}
	form := url.Values{"Action": {"Publish"}, "Version": {"2010-03-31"}, "PhoneNumber": {d.Recipient}, "Message": {text}}
	attributes := 0
	set := func(name, value string) {
		attributes++
		entry := "MessageAttributes.entry." + strconv.Itoa(attributes)
		form.Set(entry+".Name", name)
		form.Set(entry+".Value.DataType", "String")
		form.Set(entry+".Value.StringValue", value)
	}
	switch {
	case s.From == "":
	case number.MatchString(s.From):
		set("AWS.MM.SMS.OriginationNumber", s.From)
	default:
		set("AWS.SNS.SMS.SenderID", s.From)
	}
	if s.Type != "" {
		set("AWS.SNS.SMS.SMSType", s.Type)
	}
	req, err := vendorapi.PostForm(ctx, s.URL+"/", form.Encode())
	if err != nil {
		return nil, err
	}
	req.Header.Del("Accept") // what SNS documents is XML
	req.Header.Set("Amz-Sdk-Invocation-Id", d.Key.String())
	return req, s.signer.Sign(ctx, req)
}

func read(_ http.Header, body []byte) (id, code string) {
	var found struct {
		ID   string `xml:"PublishResult>MessageId"`
		Code string `xml:"Error>Code"`
	}
	_ = xml.Unmarshal(body, &found)
	return found.ID, found.Code
}
