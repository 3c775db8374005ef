package postmark

import (
	"context"
	"encoding/json"
	"maps"
	"net/http"
	"slices"
	"strconv"
	"strings"

	"github.com/notifyq/notifyq/message"
	"github.com/notifyq/notifyq/providers/internal/email"
	"github.com/notifyq/notifyq/providers/internal/emailapi"
	"github.com/notifyq/notifyq/providers/internal/payload"
)

const maxBodyBytes = 5 << 20

var limits = emailapi.Limits{
	Vendor: "Postmark",
	MaxMB:  10,
	ASCII:  true,
	Other:  checkBodies,
	Blocked: strings.Fields(`bat bin chm com cpl crt exe hlp hta inf ins isp jse lnk mdb msc msi msp mst pcd pif reg scr sct shs
		vba vbe vbs wsf wsh wsl`),
}

func checkBodies(e message.Email) error {
	const rule = "must fit in Postmark's limit of 5 MB per body"
	switch {
	case len(e.Text) > maxBodyBytes:
		return payload.Invalid("text", rule)
	case len(e.HTML) > maxBodyBytes:
		return payload.Invalid("html", rule)
	}
	return nil
}

type requestBody struct {
	From          string
	To            string
	Cc, Bcc       string            `json:",omitempty"`
	Subject       string            `json:",omitempty"`
	TextBody      string            `json:",omitempty"`
	HTMLBody      string            `json:"HtmlBody,omitempty"`
	ReplyTo       string            `json:",omitempty"`
	Headers       []header          `json:",omitempty"`
	Attachments   []attachment      `json:",omitempty"`
	MessageStream string            `json:",omitempty"`
	TemplateID    int64             `json:"TemplateId,omitempty"`
	TemplateAlias string            `json:",omitempty"`
	TemplateModel json.RawMessage   `json:",omitempty"`
	Metadata      map[string]string // comes back in webhooks
}

type header struct{ Name, Value string }

type attachment struct {
	Name        string
	Content     []byte // in base64
	ContentType string
	ContentID   string `json:",omitempty"`
}

func (c Config) newRequestBody(m *email.Message, files *emailapi.Files) requestBody {
	body := requestBody{
		From:          emailapi.Join(m.From),
		To:            emailapi.Join(m.To),
		Cc:            emailapi.Join(m.Cc...),
		Bcc:           emailapi.Join(m.Bcc...),
		ReplyTo:       emailapi.Join(m.ReplyTo...),
		MessageStream: c.Stream,
		Metadata:      map[string]string{"notifyq": m.Key},
	}

	for _, name := range slices.Sorted(maps.Keys(m.Headers)) {
		body.Headers = append(body.Headers, header{name, m.Headers[name]})
	}

	for _, a := range m.Attachments {
		file := attachment{Name: a.Name, Content: files.Attach(m, a), ContentType: a.Type}
		if a.ContentID != "" {
			file.ContentID = "cid:" + a.ContentID
		}
		body.Attachments = append(body.Attachments, file)
	}

	if t := m.Template; t == nil {
		body.Subject = m.Subject
		body.TextBody = m.Text
		body.HTMLBody = m.HTML
	} else if id, err := strconv.ParseInt(t.ID, 10, 64); err == nil {
		body.TemplateID = id
		body.TemplateModel = t.Variables
	} else {
		body.TemplateAlias = t.ID
		body.TemplateModel = t.Variables
	}

	return body
}

func (c Config) request(ctx context.Context, baseURL string, m *email.Message) (*http.Request, error) {
	path := "/email"
	if m.Template != nil {
		path = "/email/withTemplate"
	}
	var files emailapi.Files
	return c.authorize(files.PostJSON(ctx, baseURL+path, c.newRequestBody(m, &files)))
}

func (c Config) authorize(req *http.Request, err error) (*http.Request, error) {
	if err == nil {
		req.Header.Set("X-Postmark-Server-Token", c.Token)
	}
	return req, err
}
