package resend

import (
	"context"
	"encoding/json"
	"net/http"
	"strconv"

	"github.com/notifyq/notifyq/providers/internal/email"
	"github.com/notifyq/notifyq/providers/internal/emailapi"
	"github.com/notifyq/notifyq/providers/internal/vendorapi"
)

var limits = emailapi.Limits{Vendor: "Resend", MaxMB: 40, ASCII: true, Blocked: emailapi.Executables}

type requestBody struct {
	From        string            `json:"from"`
	To          []string          `json:"to"`
	Cc          []string          `json:"cc,omitempty"`
	Bcc         []string          `json:"bcc,omitempty"`
	Subject     string            `json:"subject,omitempty"`
	Text        string            `json:"text,omitempty"`
	HTML        string            `json:"html,omitempty"`
	ReplyTo     oneOrMany         `json:"reply_to,omitempty"`
	Headers     map[string]string `json:"headers,omitempty"`
	Attachments []attachment      `json:"attachments,omitempty"`
	Template    *template         `json:"template,omitempty"`
	Tags        []tag             `json:"tags"`
}

type attachment struct {
	Filename    string `json:"filename"`
	Content     []byte `json:"content"` // in base64
	ContentType string `json:"content_type"`
	ContentID   string `json:"content_id,omitempty"`
}

type template struct {
	ID        string          `json:"id"`
	Variables json.RawMessage `json:"variables"`
}

type tag struct {
	Name  string `json:"name"`
	Value string `json:"value"`
}

// oneOrMany encodes a single address as a string, so that a retry across an upgrade has the same body.
type oneOrMany []string

func (list oneOrMany) MarshalJSON() ([]byte, error) {
	if len(list) == 1 {
		return vendorapi.JSON(list[0])
	}
	return vendorapi.JSON([]string(list))
}

func newRequestBody(msg *email.Message, files *emailapi.Files) requestBody {
	body := requestBody{
		From:    emailapi.Join(msg.From),
		To:      emailapi.Addresses(msg.To),
		Cc:      emailapi.Addresses(msg.Cc...),
		Bcc:     emailapi.Addresses(msg.Bcc...),
		Subject: msg.Subject,
		Text:    msg.Text,
		HTML:    msg.HTML,
		ReplyTo: emailapi.Addresses(msg.ReplyTo...),
		Headers: msg.Headers,
		Tags:    []tag{{Name: "notifyq", Value: msg.Key}},
	}

	msg.MatchTypesToNames() // Resend accepts an email with a mismatch, but never delivers it
	for _, a := range msg.Attachments {
		body.Attachments = append(body.Attachments, attachment{
			Filename:    a.Name,
			Content:     files.Attach(msg, a),
			ContentType: a.Type,
			ContentID:   a.ContentID,
		})
	}

	if t := msg.Template; t != nil { // Resend rejects text and HTML together with a template
		body.Template = &template{ID: t.ID, Variables: scalarVariables(msg)}
		body.Text = ""
		body.HTML = ""
	}
	return body
}

// scalarVariables returns the template's variables as strings and numbers, the only types that Resend's schema allows.
// Variables that need no change keep their bytes, so that a retry across an upgrade has the same body.
func scalarVariables(m *email.Message) json.RawMessage {
	var variables map[string]json.RawMessage
	_ = json.Unmarshal(m.Template.Variables, &variables) // the payload's parser has checked it

	changed := false
	for name, value := range variables {
		switch value[0] {
		case 'n': // null, so the template's fallback value applies
			delete(variables, name)
			changed = true
		case 't', 'f':
			variables[name] = asJSONString(value)
			changed = true
		case '[', '{':
			m.Warn("template.variables has a list or an object, which Resend does not support: it was sent as JSON text")
			variables[name] = asJSONString(value)
			changed = true
		}
	}
	if !changed {
		return m.Template.Variables
	}

	encoded, _ := vendorapi.JSON(variables)
	return encoded
}

// asJSONString turns a valid JSON value such as [1, 2] into the string "[1,2]".
func asJSONString(value json.RawMessage) json.RawMessage {
	compact, _ := vendorapi.JSON(value)
	quoted, _ := vendorapi.JSON(string(compact))
	return quoted
}

func (c Config) buildRequest(ctx context.Context, baseURL string, m *email.Message) (*http.Request, error) {
	var files emailapi.Files
	req, err := files.PostJSON(ctx, baseURL+"/emails", newRequestBody(m, &files))
	if err != nil {
		return nil, err
	}

	key := m.Key
	if m.Dropped > 0 { // Resend rejects a different body under the same key
		key += "/" + strconv.Itoa(m.Dropped)
	}

	req.Header.Set("Authorization", "Bearer "+c.Key)
	vendorapi.SetKey(req, key)
	return req, nil
}
