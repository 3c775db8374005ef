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
	if err != nil {
		return message.Email{}, payload.Wrap(err)
	}
	return e, nil
}

// ParseForSMTP parses a payload that must be complete without its template. It ignores a malformed template, which may
// be meant for another channel.
func ParseForSMTP(raw json.RawMessage) (message.Email, error) {
	e, err := Parse(raw)
	if invalid, ok := errors.AsType[*notifyq.InvalidError](err); ok && strings.HasPrefix(invalid.Field, "Payload.template") {
		isTemplate := func(name string, _ []byte) bool { return name == "template" }
		return Parse(withoutMembers(raw, isTemplate))
	}
	if err != nil {
		return message.Email{}, err
	}

	complete := strings.TrimSpace(e.Subject) != "" && (e.Text != "" || e.HTML != "")
	if e.Template != nil && !complete {
		return message.Email{}, payload.Invalid("template", "is not supported by SMTP: provide subject, and text or html")
	}
	return e, nil
}

// CheckForSMTP returns the error of ParseForSMTP. No rule depends on the text of a body, so it does not decode the bodies.
func CheckForSMTP(raw json.RawMessage) error {
	shortened := editMembers(raw, func(name string, value []byte) []byte {
		isBody := name == "html" || name == "text" || name == "body"
		if isBody && value[0] == '"' && len(value) > len(`""`) {
			return []byte(`"-"`)
		}
		return value
	})

	if _, err := ParseForSMTP(shortened); err != nil {
		// The original decides, because editing can merge names that are not valid UTF-8.
		_, err = ParseForSMTP(raw)
		return err
	}
	return nil
}

// ignoredInLegacy reports whether the releases that stored legacy jobs ignored a member.
func ignoredInLegacy(name string, _ []byte) bool {
	return name == "from" || name == "cc" || name == "bcc" || name == "reply_to"
}

// ignoredInLegacySMTP is like ignoredInLegacy, for the members that only the SMTP provider ignored.
func ignoredInLegacySMTP(name string, value []byte) bool {
	if name != "attachments" {
		return name == "template"
	}

	type file struct{ Content *string }
	var files []file
	if err := json.Unmarshal(value, &files); err != nil {
		return true
	}
	return !slices.ContainsFunc(files, func(f file) bool { return f.Content != nil })
}

// withoutMembers returns a copy of a JSON object without the members that drop selects. It returns other input unchanged.
func withoutMembers(object []byte, drop func(name string, value []byte) bool) []byte {
	return editMembers(object, func(name string, value []byte) []byte {
		if drop(name, value) {
			return nil
		}
		return value
	})
}

// editMembers is like withoutMembers, but replaces each value with the result of edit. nil drops the member.
func editMembers(object []byte, edit func(name string, value []byte) []byte) []byte {
	if !strictjson.Valid(object) || bytes.TrimSpace(object)[0] != '{' {
		return object
	}

	kept := []byte{'{'}
	for name, value := range strictjson.Members(object) {
		value = edit(name, value)
		if value == nil {
			continue
		}

		quoted, _ := json.Marshal(name)
		kept = append(kept, quoted...)
		kept = append(kept, ':')
		kept = append(kept, value...)
		kept = append(kept, ',')
	}

	return append(bytes.TrimSuffix(kept, []byte(",")), '}')
}
