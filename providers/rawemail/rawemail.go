// Package rawemail writes the MIME message for a custom provider whose vendor takes raw email. It uses the same code as the
// SMTP and Amazon SES providers. See [docs/providers/custom.md].
//
// [docs/providers/custom.md]: https://github.com/notifyq/notifyq/blob/main/docs/providers/custom.md
package rawemail

import (
	"encoding/json"
	"slices"
	"strings"

	"github.com/google/uuid"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/core"
	"github.com/notifyq/notifyq/message"
	"github.com/notifyq/notifyq/providers/internal/email"
	"github.com/notifyq/notifyq/providers/internal/email/render"
	"github.com/notifyq/notifyq/providers/internal/payload"
)

var errTemplate = payload.Invalid("template", "is not supported in a MIME message: provide only subject, and text or html")

// Message is a MIME message with its envelope.
type Message struct {
	// Sender is the bare From address.
	Sender string

	// Recipients has the bare To, Cc and Bcc addresses in that order, each once. Only this list has the Bcc addresses. If
	// the vendor reads the recipients from the headers instead, refuse an email that has a Bcc.
	Recipients []string

	// Data has the headers and the body, with CRLF line endings. It is ASCII, unless an address has other characters
	// before the @. The vendor must then support SMTPUTF8.
	Data []byte
}

// Render returns the MIME message for mail, which message.ComposeEmail returned for d. You may change mail first, such as to
// add the vendor's headers. Render checks it again by the rules of message.ParseEmail, but allows any number of headers.
//
// The Message-ID is <d.Key@the sender's domain> in every attempt, so reports.ParseMail finds the job of a bounce. The Date
// header and the MIME boundaries differ in each call. A vendor may refuse such a retry if it has the same idempotency key.
//
// Return an error unchanged from Deliver. It contains no personal data. A missing or invalid sender is marked with
// notifyq.Misconfigured, and any other error with notifyq.Permanent. That includes a Template, which MIME cannot carry.
func Render(d notifyq.Delivery, mail message.OutgoingEmail) (Message, error) {
	// ComposeEmail validates the payload's sender, but not the configured one.
	from, err := checkSender(mail.From)
	if err != nil {
		return Message{}, notifyq.Misconfigured(err)
	}
	mail.From = from

	msg, err := prepare(d, mail)
	if err != nil {
		return Message{}, notifyq.Permanent(err)
	}

	return Message{
		Sender:     msg.From.Email,
		Recipients: withoutRepeats(msg.Recipients()),
		Data:       render.Message(msg.DefaultID(), msg),
	}, nil
}

// Check refuses a payload that [Render] cannot send, such as one with a vendor's template. Call it in your provider's CheckPayload.
func Check(raw json.RawMessage) error {
	e, err := email.Parse(raw)
	if err != nil {
		return err
	}
	if e.Template != nil {
		return errTemplate
	}
	return email.CheckMistakes(raw)
}

func init() { core.RegisterCheck(Check) }

// prepare validates everything that package render trusts, because it writes names and headers without escaping them.
func prepare(d notifyq.Delivery, mail message.OutgoingEmail) (email.Message, error) {
	if d.Key == uuid.Nil {
		return email.Message{}, email.ErrNoKey
	}
	if mail.Template != nil {
		return email.Message{}, errTemplate
	}

	to, err := checkAddress("recipient", mail.To)
	if err != nil {
		return email.Message{}, err
	}

	checked, err := checkEmail(mail.Email, d.Legacy)
	if err != nil {
		return email.Message{}, payload.Wrap(err)
	}

	return email.Message{Email: checked, To: to, Key: d.Key.String(), Legacy: d.Legacy}, nil
}

// withoutRepeats compares addresses as message.ComposeEmail does.
func withoutRepeats(addresses []string) []string {
	seen := map[string]bool{}
	return slices.DeleteFunc(addresses, func(address string) bool {
		key := strings.ToLower(address)
		repeated := seen[key]
		seen[key] = true
		return repeated
	})
}
