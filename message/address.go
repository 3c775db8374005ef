package message

import (
	"errors"
	"fmt"
	"strings"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/base/textrule"
	"github.com/notifyq/notifyq/internal/wire/addresslist"
	"github.com/notifyq/notifyq/internal/wire/mailaddr"
	"github.com/notifyq/notifyq/internal/wire/strictjson"
)

const (
	maxDisplayNameBytes = 320
	// maxAddressTextBytes leaves room for a display name in RFC 2047 encoding.
	maxAddressTextBytes = 2048
)

// Address is an email address with an optional display name.
type Address struct {
	// Name is plain text of at most 320 bytes. It is quoted and encoded as needed.
	Name string `json:"name,omitempty"`

	// Email is the bare address, such as "billing@example.com". The parsers convert its domain to ASCII.
	Email string `json:"email"`
}

var (
	quoter = strings.NewReplacer(`\`, `\\`, `"`, `\"`, "=?", `=\?`) // the last keeps a name from being decoded

	errOneAddress = errors.New("must be one address: local@domain or Name <local@domain>")
	errName       = errors.New("must have a display name of at most 320 bytes, without control characters")
)

// String returns a in a form that [ParseAddress] accepts. Non-ASCII names are not encoded.
func (a Address) String() string {
	switch {
	case a.Name == "":
		return a.Email
	case strings.ContainsAny(a.Name, `()<>[]:;@\,."=`):
		return `"` + quoter.Replace(a.Name) + `" <` + a.Email + ">"
	default:
		return a.Name + " <" + a.Email + ">"
	}
}

// ParseAddress parses one address, such as "billing@example.com" or "Billing <billing@example.com>".
func ParseAddress(s string) (Address, error) {
	a, err := parseMailbox(s, mailaddr.Mailbox)
	if err != nil {
		return Address{}, &notifyq.InvalidError{Field: "Address", Rule: err.Error()}
	}
	return a, nil
}

// parseMailbox parses an address. Unlike net/mail, it accepts unquoted punctuation, as in "Acme, Inc. <a@example.com>".
func parseMailbox(s string, read mailboxReader) (Address, error) {
	s = strings.TrimSpace(s)
	if len(s) > maxAddressTextBytes {
		return Address{Email: s}.normalize()
	}
	if mailaddr.HidesControl(s) && s[0] != '"' {
		return Address{}, errName
	}

	var a Address
	a.Name, a.Email = read(s)
	return a.normalize()
}

// A mailboxReader is mailaddr.Mailbox or mailaddr.Sender.
type mailboxReader func(text string) (name, address string)

func (a Address) normalize() (Address, error) {
	name := strings.TrimSpace(textrule.OneLine(a.Name))
	if len(name) > maxDisplayNameBytes || !mailaddr.IsHeaderSafe(name) {
		return Address{}, errName
	}
	if strings.Count(a.Email, "@") != 1 {
		return Address{}, errOneAddress
	}

	email, err := mailaddr.Parse(strings.TrimSpace(a.Email))
	if err != nil {
		return Address{}, err
	}
	return Address{Name: name, Email: email}, nil
}

// parseAddress parses a JSON string or object that holds one address.
func parseAddress(field string, value []byte, read mailboxReader) (Address, error) {
	var a Address
	var err error
	switch value[0] {
	case '"':
		text, _ := parseString(field, value)
		a, err = parseMailbox(text, read)
	case '{':
		a, err = parseAddressObject(field, value)
		if err != nil {
			return Address{}, err
		}
		a, err = a.normalize()
	default:
		err = errOneAddress
	}
	if err != nil {
		return Address{}, invalid(field, err.Error())
	}

	return a, nil
}

func parseAddressObject(field string, object []byte) (Address, error) {
	var a Address
	err := eachMember(field, object, func(name string, value []byte) (err error) {
		switch {
		case name == "name":
			a.Name, err = parseString(field+".name", value)
		case (name == "email" || name == "address") && a.Email == "":
			a.Email, err = parseString(field+"."+name, value)
		default:
			err = invalid(field, "must contain only name and email")
		}
		return err
	})

	return a, err
}

// parseAddresses parses one address, a string of several, or an array.
func parseAddresses(field string, value []byte, limit int) ([]Address, error) {
	var list []Address
	switch value[0] {
	case '[':
		for i, element := range strictjson.Elements(value) {
			a, err := parseAddress(fmt.Sprintf("%s[%d]", field, i), element, mailaddr.Mailbox)
			if err != nil {
				return nil, err
			}

			list = append(list, a)
			if len(list) > limit {
				break
			}
		}
	case '"':
		text, _ := parseString(field, value)
		for item := range addresslist.Split(text) {
			a, err := parseMailbox(item, mailaddr.Mailbox)
			if err != nil {
				return nil, invalid(field, err.Error())
			}

			list = append(list, a)
			if len(list) > limit {
				break
			}
		}
	default:
		a, err := parseAddress(field, value, mailaddr.Mailbox)
		if err != nil {
			return nil, err
		}
		return []Address{a}, nil
	}

	if len(list) > limit {
		return nil, invalid(field, fmt.Sprintf("must have at most %d addresses", limit))
	}
	return list, nil
}
