// Package sms parses the payload and phone numbers shared by all SMS providers.
package sms

import (
	"encoding/json"
	"errors"
	"fmt"
	"regexp"
	"strings"
	"unicode/utf8"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/providers/internal/payload"
)

// Parse returns the text of a payload. Its errors are *notifyq.InvalidError inside, and hold no contents. Members of other channels are
// left aside, so that one payload can serve email, too.
func Parse(raw json.RawMessage, maxCharacters int) (string, error) {
	var text, body string
	members := map[string]*string{"text": &text, "body": &body}
	err := payload.EachMember(raw, func(name string, value json.RawMessage) error {
		if into := members[name]; into != nil && json.Unmarshal(value, into) != nil {
			return payload.Invalid(name, "must be a string")
		}
		return nil
	})
	switch {
	case err != nil:
		return "", err
	case text != "" && body != "":
		return "", payload.Invalid("body", "is an alias of text; set only one")
	}
	text += body
	switch {
	case strings.TrimSpace(text) == "":
		return "", payload.Invalid("text", "is required")
	case utf8.RuneCountInString(text) > maxCharacters:
		return "", payload.Invalid("text", fmt.Sprintf("must have at most %d characters", maxCharacters))
	case strings.ContainsRune(text, 0):
		return "", payload.Invalid("text", "must not have NUL characters")
	}
	return text, nil
}

// number is the form of E.164.
var number = regexp.MustCompile(`^\+[1-9][0-9]{5,14}$`)

// CheckNumber checks that recipient is an E.164 number.
func CheckNumber(recipient string) error {
	if !number.MatchString(recipient) {
		return errors.New("recipient must be an E.164 phone number: '+' followed by 6 to 15 digits")
	}
	return nil
}

// Of is what a vendor is asked to send; the recipient stays as it is.
func Of(d notifyq.Delivery, maxCharacters int) (text string, err error) {
	if err := CheckNumber(d.Recipient); err != nil {
		return "", err
	}
	return Parse(d.Payload, maxCharacters)
}
