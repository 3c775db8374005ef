// Package email turns a delivery into the message that an email provider sends.
package email

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/policy/members"
	"github.com/notifyq/notifyq/internal/wire/mailaddr"
	"github.com/notifyq/notifyq/internal/wire/strictjson"
	"github.com/notifyq/notifyq/message"
	"github.com/notifyq/notifyq/providers/internal/payload"
)

// ErrNoKey guards the Message-ID: equal ids would make receivers drop all messages but the first.
var ErrNoKey = errors.New("the delivery has no key")

// Message is a validated email. From is set, every attachment has a type, and no recipient appears twice.
type Message struct {
	message.Email
	To message.Address

	// Key is the delivery key.
	Key string

	// Warning is meant for notifyq.Receipt.Warning.
	Warning string

	// Dropped counts the calls of Drop.
	Dropped int

	// Legacy is copied from the delivery.
	Legacy bool

	// These are the lists before repeated and refused addresses were removed. See Field.
	payloadCc  []message.Address
	payloadBcc []message.Address

	// encoded maps the address of an attachment's first byte to its base64 in the payload. See Encoded.
	encoded map[*byte][]byte
}

// Prepare validates a delivery, also with a vendor's optional check. Its errors are permanent and contain no personal data.
func Prepare(d notifyq.Delivery, sender Sender, check func(message.Email) error) (Message, error) {
	msg := Message{Key: d.Key.String(), Legacy: d.Legacy}
	from := message.Address{Name: sender.From.Name, Email: sender.From.Address}

	composed, err := message.ComposeEmail(d, from, sender.Allowed, func(e message.Email) error {
		msg.payloadCc = e.Cc
		msg.payloadBcc = e.Bcc
		if check == nil {
			return nil
		}
		return check(e)
	})
	if invalid, ok := errors.AsType[*notifyq.InvalidError](err); ok && invalid.Field == "Recipient" {
		return Message{}, errors.New("recipient " + invalid.Rule)
	}
	if err != nil {
		return Message{}, payload.Wrap(err)
	}

	msg.Email = composed.Email
	msg.To = composed.To
	msg.Warning = composed.Warning
	msg.findEncoded(d.Payload)
	return msg, nil
}

// PrepareForSMTP is like [Prepare] with the rules of [ParseForSMTP].
func PrepareForSMTP(d notifyq.Delivery, sender Sender) (Message, error) {
	if d.Legacy {
		d.Payload = strictjson.WithoutMembers(d.Payload, ignoredInLegacySMTP)
	}

	m, err := Prepare(d, sender, checkComplete)
	if isMalformedTemplate(err) {
		plain := d
		plain.Payload = withoutTemplate(d.Payload)
		m, err = Prepare(plain, sender, nil)
	}
	if err != nil {
		return Message{}, err
	}

	// Check the raw payload, because a malformed template was dropped.
	if members.Has(d.Payload, "template") {
		m.Warn("template is not supported by SMTP: the payload's subject and body were sent")
	}
	return m, nil
}

// Field returns the position of a recipient in the payload, such as "cc[1]". Warnings use it instead of the address.
func (m *Message) Field(address string) string {
	// Compare as message.ComposeEmail does. strings.EqualFold also matches addresses that it keeps apart.
	key := strings.ToLower(address)
	matches := func(a message.Address) bool { return strings.ToLower(a.Email) == key }

	if matches(m.To) {
		return "recipient"
	}
	if i := slices.IndexFunc(m.payloadCc, matches); i >= 0 {
		return fmt.Sprintf("cc[%d]", i)
	}
	if i := slices.IndexFunc(m.payloadBcc, matches); i >= 0 {
		return fmt.Sprintf("bcc[%d]", i)
	}
	return ""
}

// Drop removes a refused cc or bcc address and adds a warning. reason must not contain personal data.
func (m *Message) Drop(address, reason string) {
	refused := func(a message.Address) bool { return a.Email == address }
	m.Cc = slices.DeleteFunc(m.Cc, refused)
	m.Bcc = slices.DeleteFunc(m.Bcc, refused)

	m.Dropped++
	m.Warn(m.Field(address) + " was refused: " + reason)
}

// DefaultID returns the Message-ID in the sender's domain, without brackets. Bounces are matched by the key before the @.
func (m *Message) DefaultID() string { return m.Key + "@" + mailaddr.Domain(m.From.Email) }

// Recipients returns the bare To, Cc and Bcc addresses, in that order.
func (m *Message) Recipients() []string {
	all := []string{m.To.Email}
	for _, a := range slices.Concat(m.Cc, m.Bcc) {
		all = append(all, a.Email)
	}
	return all
}

// NeedsUTF8 reports whether any address requires the SMTPUTF8 extension.
func (m *Message) NeedsUTF8() bool {
	all := slices.Concat([]message.Address{m.To}, m.Cc, m.Bcc, m.ReplyTo)
	return slices.ContainsFunc(all, func(a message.Address) bool {
		return !mailaddr.IsASCII(a.Email)
	})
}

// Warn appends text to m.Warning, unless it is already there.
func (m *Message) Warn(text string) {
	if slices.Contains(strings.Split(m.Warning, "; "), text) {
		return
	}

	if m.Warning != "" {
		m.Warning += "; "
	}
	m.Warning += text
}
