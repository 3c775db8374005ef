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
	Cc            string            `json:",omitempty"`
	Bcc           string            `json:",omitempty"`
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

func (c Config) newRequestBody(msg *email.Message, files *emailapi.Files) requestBody {
	body := requestBody{
		From:          emailapi.Join(msg.From),
		To:            emailapi.Join(msg.To),
		Cc:            emailapi.Join(msg.Cc...),
		Bcc:           emailapi.Join(msg.Bcc...),
		ReplyTo:       emailapi.Join(msg.ReplyTo...),
		MessageStream: c.Stream,
		Metadata:      map[string]string{"notifyq": msg.Key},
	}

	for _, name := range slices.Sorted(maps.Keys(msg.Headers)) {
		body.Headers = append(body.Headers, header{Name: name, Value: msg.Headers[name]})
	}

	for _, a := range msg.Attachments {
		file := attachment{Name: a.Name, Content: files.Attach(msg, a), ContentType: a.Type}
		if a.ContentID != "" {
			file.ContentID = "cid:" + a.ContentID
		}
		body.Attachments = append(body.Attachments, file)
	}

	if msg.Template == nil {
		body.Subject = msg.Subject
		body.TextBody = msg.Text
		body.HTMLBody = msg.HTML
		return body
	}

	body.TemplateModel = msg.Template.Variables
	if id, err := strconv.ParseInt(msg.Template.ID, 10, 64); err == nil {
		body.TemplateID = id
	} else {
		body.TemplateAlias = msg.Template.ID
	}

	return body
}

func (c Config) buildRequest(ctx context.Context, baseURL string, m *email.Message) (*http.Request, error) {
	path := "/email"
	if m.Template != nil {
		path = "/email/withTemplate"
	}

	var files emailapi.Files
	body := c.newRequestBody(m, &files)
	return c.newPostRequest(ctx, baseURL+path, &files, body)
}

// newPostRequest builds an authorized request with body as its JSON.
func (c Config) newPostRequest(ctx context.Context, url string, files *emailapi.Files, body any) (*http.Request, error) {
	req, err := files.PostJSON(ctx, url, body)
	if err != nil {
		return nil, err
	}

	req.Header.Set("X-Postmark-Server-Token", c.Token)
	return req, nil
}
