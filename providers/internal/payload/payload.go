// Package payload decodes payloads with a fixed set of members and reports validation errors.
package payload

import (
	"bytes"
	"encoding/json"
	"errors"
	"io"
	"strings"

	"github.com/notifyq/notifyq"
)

// brokenRule formats a *notifyq.InvalidError as a job's last error.
type brokenRule struct{ *notifyq.InvalidError }

func (e brokenRule) Error() string {
	_, member, _ := strings.Cut(e.Field, ".")
	return "payload: " + strings.TrimSpace(member+" "+e.Rule)
}

func (e brokenRule) Unwrap() error { return e.InvalidError }

// Invalid is the error for a payload member ("" for the whole payload) that breaks a rule. It never contains a value.
func Invalid(member, rule string) error {
	field := strings.TrimSuffix("Payload."+member, ".")
	return brokenRule{&notifyq.InvalidError{Field: field, Rule: rule}}
}

// Wrap formats an error from package message like those from Invalid. It returns other errors unchanged.
func Wrap(err error) error {
	if invalid, ok := errors.AsType[*notifyq.InvalidError](err); ok {
		return brokenRule{invalid}
	}
	return err
}

// Rules for the payload as a whole.
var (
	ErrForm      = Invalid("", "must be one JSON object")
	ErrDuplicate = Invalid("", "must not repeat a member")
)

// EachMember iterates over a JSON object's members exactly as spelt: encoding/json would match "Subject" to
// "subject" and keep the last duplicate.
func EachMember(raw json.RawMessage, do func(name string, value json.RawMessage) error) error {
	dec := json.NewDecoder(bytes.NewReader(raw))
	if !readDelim(dec, '{') {
		return ErrForm
	}

	seen := map[string]bool{}
	for dec.More() {
		token, err := dec.Token()
		if err != nil {
			return ErrForm
		}

		name, _ := token.(string) // member names are always strings
		if seen[name] {
			return ErrDuplicate
		}
		seen[name] = true

		var value json.RawMessage
		if err := dec.Decode(&value); err != nil {
			return ErrForm
		}
		if err := do(name, value); err != nil {
			return err
		}
	}

	if !readDelim(dec, '}') {
		return ErrForm
	}
	if _, err := dec.Token(); !errors.Is(err, io.EOF) {
		return ErrForm
	}
	return nil
}

// readDelim reads a token and reports whether it is want.
func readDelim(dec *json.Decoder, want json.Delim) bool {
	token, err := dec.Token()
	return err == nil && token == want
}
