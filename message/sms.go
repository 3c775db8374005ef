package message

import (
	"cmp"
	"encoding/json"
	"strings"
)

// SMS is a text message.
type SMS struct {
	// Text is required. Its maximum length depends on the provider.
	Text string `json:"text"`
}

// Payload validates s and returns its JSON.
func (s SMS) Payload() (json.RawMessage, error) {
	if err := checkUTF8(map[string]string{"text": s.Text}); err != nil {
		return nil, err
	}
	return encode(s, ParseSMS)
}

// ParseSMS decodes and validates an SMS payload.
func ParseSMS(payload json.RawMessage) (SMS, error) {
	var text, body string
	err := parsePayload(payload, func(name string, value []byte) (err error) {
		switch name {
		case "text":
			text, err = parseString(name, value)
		case "body":
			body, err = parseString(name, value)
		}
		return err
	})
	if err != nil {
		return SMS{}, err
	}

	s := SMS{Text: cmp.Or(text, body)}
	switch {
	case text != "" && body != "":
		return SMS{}, invalid("body", "is an alias of text; set only one")
	case strings.TrimSpace(s.Text) == "":
		return SMS{}, invalid("text", "is required")
	case strings.ContainsRune(s.Text, 0):
		return SMS{}, invalid("text", "must not have NUL characters")
	}

	return s, nil
}
