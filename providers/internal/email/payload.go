package email

import (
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
	if isMalformedTemplate(err) {
		return Parse(withoutTemplate(raw))
	}
	if err != nil {
		return message.Email{}, err
	}

	return e, checkComplete(e)
}

var errOnlyTemplate = payload.Invalid("template", "is not supported by SMTP: provide subject, and text or html")

// checkComplete refuses an email that cannot be sent without its template.
func checkComplete(e message.Email) error {
	complete := strings.TrimSpace(e.Subject) != "" && (e.Text != "" || e.HTML != "")
	if e.Template != nil && !complete {
		return errOnlyTemplate
	}
	return nil
}

func isMalformedTemplate(err error) bool {
	invalid, ok := errors.AsType[*notifyq.InvalidError](err)
	return ok && strings.HasPrefix(invalid.Field, "Payload.template") && !errors.Is(err, errOnlyTemplate)
}

func withoutTemplate(raw []byte) []byte {
	return strictjson.WithoutMembers(raw, func(name string, _ []byte) bool { return name == "template" })
}

// CheckForSMTP returns the error of ParseForSMTP or CheckMistakes. It parses the payload without its bodies, which would be slow to decode.
func CheckForSMTP(raw json.RawMessage) error {
	shortened := strictjson.EditMembers(raw, func(name string, value []byte) []byte {
		isBody := name == "html" || name == "text" || name == "body"
		if isBody && value[0] == '"' && len(value) > len(`""`) {
			return []byte(`"-"`)
		}
		return value
	})

	if _, err := ParseForSMTP(shortened); err != nil {
		// The original decides, because editing can merge names that are not valid UTF-8.
		if _, err := ParseForSMTP(raw); err != nil {
			return err
		}
	}
	return CheckMistakes(raw)
}

// ignoredInLegacySMTP reports whether only the SMTP provider ignored a member in the releases that stored legacy jobs.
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
