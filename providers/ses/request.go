package ses

import (
	"context"
	"maps"
	"net/http"
	"slices"

	"github.com/notifyq/notifyq/internal/cloud/awsauth"
	"github.com/notifyq/notifyq/message"
	"github.com/notifyq/notifyq/providers/internal/email"
	"github.com/notifyq/notifyq/providers/internal/email/render"
	"github.com/notifyq/notifyq/providers/internal/emailapi"
	"github.com/notifyq/notifyq/providers/internal/payload"
)

var limits = emailapi.Limits{
	Vendor:  "Amazon SES",
	MaxMB:   40,
	ASCII:   true,
	Blocked: emailapi.Executables,
	Other:   checkTemplated,
}

// checkTemplated applies the limits of API fields that only emails with a template use.
func checkTemplated(e message.Email) error {
	const (
		maxHeaders = 15
		maxBytes   = 78
		rule       = "must be at most 78 bytes with an Amazon SES template"
	)

	if e.Template == nil {
		return nil
	}
	if len(e.Headers) > maxHeaders {
		return payload.Invalid("headers", "must have at most 15 entries with an Amazon SES template")
	}

	for i, a := range e.Attachments {
		switch {
		case len(a.Type) > maxBytes:
			return emailapi.InvalidAttachment(i, "type", rule)
		case len(a.ContentID) > maxBytes:
			return emailapi.InvalidAttachment(i, "contentId", rule)
		}
	}
	return nil
}

type requestBody struct {
	FromEmailAddress     string   `json:",omitempty"`
	ReplyToAddresses     []string `json:",omitempty"`
	Destination          destination
	Content              content
	EmailTags            []pair
	ConfigurationSetName string `json:",omitempty"`
}

type destination struct {
	ToAddresses  []string
	CcAddresses  []string `json:",omitempty"`
	BccAddresses []string `json:",omitempty"`
}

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
	RawContent              []byte // in base64
	FileName                string
	ContentType             string
	ContentDisposition      string
	ContentID               string `json:"ContentId,omitempty"`
	ContentTransferEncoding string // the default, 7bit, corrupts binary files
}

type requestBuilder struct {
	configurationSet string
	signer           awsauth.Signer
}

func (r requestBuilder) buildRequest(ctx context.Context, baseURL string, msg *email.Message) (*http.Request, error) {
	body := requestBody{
		Destination: destination{
			ToAddresses:  emailapi.Addresses(msg.To),
			CcAddresses:  emailapi.Addresses(msg.Cc...),
			BccAddresses: emailapi.Addresses(msg.Bcc...),
		},
		EmailTags:            []pair{{Name: "notifyq", Value: msg.Key}},
		ConfigurationSetName: r.configurationSet,
	}

	var files emailapi.Files
	if msg.Template != nil {
		body.FromEmailAddress = emailapi.Join(msg.From)
		body.ReplyToAddresses = emailapi.Addresses(msg.ReplyTo...)
		body.Content.Template = newTemplate(msg, &files)
	} else {
		rendered := render.Message(msg.DefaultID(), *msg)
		body.Content.Raw = &raw{Data: files.Add(rendered)}
	}

	req, err := files.PostJSON(ctx, baseURL+"/v2/email/outbound-emails", body)
	if err != nil {
		return nil, err
	}

	if err := r.signer.Sign(ctx, req); err != nil {
		return nil, err
	}
	return req, nil
}

// newTemplate omits the subject and body, which the template supplies.
func newTemplate(m *email.Message, files *emailapi.Files) *template {
	t := &template{TemplateName: m.Template.ID, TemplateData: string(m.Template.Variables)}
	for _, name := range slices.Sorted(maps.Keys(m.Headers)) {
		t.Headers = append(t.Headers, pair{Name: name, Value: m.Headers[name]})
	}

	for _, a := range m.Attachments {
		disposition := "ATTACHMENT"
		if a.ContentID != "" {
			disposition = "INLINE"
		}
		t.Attachments = append(t.Attachments, attachment{
			RawContent:              files.Attach(m, a),
			FileName:                a.Name,
			ContentType:             a.Type,
			ContentDisposition:      disposition,
			ContentID:               a.ContentID,
			ContentTransferEncoding: "BASE64",
		})
	}
	return t
}
