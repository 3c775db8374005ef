package email

import (
	"bytes"
	"encoding/json"
	"errors"
	"slices"
	"strings"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/wire/strictjson"
	"github.com/notifyq/notifyq/message"
	"github.com/notifyq/notifyq/providers/internal/payload"
)

// Parse parses a payload for a vendor that has templates.
func Parse(raw json.RawMessage) (message.Email, error) {
	e, err := message.ParseEmail(raw)
	return e, payload.Wrap(err)
}

// ParseForSMTP parses a payload that must be complete without its template. It ignores a malformed template, which may
// be meant for another channel.
func ParseForSMTP(raw json.RawMessage) (message.Email, error) {
	e, err := Parse(raw)
	if invalid, ok := errors.AsType[*notifyq.InvalidError](err); ok && strings.HasPrefix(invalid.Field, "Payload.template") {
		return Parse(without(raw, func(name string, _ []byte) bool { return name == "template" }))
	}
	if e.Template != nil && (strings.TrimSpace(e.Subject) == "" || e.Text == "" && e.HTML == "") {
		return message.Email{}, payload.Invalid("template", "is not supported by SMTP: provide subject, and text or html")
	}
	return e, err
}

// ignoredInLegacy reports whether the releases that stored legacy jobs ignored a member.
func ignoredInLegacy(name string, _ []byte) bool {
	return name == "from" || name == "cc" || name == "bcc" || name == "reply_to"
}

// ignoredInLegacySMTP reports whether their SMTP provider also ignored a member.
func ignoredInLegacySMTP(name string, value []byte) bool {
	if name != "attachments" {
		return name == "template"
	}
	type file struct{ Content *string }
	var files []file
	return json.Unmarshal(value, &files) != nil || !slices.ContainsFunc(files, func(f file) bool { return f.Content != nil })
}

// without returns a copy of a JSON object without the members that drop selects. It returns other input unchanged.
func without(object []byte, drop func(name string, value []byte) bool) []byte {
	if !json.Valid(object) || bytes.TrimSpace(object)[0] != '{' {
		return object
	}
	kept := append(make([]byte, 0, len(object)), '{')
	for name, value := range strictjson.Members(object) {
		if !drop(name, value) {
			quoted, _ := json.Marshal(name)
			kept = append(append(kept, quoted...), ':')
			kept = append(append(kept, value...), ',')
		}
	}
	return append(bytes.TrimSuffix(kept, []byte(",")), '}')
}
