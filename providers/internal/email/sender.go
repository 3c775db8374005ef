package email

import (
	"errors"
	"net/mail"
	"strings"

	"github.com/notifyq/notifyq"
)

// ParseSender takes a configured sender apart: an address, with or without a name. Its errors are rules, and never hold the value.
func ParseSender(s string) (mail.Address, error) {
	if s == "" {
		return mail.Address{}, errors.New("is required")
	}
	if !IsHeaderSafe(s) {
		return mail.Address{}, errors.New("must be UTF-8 without control characters")
	}
	from, err := mail.ParseAddress(s)
	if err != nil {
		return mail.Address{}, errors.New("must be one address, with or without a name")
	}
	// ParseAddress takes the quotes off a quoted local part, which would let it pass the check below.
	if s != from.Address && !strings.HasSuffix(s, "<"+from.Address+">") {
		return mail.Address{}, errors.New("must end in a plain <address>")
	}
	addr, err := ParseAddress(from.Address)
	if err != nil {
		return mail.Address{}, err
	}
	if addr.UTF8 {
		return mail.Address{}, errors.New("must have an ASCII local part")
	}
	if !IsHeaderSafe(from.Name) {
		return mail.Address{}, errors.New("must not have encoded control characters in the display name")
	}
	return mail.Address{Name: from.Name, Address: addr.Wire}, nil
}

// Of is what a vendor is asked to send, and to whom.
func Of(d notifyq.Delivery) (to string, content Payload, err error) {
	address, err := ParseAddress(d.Recipient)
	if err != nil {
		return "", Payload{}, errors.New("recipient " + err.Error())
	}
	content, err = Parse(d.Payload)
	return address.Wire, content, err
}
