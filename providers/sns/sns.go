// Package sns delivers notifications as text messages through Amazon SNS.
//
//	sms, err := sns.New(sns.Config{Region: "eu-central-1", From: "Shop", Type: sns.Transactional})
//
// The payload is a JSON object whose "text" field (alias "body") has at most 1,600 characters. Other fields are
// ignored. The recipient is an E.164 phone number, such as +15550100.
//
// # Dropped messages
//
// SNS accepts and then drops a message if the number has opted out or the account's spending limit would be exceeded.
// The job is still marked sent; only the CloudWatch delivery log reports the failure.
//
// # Duplicates
//
// For SMS, SNS has no idempotency keys. If a request gets no response or a 5xx, the outcome is ambiguous: the job's
// OnAmbiguous policy either retries it, risking a duplicate, or dead-letters it.
//
// # Receipts
//
// The receipt's ProviderID is the message ID shown in the delivery log. SNS has no field for a client reference. The
// delivery key is sent in the amz-sdk-invocation-id header, but SNS does not report it back.
//
// # Limitations
//
// The package is tested against documented responses, not against the live service. Signing is tested against
// Amazon's examples. Limits, senders and role credentials are unverified.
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
	"strings"
	"time"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/cloud/awsauth"
	"github.com/notifyq/notifyq/internal/core"
	"github.com/notifyq/notifyq/internal/policy/members"
	"github.com/notifyq/notifyq/internal/wire/size"
	"github.com/notifyq/notifyq/providers/internal/awsapi"
	"github.com/notifyq/notifyq/providers/internal/sms"
	"github.com/notifyq/notifyq/providers/internal/vendorapi"
)

// Message types for Config.Type.
const (
	// Transactional is for critical messages, such as one-time codes.
	Transactional = "Transactional"
	// Promotional is cheaper in some countries.
	Promotional = "Promotional"
)

// Config configures a Provider. Region is required.
type Config struct {
	// Region is an AWS region with SMS support, such as eu-central-1.
	Region string

	// From is one of the account's phone numbers, or a sender ID of 3 to 11 letters and digits. By default SNS
	// chooses the sender.
	From string

	// Type is Transactional or Promotional. By default, high-priority jobs are Transactional, and other jobs use the
	// account's setting, which is initially Promotional.
	Type string

	// Credentials is called for every request, so it can return temporary credentials. session is empty for long-term
	// credentials. The default is the AWS SDK's credential chain: environment variables, profiles and IAM roles.
	Credentials func(context.Context) (id, secret, session string, err error) `json:"-"`

	// URL overrides the endpoint, for example with a VPC endpoint. By default, AWS_ENDPOINT_URL_SNS, AWS_USE_FIPS_ENDPOINT and
	// AWS_USE_DUALSTACK_ENDPOINT select it. URL is required if only AWS_ENDPOINT_URL is set. See
	// https://github.com/notifyq/notifyq/blob/main/docs/providers/ses.md#endpoints.
	URL string `json:"-"`

	// Transport replaces the default HTTP transport, for example to use a proxy. It must not retry requests.
	Transport http.RoundTripper `json:"-"`
}

// Format implements fmt.Formatter. It prints only the provider's name, so that secrets stay out of logs.
func (Config) Format(f fmt.State, _ rune) { _, _ = io.WriteString(f, "sns") }

// Provider sends text messages. It is safe for concurrent use.
type Provider struct{ api *vendorapi.API }

var _ notifyq.Provider = (*Provider)(nil)

// sender is a Config that New has checked.
type sender struct {
	Config
	signer awsauth.Signer
}

var (
	phoneNumberForm = regexp.MustCompile(`^\+?[0-9]{5,14}$`)
	senderIDForm    = regexp.MustCompile(`^[A-Za-z0-9]{3,11}$`)
	anyLetter       = regexp.MustCompile(`[A-Za-z]`)
)

// New validates cfg and returns a Provider without connecting. If a field is invalid, it returns a
// *notifyq.InvalidError that names the field but omits its value.
func New(cfg Config) (*Provider, error) {
	api := vendorapi.New("sns", responses, parseResponse)
	api.UseTransport(cfg.Transport)
	api.Message = func(body []byte) string { return decodeXML(body).Message }

	signer, err := awsapi.NewSigner(api, "sns", cfg.Region, cfg.Credentials)
	if err != nil {
		return nil, err
	}

	isSenderID := senderIDForm.MatchString(cfg.From) && anyLetter.MatchString(cfg.From)
	switch {
	case cfg.From != "" && !phoneNumberForm.MatchString(cfg.From) && !isSenderID:
		return nil, api.Invalid("From", "must be a phone number, or a sender ID of 3 to 11 letters and digits")
	case cfg.Type != "" && cfg.Type != Transactional && cfg.Type != Promotional:
		return nil, api.Invalid("Type", "must be Transactional or Promotional")
	}

	defaultURL, err := awsapi.DefaultURL(api, awsauth.SNS, cfg.Region, cfg.URL)
	if err != nil {
		return nil, err
	}

	cfg.URL, err = api.Endpoint(cfg.URL, defaultURL)
	if err != nil {
		return nil, err
	}

	api.Build = sender{Config: cfg, signer: signer}.buildRequest
	return &Provider{api: api}, nil
}

// Check validates a payload without sending it. The error wraps a *notifyq.InvalidError that names the field and the
// rule but omits the value.
func Check(payload json.RawMessage) error {
	_, err := sms.Parse(payload, size.SNSCharacters)
	return err
}

func init() { core.RegisterCheck(Check) }

// CheckPayload is [Check], for users.Open.
func (*Provider) CheckPayload(payload json.RawMessage) error { return Check(payload) }

// DefaultTimeout is one minute, because retrying a slow call can send a duplicate. See notifyq.ProviderConfig.
func (*Provider) DefaultTimeout() time.Duration { return time.Minute }

// Deliver sends one message to one number. See [docs/providers/sns.md] for how responses are classified.
//
// [docs/providers/sns.md]: https://github.com/notifyq/notifyq/blob/main/docs/providers/sns.md
func (p *Provider) Deliver(ctx context.Context, d notifyq.Delivery) (notifyq.Receipt, error) {
	return p.api.DeliverMessage(ctx, d, members.Text)
}

// CloseIdleConnections closes idle connections, which otherwise time out after 90 s.
func (p *Provider) CloseIdleConnections() { p.api.Transport.CloseIdleConnections() }

func (s sender) buildRequest(ctx context.Context, delivery notifyq.Delivery) (*http.Request, error) {
	text, err := sms.Of(delivery, size.SNSCharacters)
	if err != nil {
		return nil, err
	}

	form := url.Values{
		"Action":      {"Publish"},
		"Version":     {"2010-03-31"},
		"PhoneNumber": {delivery.Recipient},
		"Message":     {text},
	}

	attributes := 0
	addAttribute := func(name, value string) {
		attributes++
		entry := "MessageAttributes.entry." + strconv.Itoa(attributes)
		form.Set(entry+".Name", name)
		form.Set(entry+".Value.DataType", "String")
		form.Set(entry+".Value.StringValue", value)
	}

	switch {
	case phoneNumberForm.MatchString(s.From):
		addAttribute("AWS.MM.SMS.OriginationNumber", s.From)
	case s.From != "":
		addAttribute("AWS.SNS.SMS.SenderID", s.From)
	}

	if s.Type != "" {
		addAttribute("AWS.SNS.SMS.SMSType", s.Type)
	} else if delivery.Priority == notifyq.PriorityHigh {
		addAttribute("AWS.SNS.SMS.SMSType", Transactional)
	}

	req, err := vendorapi.PostForm(ctx, s.URL+"/", form.Encode())
	if err != nil {
		return nil, err
	}

	req.Header.Del("Accept") // SNS documents only XML
	req.Header.Set("Amz-Sdk-Invocation-Id", delivery.Key.String())

	if err := s.signer.Sign(ctx, req); err != nil {
		return nil, err
	}
	return req, nil
}

type response struct {
	ID      string `xml:"PublishResult>MessageId"`
	Code    string `xml:"Error>Code"`
	Message string `xml:"Error>Message"`
}

func decodeXML(body []byte) response {
	var r response
	_ = xml.Unmarshal(body, &r) // a malformed body leaves the fields empty
	return r
}

// namesSetting matches an error message about an attribute that comes from Config.
var namesSetting = regexp.MustCompile(`(?i)sender ?id|origination|SMSType`)

func parseResponse(_ http.Header, body []byte) (id, code string) {
	r := decodeXML(body)
	if strings.Contains(r.Code, "Parameter") && namesSetting.MatchString(r.Message) {
		return "", invalidSender
	}
	return r.ID, r.Code
}
