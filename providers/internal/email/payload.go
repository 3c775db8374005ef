// Package email parses the payload and addresses shared by all email providers.
package email

import (
	"encoding/json"
	"errors"
	"strings"

	"github.com/notifyq/notifyq/providers/internal/payload"
)

// maxSubjectBytes is about what fits RFC 5322's longest line; readers show a tenth of it.
const maxSubjectBytes = 1000

// Payload is what a notification says.
type Payload struct {
	Subject string
	Text    string
	HTML    string
	ReplyTo Address // zero for none
	Headers map[string]string
	// Attachments are files, and pictures that the HTML shows.
	Attachments []Attachment
	// Template is a vendor-hosted template, or nil. If it is set, the other fields are optional.
	Template *Template
}

// Template is one that a vendor keeps.
type Template struct {
	ID        string
	Variables json.RawMessage // an object
}

// Parse reads a payload for a vendor that keeps templates. Its errors are *notifyq.InvalidError inside, and hold no contents.
func Parse(raw json.RawMessage) (Payload, error) {
	p, err := parse(raw, true)
	if err != nil {
		return Payload{}, err
	}
	if p.Template != nil {
		return p, nil
	}
	return p, p.complete()
}

// ParseForSMTP parses a payload without template support. For compatibility, it ignores attachments and template
// fields meant for other channels, and ignores a template if the message is complete without it.
func ParseForSMTP(raw json.RawMessage) (Payload, error) {
	p, err := parse(raw, false)
	if err != nil {
		return Payload{}, err
	}
	err = p.complete()
	if err != nil && p.Template != nil {
		return Payload{}, payload.Invalid("template", "is not supported by SMTP: provide subject, and text or html")
	}
	p.Template = nil
	return p, err
}

// complete checks the fields that are required without a template.
func (p Payload) complete() error {
	switch {
	case strings.TrimSpace(p.Subject) == "":
		return payload.Invalid("subject", "is required")
	case p.Text == "" && p.HTML == "":
		return payload.Invalid("text", "or html is required")
	}
	return nil
}

// parse reads the members that are there. strict takes attachments and template for ours, whatever they are.
func parse(raw json.RawMessage, strict bool) (p Payload, err error) {
	var body, replyTo string
	strs := map[string]*string{"subject": &p.Subject, "text": &p.Text, "body": &body, "html": &p.HTML, "replyTo": &replyTo}
	err = payload.EachMember(raw, func(name string, value json.RawMessage) (err error) {
		if into := strs[name]; into != nil {
			if json.Unmarshal(value, into) != nil { // which leaves it empty for null
				return payload.Invalid(name, "must be a string")
			}
			return nil
		}
		switch {
		case string(value) == "null":
		case name == "headers":
			p.Headers, err = parseHeaders(value)
		case name == "attachments" && (strict || looksAttached(value)):
			p.Attachments, err = parseAttachments(value)
		case name == "template":
			if p.Template, err = parseTemplate(value); err != nil && !strict {
				p.Template, err = nil, nil
			}
		}
		return err
	})
	switch {
	case err != nil:
		return Payload{}, err
	case body != "" && p.Text != "":
		return Payload{}, payload.Invalid("body", "is an alias of text; set only one")
	case len(p.Subject) > maxSubjectBytes:
		return Payload{}, payload.Invalid("subject", "must be at most 1000 bytes")
	case !IsHeaderSafe(p.Subject):
		return Payload{}, payload.Invalid("subject", "must not have control characters or line separators")
	}
	p.Text += body // one of them is empty
	if replyTo != "" {
		if p.ReplyTo, err = ParseAddress(replyTo); err != nil {
			return Payload{}, payload.Invalid("replyTo", err.Error())
		}
	}
	return p, nil
}

func parseTemplate(raw json.RawMessage) (*Template, error) {
	t := &Template{Variables: json.RawMessage(`{}`)}
	err := payload.EachMember(raw, func(name string, value json.RawMessage) error {
		switch name {
		case "id":
			if json.Unmarshal(value, &t.ID) != nil {
				return payload.Invalid("template.id", "must be a string")
			}
		case "variables":
			if value[0] != '{' {
				return payload.Invalid("template.variables", "must be a JSON object")
			}
			t.Variables = value
		default:
			return payload.Invalid("template", "must contain only id and variables")
		}
		return nil
	})
	switch {
	case errors.Is(err, payload.ErrForm):
		return nil, payload.Invalid("template", "must be a JSON object with id and variables")
	case err != nil:
		return nil, err
	case t.ID == "" || len(t.ID) > 255 || !IsHeaderSafe(t.ID):
		return nil, payload.Invalid("template.id", "must have 1 to 255 bytes without control characters")
	}
	return t, nil
}
