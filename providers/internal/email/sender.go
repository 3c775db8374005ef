package email

import (
	"errors"
	"net/mail"
	"strings"

	"github.com/notifyq/notifyq/internal/wire/mailaddr"
	"github.com/notifyq/notifyq/message"
)

// Sender holds a provider's sender settings.
type Sender struct {
	From    mail.Address
	Allowed *message.Senders
}

// ParseSender parses a configured sender, with or without a display name. Its errors state a rule and omit the value.
func ParseSender(sender string) (mail.Address, error) {
	if sender == "" {
		return mail.Address{}, errors.New("is required")
	}
	if !mailaddr.IsHeaderSafe(sender) {
		return mail.Address{}, errors.New("must be UTF-8 without control characters")
	}

	name, bare := mailaddr.Sender(sender)
	unclosedQuote := sender[0] == '"' && strings.Count(sender, `"`) == 1 // the setting was cut off
	if strings.Count(bare, "@") != 1 || unclosedQuote {
		return mail.Address{}, errors.New("must be one address, with or without a name")
	}
	if bare == sender && strings.ContainsAny(sender, "<>() ") {
		return mail.Address{}, errors.New("must end in a plain <address>")
	}

	addr, err := mailaddr.Parse(bare)
	if err != nil {
		return mail.Address{}, err
	}
	if !mailaddr.IsASCII(addr) {
		return mail.Address{}, errors.New("must have an ASCII local part")
	}
	if mailaddr.HidesControl(sender) {
		return mail.Address{}, errors.New("must not have encoded control characters in the display name")
	}

	return mail.Address{Name: name, Address: addr}, nil
}
