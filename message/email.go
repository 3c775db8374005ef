package message

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	"github.com/notifyq/notifyq/internal/base/textrule"
	"github.com/notifyq/notifyq/internal/wire/mailaddr"
)

const (
	maxSubjectBytes = 1000
	maxCopies       = 49 // SES, Postmark and Resend accept 50 recipients
	maxReplyTo      = 10

	maxTemplateIDBytes = 255
)

// Email is an email for the notification's recipient. It needs a subject and a body, or a template.
type Email struct {
	// From replaces the provider's configured sender, subject to the rules of [Senders].
	From Address `json:"from,omitzero"`

	// Cc and Bcc hold up to 49 further recipients in total. A repeated address gets the email once. Rate limits
	// consider only the notification's recipient. An email with a Cc gets no unsubscribe link.
	Cc  []Address `json:"cc,omitempty"`
	Bcc []Address `json:"bcc,omitempty"`

	// ReplyTo holds up to 10 addresses.
	ReplyTo []Address `json:"replyTo,omitempty"`

	// Subject has at most 1,000 bytes. Its tabs and line breaks are sent as spaces, like those of names.
	Subject string `json:"subject,omitempty"`

	// Text and HTML are the body. If both are set, the mail client chooses one.
	Text string `json:"text,omitempty"`
	HTML string `json:"html,omitempty"`

	// Headers holds up to 20 extra headers, such as List-Unsubscribe, with ASCII values of at most 900 bytes.
	Headers map[string]string `json:"headers,omitempty"`

	// Attachments holds up to 20 files, inline images and invitations.
	Attachments []Attachment `json:"attachments,omitempty"`

	// Template replaces the body. SMTP has no templates, and sends Subject, Text and HTML instead.
	Template *Template `json:"template,omitempty"`
}

// Template selects a template that is stored at the vendor.
type Template struct {
	// ID is the template's ID, name or alias, of at most 255 bytes.
	ID string `json:"id"`

	// Variables is an optional JSON object.
	Variables json.RawMessage `json:"variables,omitempty"`
}

// Payload validates e and returns its JSON.
func (e Email) Payload() (json.RawMessage, error) {
	texts := map[string]string{"from": e.From.Name, "subject": e.Subject, "text": e.Text, "html": e.HTML}
	addNames := func(field string, list []Address) {
		for i, a := range list {
			texts[fmt.Sprintf("%s[%d]", field, i)] = a.Name
		}
	}

	addNames("cc", e.Cc)
	addNames("bcc", e.Bcc)
	addNames("replyTo", e.ReplyTo)
	for i, a := range e.Attachments {
		texts[fmt.Sprintf("attachments[%d].name", i)] = a.Name
	}

	if err := checkUTF8(texts); err != nil {
		return nil, err
	}

	return encode(e, ParseEmail)
}

// ParseEmail decodes and validates an email payload.
func ParseEmail(payload json.RawMessage) (Email, error) {
	var e Email
	if err := parsePayload(payload, e.parseMember); err != nil {
		return Email{}, err
	}

	switch {
	case len(e.Subject) > maxSubjectBytes:
		return Email{}, invalid("subject", "must be at most 1000 bytes")
	case !mailaddr.IsHeaderSafe(e.Subject):
		return Email{}, invalid("subject", "must not have control characters")
	case len(e.Cc)+len(e.Bcc) > maxCopies:
		return Email{}, invalid("bcc", "must have at most 49 addresses together with cc")
	}

	if e.Template != nil {
		return e, nil
	}

	if strings.TrimSpace(e.Subject) == "" {
		return Email{}, invalid("subject", "is required")
	}
	if e.Text == "" && e.HTML == "" {
		return Email{}, invalid("text", "or html is required")
	}

	return e, nil
}

func (e *Email) parseMember(name string, value []byte) error {
	if string(value) == `""` {
		return nil
	}

	var err error
	switch name {
	case "from":
		e.From, err = parseFrom(value)
	case "cc":
		e.Cc, err = parseAddresses(name, value, maxCopies)
	case "bcc":
		e.Bcc, err = parseAddresses(name, value, maxCopies)
	case "replyTo", "reply_to":
		err = e.parseReplyTo(name, value)
	case "subject":
		e.Subject, err = parseString(name, value)
		e.Subject = strings.TrimRight(e.Subject, "\r\n") // as rendered from a template file
		e.Subject = textrule.OneLine(e.Subject)
	case "text", "body":
		if e.Text != "" {
			return invalid("body", "is an alias of text; set only one")
		}
		e.Text, err = parseString(name, value)
	case "html":
		e.HTML, err = parseString(name, value)
	case "headers":
		e.Headers, err = parseHeaders(value)
	case "attachments":
		e.Attachments, err = parseAttachments(value)
	case "template":
		e.Template, err = parseTemplate(value)
	}

	return err
}

func (e *Email) parseReplyTo(name string, value []byte) error {
	list, err := parseAddresses(name, value, maxReplyTo)
	if err != nil {
		return err
	}
	if list == nil {
		return nil
	}
	if e.ReplyTo != nil && !slices.Equal(e.ReplyTo, list) {
		return invalid("reply_to", "is an alias of replyTo; set only one")
	}

	e.ReplyTo = list
	return nil
}

func parseFrom(value []byte) (Address, error) {
	if isNull(value) || string(value) == `""` {
		return Address{}, nil
	}

	from, err := parseAddress("from", value, mailaddr.Sender)
	if err != nil {
		return Address{}, err
	}
	if !mailaddr.IsASCII(from.Email) {
		return Address{}, invalid("from", "must be ASCII before the @")
	}

	return from, nil
}

func parseTemplate(object []byte) (*Template, error) {
	if object[0] != '{' {
		return nil, invalid("template", "must be a JSON object with id and variables")
	}

	t := &Template{Variables: json.RawMessage(`{}`)}
	err := eachMember("template", object, func(name string, value []byte) (err error) {
		switch {
		case name == "id" && strings.Trim(string(value), "0123456789") == "": // Postmark's IDs are numbers
			t.ID = string(value)
		case name == "id":
			t.ID, err = parseString("template.id", value)
		case name != "variables":
			err = invalid("template", "must contain only id and variables")
		case value[0] == '{':
			t.Variables = value
		case !isEmptyArray(value):
			err = invalid("template.variables", "must be a JSON object")
		}

		return err
	})
	if err != nil {
		return nil, err
	}

	if t.ID == "" || len(t.ID) > maxTemplateIDBytes || !mailaddr.IsHeaderSafe(t.ID) {
		return nil, invalid("template.id", "must have 1 to 255 bytes without control characters")
	}
	return t, nil
}
