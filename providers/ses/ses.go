// Package ses delivers notifications as email through the API of Amazon SES, version 2.
//
//	email, err := ses.New(ses.Config{Region: "eu-central-1", From: "Shop <no-reply@shop.example>", ConfigurationSet: "shop"})
//
// The payload is that of all providers of email; see docs/providers.md. The package signs its requests itself and does without Amazon's SDK.
//
// # Accepted is not sent
//
// SES accepts a mail to an address on its suppression lists, returns an id, and drops the mail. The same happens to a mail whose template
// misses a variable. The job is SENT, and only the events of the configuration set tell.
//
// # Not once
//
// SES has no idempotency keys. After a request without an answer, and after a 5xx, nobody knows whether the mail goes out. That is
// ambiguous: it is sent again, maybe for the second time, or given up, as the notification's OnAmbiguous says.
//
// # Receipts
//
// Each mail has the delivery key as its tag "notifyq", which the events of a configuration set repeat. The receipt's ProviderID is SES's
// message id.
//
// # Not tried
//
// The package was tested against answers as Amazon documents them and against Amazon's examples of signatures, and never against the real
// service: neither its limits, its templates, configuration sets nor keys of roles.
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

// Config is what New needs. Region and From are required.
type Config struct {
	// Region is where the sender is verified: eu-central-1.
	Region string
	// From is a verified sender: "Shop <no-reply@shop.example>".
	From string
	// Credentials give the key for each request, so that those of roles can expire. session is empty for a key that does not. Nil takes
	// AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY and AWS_SESSION_TOKEN from the environment. No metadata service is asked.
	Credentials func(context.Context) (id, secret, session string, err error) `json:"-"`
	// ConfigurationSet names the one that publishes events. Empty is the sender's own.
	ConfigurationSet string
	// URL replaces the region's, for an endpoint in a private network or in tests.
	URL string `json:"-"`
}

// Format prints no secret, whatever the verb.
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

// New checks the configuration and connects to nothing. The error for a bad field is a *notifyq.InvalidError, which
// names it and never shows its value.
func New(cfg Config) (*Provider, error) {
	api := vendorapi.New("ses", answers, read)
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

// Check tells whether a payload can be delivered: nil, or an error that has a *notifyq.InvalidError inside. It names the member and
// the rule that it breaks, and never shows its value. Nothing is sent.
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

// Deliver sends one email to one recipient. docs/providers/ses.md has the outcomes.
func (p *Provider) Deliver(ctx context.Context, d notifyq.Delivery) (notifyq.Receipt, error) {
	return p.api.Deliver(ctx, d)
}

// CloseIdleConnections closes the connections that no request is using. They close by themselves after 90 s.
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
	return found.MessageID, code
}
