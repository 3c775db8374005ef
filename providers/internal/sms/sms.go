// Package sms parses the payload and phone numbers shared by all SMS providers.
package sms

import (
	"encoding/json"
	"errors"
	"fmt"
	"regexp"
	"unicode/utf8"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/message"
	"github.com/notifyq/notifyq/providers/internal/payload"
)

// Parse returns the text of a payload. Its errors wrap a *notifyq.InvalidError.
func Parse(raw json.RawMessage, maxCharacters int) (string, error) {
	m, err := message.ParseSMS(raw)
	if err != nil {
		return "", payload.Wrap(err)
	}
	if utf8.RuneCountInString(m.Text) > maxCharacters {
		return "", payload.Invalid("text", fmt.Sprintf("must have at most %d characters", maxCharacters))
	}
	return m.Text, nil
}

// number matches E.164.
var number = regexp.MustCompile(`^\+[1-9][0-9]{5,14}$`)

// CheckNumber checks that recipient is an E.164 number.
func CheckNumber(recipient string) error {
	if !number.MatchString(recipient) {
		return errors.New("recipient must be an E.164 phone number: '+' followed by 6 to 15 digits")
	}
	return nil
}

// Of validates the recipient and returns the text to send.
func Of(d notifyq.Delivery, maxCharacters int) (text string, err error) {
	if err := CheckNumber(d.Recipient); err != nil {
		return "", err
	}
	return Parse(d.Payload, maxCharacters)
}
