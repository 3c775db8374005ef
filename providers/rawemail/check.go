package rawemail

import (
	"errors"
	"net/textproto"
	"slices"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/wire/mailaddr"
	"github.com/notifyq/notifyq/internal/wire/mediatype"
	"github.com/notifyq/notifyq/message"
	"github.com/notifyq/notifyq/providers/internal/payload"
)

// reparse returns e as message.ParseEmail reads it, so that the rules of an email exist only there.
func reparse(e message.Email) (message.Email, error) {
	raw, err := e.Payload()
	if err != nil {
		return message.Email{}, err
	}
	return message.ParseEmail(raw)
}

// checkEmail returns a validated copy of e in which every attachment has a type.
func checkEmail(e message.Email, legacy bool) (message.Email, error) {
	if err := checkHeaders(e.Headers); err != nil {
		return message.Email{}, err
	}

	// A file's content only must not be empty, and would be slow to encode and decode.
	short := e
	short.Headers = nil
	short.Attachments = slices.Clone(e.Attachments)
	for i, a := range short.Attachments {
		short.Attachments[i].Content = a.Content[:min(1, len(a.Content))]
	}

	checked, err := reparse(short)
	if err != nil {
		return message.Email{}, err
	}

	checked.Headers = e.Headers
	for i := range checked.Attachments {
		a := &checked.Attachments[i]
		a.Content = e.Attachments[i].Content
		if a.Type == "" || !legacy {
			a.Type = mediatype.Of(a.Name, a.Type, a.Content)
		}
	}
	return checked, nil
}

// checkHeaders checks each header alone, because the unsubscribe headers and the vendor's do not count towards a payload's limit.
func checkHeaders(headers map[string]string) error {
	seen := map[string]bool{}
	for name, value := range headers {
		alone := message.Email{Subject: "-", Text: "-", Headers: map[string]string{name: value}}
		if _, err := alone.Payload(); err != nil {
			return err
		}

		key := textproto.CanonicalMIMEHeaderKey(name)
		if seen[key] {
			return payload.Invalid("headers", "must not repeat a name")
		}
		seen[key] = true
	}
	return nil
}

func checkSender(a message.Address) (message.Address, error) {
	if a.Email == "" {
		return message.Address{}, errors.New("sender is required")
	}

	from, err := checkAddress("sender", a)
	if err != nil {
		return message.Address{}, err
	}
	if !mailaddr.IsASCII(from.Email) {
		return message.Address{}, errors.New("sender must be ASCII before the @")
	}
	return from, nil
}

// checkAddress applies the rules of a cc address to a. Its error starts with role instead.
func checkAddress(role string, a message.Address) (message.Address, error) {
	checked, err := reparse(message.Email{Subject: "-", Text: "-", Cc: []message.Address{a}})
	if invalid, ok := errors.AsType[*notifyq.InvalidError](err); ok {
		return message.Address{}, errors.New(role + " " + invalid.Rule)
	}
	if err != nil {
		return message.Address{}, err
	}
	return checked.Cc[0], nil
}
