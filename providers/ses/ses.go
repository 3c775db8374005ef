// Package ses sends email through the Amazon SES v2 API.
//
//	email, err := ses.New(ses.Config{Region: "eu-central-1", From: "Shop <no-reply@shop.example>", ConfigurationSet: "shop"})
//
// It accepts the email payload described in docs/providers/payloads.md. The package does not depend on the AWS SDK.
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
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/mail"
	"slices"
	"strings"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/providers/internal/awsapi"
	"github.com/notifyq/notifyq/providers/internal/email"
	"github.com/notifyq/notifyq/providers/internal/email/render"
	"github.com/notifyq/notifyq/providers/internal/payload"
	"github.com/notifyq/notifyq/providers/internal/vendorapi"
)

// Config configures a Provider. Region and From are required.
type Config struct {
	// Region is the AWS region in which the sender is verified, such as eu-central-1.
	Region string
	// From is a verified sender: "Shop <no-reply@shop.example>".
	From string
	// Credentials is called for every request, so it can return temporary credentials. session is empty for long-term
	// credentials. The default reads the environment variables AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY and
	// AWS_SESSION_TOKEN; it never queries the instance metadata service.
	Credentials func(context.Context) (id, secret, session string, err error) `json:"-"`
	// ConfigurationSet is the configuration set that publishes events. If it is empty, the sender's default applies.
	ConfigurationSet string
	// URL overrides the regional endpoint, for example with a VPC endpoint.
	URL string `json:"-"`
}

// Format implements fmt.Formatter. It prints only the provider's name, so that secrets stay out of logs.
func (Config) Format(f fmt.State, _ rune) { _, _ = io.WriteString(f, "ses") }

// Provider sends email. It is safe for concurrent use.
type Provider struct{ api *vendorapi.API }

var _ notifyq.Provider = (*Provider)(nil)

// sender is a Config that New has checked.
type sender struct {
	Config
	from   mail.Address
	signer awsapi.Signer
}

// New validates cfg and returns a Provider without connecting. If a field is invalid, it returns a
// *notifyq.InvalidError that names the field but omits its value.
func New(cfg Config) (*Provider, error) {
	api := vendorapi.New("ses", responses, read)
	signer, err := awsapi.NewSigner(api, "ses", cfg.Region, cfg.Credentials)
	if err != nil {
		return nil, err
	}
	from, err := email.ParseSender(cfg.From)
	if err != nil {
		return nil, api.Invalid("From", err.Error())
	}
	if cfg.URL, err = api.Endpoint(cfg.URL, "https://email."+cfg.Region+".amazonaws.com"); err != nil {
		return nil, err
	}
	api.Build = sender{cfg, from, signer}.request
	return &Provider{api}, nil
}

// Check validates a payload without sending it. The error wraps a *notifyq.InvalidError that names the field and the
// rule but omits the value.
func Check(payload json.RawMessage) error {
	letter, err := email.Parse(payload)
	if err != nil {
		return err
	}
	return checkReplyTo(letter)
}

// checkReplyTo refuses what needs SMTPUTF8, which SES does not speak.
func checkReplyTo(letter email.Payload) error {
	if letter.ReplyTo.UTF8 {
		return payload.Invalid("replyTo", "must be ASCII before the @: Amazon SES does not support SMTPUTF8")
	}
	return nil
}

// Deliver sends one email to one recipient. See docs/providers/ses.md for how responses are classified.
func (p *Provider) Deliver(ctx context.Context, d notifyq.Delivery) (notifyq.Receipt, error) {
	return p.api.Deliver(ctx, d)
}

// CloseIdleConnections closes idle connections, which otherwise time out after 90 s.
func (p *Provider) CloseIdleConnections() { p.api.Transport.CloseIdleConnections() }

type message struct {
	FromEmailAddress     string   `json:",omitempty"`
	ReplyToAddresses     []string `json:",omitempty"`
	Destination          destination
	Content              content
	EmailTags            []pair
	ConfigurationSetName string `json:",omitempty"`
}

type destination struct{ ToAddresses []string }

type content struct {
	Raw      *raw      `json:",omitempty"`
	Template *template `json:",omitempty"`
}

type raw struct{ Data []byte } // in base64

type template struct {
	TemplateName string
	TemplateData string
	Headers      []pair       `json:",omitempty"`
	Attachments  []attachment `json:",omitempty"`
}

type pair struct{ Name, Value string }

type attachment struct {
	RawContent         []byte // in base64
	FileName           string
	ContentType        string
	ContentDisposition string
	ContentID          string `json:"ContentId,omitempty"`
}

func (s sender) request(ctx context.Context, d notifyq.Delivery) (*http.Request, error) {
	to, letter, err := email.Of(d)
	if err != nil {
		return nil, err
	}
	if !email.IsASCII(to) {
		return nil, errors.New("recipient must be ASCII before the @: Amazon SES does not support SMTPUTF8")
	}
	if err := checkReplyTo(letter); err != nil {
		return nil, err
	}
	m := message{
		Destination: destination{[]string{to}}, EmailTags: []pair{{"notifyq", d.Key.String()}}, ConfigurationSetName: s.ConfigurationSet,
	}
	if letter.Template != nil {
		m.FromEmailAddress, m.Content.Template = s.from.String(), fill(letter)
		if letter.ReplyTo.Wire != "" {
			m.ReplyToAddresses = []string{letter.ReplyTo.Wire}
		}
	} else {
		_, domain, _ := strings.Cut(s.from.Address, "@")
		whole, err := render.Message(d.Key.String()+"@"+domain, s.from, to, letter)
		if err != nil {
			return nil, errors.New("cannot render the message")
		}
		m.Content.Raw = &raw{whole}
	}
	req, err := vendorapi.PostJSON(ctx, s.URL+"/v2/email/outbound-emails", m)
	if err != nil {
		return nil, err
	}
	return req, s.signer.Sign(ctx, req)
}

// fill leaves out the payload's subject and text: a template has its own.
func fill(letter email.Payload) *template {
	t := &template{TemplateName: letter.Template.ID, TemplateData: string(letter.Template.Variables)}
	for name, value := range letter.Headers {
		t.Headers = append(t.Headers, pair{name, value})
	}
	slices.SortFunc(t.Headers, func(a, b pair) int { return strings.Compare(a.Name, b.Name) })
	for _, a := range letter.Attachments {
		disposition := "ATTACHMENT"
		if a.ContentID != "" {
			disposition = "INLINE"
		}
		t.Attachments = append(t.Attachments, attachment{a.Content, a.Name, a.Type, disposition, a.ContentID})
	}
	return t
}

// read finds the code of an error where Amazon's services may put it: in the header or in the body, with a namespace before it or a URL
// after it (https://smithy.io/2.0/aws/protocols/aws-restjson1-protocol.html#operation-error-serialization).
func read(header http.Header, body []byte) (id, code string) {
	var found struct {
		MessageID, Message, Code string
		Type                     string `json:"__type"`
	}
	_ = json.Unmarshal(body, &found)
	code, _, _ = strings.Cut(cmp.Or(header.Get("X-Amzn-Errortype"), found.Code, found.Type), ":")
	code = code[strings.Index(code, "#")+1:]
	if code == "MessageRejected" && strings.Contains(found.Message, "address is not verified") {
		code = unverified
	}
	if code == "NotFoundException" && strings.Contains(strings.ToLower(found.Message), "configuration set") {
		code = noConfigurationSet
	}
	return found.MessageID, code
}
