// Package email turns a delivery into the message that an email provider sends.
package email

import (
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/policy/members"
	"github.com/notifyq/notifyq/internal/wire/mailaddr"
	"github.com/notifyq/notifyq/message"
	"github.com/notifyq/notifyq/providers/internal/payload"
)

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

	fieldByAddress map[string]string // lower-case address → its first position, such as "cc[1]"

	// encoded maps the address of an attachment's first byte to its base64 in the payload. See Encoded.
	encoded map[*byte][]byte
}

// Parser is [Parse] with a vendor's further rules.
type Parser func(json.RawMessage) (message.Email, error)

// Prepare validates a delivery. Its errors are permanent and contain no personal data.
func Prepare(delivery notifyq.Delivery, sender Sender, parse Parser) (Message, error) {
	to, err := parseRecipient(delivery.Recipient)
	if err != nil {
		return Message{}, errors.New("recipient " + err.Error())
	}

	if delivery.Legacy {
		delivery.Payload = withoutMembers(delivery.Payload, ignoredInLegacy)
	}
	parsed, err := parse(delivery.Payload)
	if err != nil {
		return Message{}, err
	}
	msg := Message{Email: parsed, To: to, Key: delivery.Key.String(), Legacy: delivery.Legacy}

	configured := message.Address{Name: sender.From.Name, Email: sender.From.Address}
	allowed := sender.Allowed.With(delivery.Tenant, delivery.Senders)
	msg.From, msg.Warning, err = allowed.Choose(delivery.Tenant, msg.From, configured)
	if err != nil {
		return Message{}, payload.Wrap(err)
	}

	if delivery.UnsubscribeURL != "" {
		msg.addUnsubscribe(delivery.UnsubscribeURL)
	}
	msg.deduplicate()
	msg.warnOfMistakes(delivery)

	msg.findEncoded(delivery.Payload)
	for i, a := range msg.Attachments {
		msg.Attachments[i].Type = mediaType(a, delivery.Legacy)
	}
	return msg, nil
}

// warnOfMistakes adds warnings about a payload that is valid, but probably not what its author meant.
func (m *Message) warnOfMistakes(d notifyq.Delivery) {
	// Bcc addresses cause no warning, because they are usually archives.
	if len(m.Cc) > 0 && m.hasUnsubscribeLink(d) {
		m.Warn("the cc readers got the recipient's unsubscribe link, so schedule one job for each reader")
	}
	if !d.Legacy && m.Template == nil && lacksImage(m.Email) {
		m.Warn("html refers to a cid: image that is not among the attachments")
	}
	if ignored := members.Email.Ignored(d.Payload); ignored != "" && !d.Legacy {
		m.Warn(ignored)
	}
	if leftOut := members.LeftOut(d.Payload); leftOut != "" {
		m.Warn(leftOut)
	}
}

// PrepareForSMTP is like [Prepare] with [ParseForSMTP].
func PrepareForSMTP(d notifyq.Delivery, sender Sender) (Message, error) {
	if d.Legacy {
		d.Payload = withoutMembers(d.Payload, ignoredInLegacySMTP)
	}

	m, err := Prepare(d, sender, ParseForSMTP)
	if err != nil {
		return Message{}, err
	}

	// Check the raw payload, because ParseForSMTP drops a malformed template.
	if members.Has(d.Payload, "template") {
		m.Warn("template is not supported by SMTP: the payload's subject and body were sent")
	}
	return m, nil
}

func parseRecipient(recipient string) (message.Address, error) {
	name, bare := mailaddr.Mailbox(recipient)
	if !mailaddr.IsHeaderSafe(name) {
		return message.Address{}, errors.New("must not have control characters")
	}

	addr, err := mailaddr.Parse(bare)
	if err != nil {
		return message.Address{}, err
	}
	return message.Address{Name: name, Email: addr}, nil
}

// deduplicate keeps the first occurrence of each recipient. SendGrid rejects repeats, and others may deliver twice.
func (m *Message) deduplicate() {
	m.fieldByAddress = map[string]string{strings.ToLower(m.To.Email): "recipient"}
	unique := func(field string, list []message.Address) []message.Address {
		var kept []message.Address
		for i, a := range list {
			if m.Field(a.Email) == "" {
				m.fieldByAddress[strings.ToLower(a.Email)] = fmt.Sprintf("%s[%d]", field, i)
				kept = append(kept, a)
			}
		}
		return kept
	}

	m.Cc = unique("cc", m.Cc)
	m.Bcc = unique("bcc", m.Bcc)
}

// Field returns the position of a recipient in the payload, such as "cc[1]". Warnings use it instead of the address.
func (m *Message) Field(address string) string { return m.fieldByAddress[strings.ToLower(address)] }

// Drop removes a refused cc or bcc address and adds a warning. reason must not contain personal data.
func (m *Message) Drop(address, reason string) {
	refused := func(a message.Address) bool { return a.Email == address }
	m.Cc = slices.DeleteFunc(m.Cc, refused)
	m.Bcc = slices.DeleteFunc(m.Bcc, refused)

	m.Dropped++
	m.Warn(m.Field(address) + " was refused: " + reason)
}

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
