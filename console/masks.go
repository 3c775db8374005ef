package console

import (
	"regexp"
	"strings"
	"unicode/utf8"

	"github.com/notifyq/notifyq/internal/base/errorkind"
)

// dots stand for what is not shown. Their number tells nothing.
const dots = "•••"

// mailbox is a mail address, with the end of its domain. Whatever else has an @ in it, as the URL of a hook may, tells too much by its end.
var mailbox = regexp.MustCompile(`^[^@:/]+@[^@:/?#]+(\.\pL+)$`)

// maskedRecipient leaves as much of a recipient as tells two apart that somebody knows.
func maskedRecipient(recipient string) string {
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

// maskedText leaves of an error, or of a key, the words that have no digit and no @ in them, and the codes of servers.
func maskedText(text string) string { return strings.ReplaceAll(errorkind.Of(text), "*", dots) }

// addresses are what a key may hold of a recipient: keys are often made of several words.
var addresses = regexp.MustCompile(`[^\s:/|,;]*@[^\s:/|,;]*|\+\d{7,}`)

// maskedKey leaves an idempotency key readable, but for addresses in it.
func maskedKey(key, recipient string) string {
	name, _, _ := strings.Cut(recipient, "@")
	parts := []string{recipient, name}
	if number, phone := strings.CutPrefix(recipient, "+"); phone {
		parts = append(parts, number, number[max(0, len(number)-8):]) // as it is written within its country
	}
	for _, part := range parts {
		if len(part) >= 3 {
			key = regexp.MustCompile(`(?i)`+regexp.QuoteMeta(part)).ReplaceAllLiteralString(key, dots)
		}
	}
	return addresses.ReplaceAllString(key, dots)
}
