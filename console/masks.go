package console

import (
	"regexp"
	"strings"
	"unicode/utf8"

	"github.com/notifyq/notifyq/internal/base/errorkind"
	"github.com/notifyq/notifyq/internal/base/mask"
)

const dots = mask.Dots

// mailbox matches an email address and captures its top-level domain. It excludes URLs that contain an @, because they
// may end in a secret.
var mailbox = regexp.MustCompile(`^[^@:/]+@[^@:/?#]+(\.\pL+)$`)

// maskedRecipient keeps just enough of a recipient to distinguish it from other known recipients.
func maskedRecipient(recipient string) string {
	if i := strings.LastIndexByte(recipient, '<'); i >= 0 && strings.HasSuffix(recipient, ">") && mailbox.MatchString(recipient[i+1:len(recipient)-1]) {
		recipient = recipient[i+1 : len(recipient)-1] // drops the display name
	}
	switch mail := mailbox.FindStringSubmatch(recipient); {
	case recipient == "":
		return "erased"
	case mail != nil:
		name, domain, _ := strings.Cut(recipient, "@")
		return first(name) + dots + "@" + first(domain) + dots + mail[1]
	case utf8.RuneCountInString(recipient) < 8:
		return dots
	default:
		return first(recipient) + dots + recipient[len(recipient)-lastTwo(recipient):]
	}
}

func first(text string) string {
	_, size := utf8.DecodeRuneInString(text)
	return text[:size]
}

func lastTwo(text string) int {
	_, last := utf8.DecodeLastRuneInString(text)
	_, before := utf8.DecodeLastRuneInString(text[:len(text)-last])
	return last + before
}

// maskedText masks words that contain a digit or an @, except status codes.
func maskedText(text string) string { return strings.ReplaceAll(errorkind.Of(text), "*", dots) }
