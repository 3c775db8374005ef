package mailgun

import (
	"bytes"
	"context"
	"errors"
	"maps"
	"mime/multipart"
	"net/http"
	"net/textproto"
	"slices"

	"github.com/notifyq/notifyq/message"
	"github.com/notifyq/notifyq/providers/internal/email"
	"github.com/notifyq/notifyq/providers/internal/emailapi"
	"github.com/notifyq/notifyq/providers/internal/payload"
	"github.com/notifyq/notifyq/providers/internal/vendorapi"
)

const maxOptionsBytes = 16 << 10

var limits = emailapi.Limits{Vendor: "Mailgun", MaxMB: 25, Other: checkOptions}

// checkOptions applies Mailgun's limit for headers and template variables together.
func checkOptions(e message.Email) error {
	size := 0
	field := "headers"
	if e.Template != nil {
		size = len(e.Template.Variables)
		field = "template.variables"
	}

	for name, value := range e.Headers {
		size += len(name) + len(value)
	}

	if size > maxOptionsBytes {
		return payload.Invalid(field, "must fit in Mailgun's limit of 16 KB for headers and variables")
	}
	return nil
}

func (c Config) buildRequest(ctx context.Context, baseURL string, m *email.Message) (*http.Request, error) {
	renameInlineFiles(m)

	size := len(m.Text) + len(m.HTML)
	for _, a := range m.Attachments {
		size += len(a.Content)
	}

	body := bytes.NewBuffer(make([]byte, 0, size+size/32+2048)) // with room for the other fields
	form := multipart.NewWriter(body)
	if err := writeForm(form, m); err != nil {
		return nil, errors.New("cannot encode the multipart form")
	}

	req, err := vendorapi.Post(ctx, baseURL+"/v3/"+c.Domain+"/messages", form.FormDataContentType(), body)
	if err != nil {
		return nil, err
	}

	req.SetBasicAuth("api", c.Key)
	return req, nil
}

func writeForm(form *multipart.Writer, m *email.Message) error {
	fields := formFields(m)
	for _, name := range slices.Sorted(maps.Keys(fields)) {
		if fields[name] == "" {
			continue
		}
		if err := form.WriteField(name, fields[name]); err != nil {
			return err
		}
	}

	for _, a := range m.Attachments {
		if err := writeAttachment(form, a); err != nil {
			return err
		}
	}

	return form.Close()
}

func formFields(m *email.Message) map[string]string {
	fields := map[string]string{
		"from":       emailapi.Join(m.From),
		"to":         emailapi.Join(m.To),
		"cc":         emailapi.Join(m.Cc...),
		"bcc":        emailapi.Join(m.Bcc...),
		"subject":    m.Subject,
		"h:Reply-To": emailapi.Join(m.ReplyTo...),
		"v:notifyq":  m.Key,
	}

	if m.Template != nil { // the template supplies the body, but may lack a subject
		fields["template"] = m.Template.ID
		fields["t:variables"] = string(m.Template.Variables)
	} else {
		fields["text"] = m.Text
		fields["html"] = m.HTML
	}

	for name, value := range m.Headers {
		fields["h:"+name] = value
	}
	return fields
}

func writeAttachment(form *multipart.Writer, a message.Attachment) error {
	field := "attachment"
	name := a.Name
	if a.ContentID != "" {
		field = "inline"
		name = a.ContentID // Mailgun uses the file name as the Content-ID
	}

	part, err := form.CreatePart(textproto.MIMEHeader{
		"Content-Disposition": {multipart.FileContentDisposition(field, name)},
		"Content-Type":        {a.Type},
	})
	if err != nil {
		return err
	}

	_, err = part.Write(a.Content)
	return err
}
