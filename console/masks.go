package console

import (
	"regexp"
	"strings"
	"unicode/utf8"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/base/errorkind"
	"github.com/notifyq/notifyq/internal/base/mask"
)

const dots = mask.Dots

// mailboxPattern matches an email address and captures its top-level domain. It excludes URLs that contain an @, because they
// may end in a secret.
var mailboxPattern = regexp.MustCompile(`^[^@:/]+@[^@:/?#]+(\.\pL+)$`)

// maskedRecipient keeps just enough of a recipient to recognize it.
func maskedRecipient(recipient string) string {
	const minRecognizable = 8 // a shorter recipient is masked entirely

	if recipient == "" {
		return "erased"
	}

	recipient = withoutDisplayName(recipient)
	if match := mailboxPattern.FindStringSubmatch(recipient); match != nil {
		name, domain, _ := strings.Cut(recipient, "@")
		topLevelDomain := match[1]
		return firstRune(name) + dots + "@" + firstRune(domain) + dots + topLevelDomain
	}

	if utf8.RuneCountInString(recipient) < minRecognizable {
		return dots
	}
	return firstRune(recipient) + dots + lastTwoRunes(recipient)
}

// withoutDisplayName turns "Ann <ann@example.com>" into "ann@example.com". It returns other text unchanged.
func withoutDisplayName(recipient string) string {
	i := strings.LastIndexByte(recipient, '<')
	if i < 0 {
		return recipient
	}

	address, ok := strings.CutSuffix(recipient[i+1:], ">")
	if !ok || !mailboxPattern.MatchString(address) {
		return recipient
	}
	return address
}

func firstRune(text string) string {
	_, size := utf8.DecodeRuneInString(text)
	return text[:size]
}

func lastTwoRunes(text string) string {
	_, last := utf8.DecodeLastRuneInString(text)
	_, before := utf8.DecodeLastRuneInString(text[:len(text)-last])
	return text[len(text)-last-before:]
}

// maskedText masks words that contain a digit or an @, except status codes.
func maskedText(text string) string { return strings.ReplaceAll(errorkind.Of(text), "*", dots) }

func maskedReason(reason string) string { return mask.Reason(reason) }

// Tag returns the tag that tells a recipient from others with the same mask, or "" if its key could not be read.
func (v view) Tag(channel notifyq.Channel, recipient string) string {
	if tag := v.tagger(); tag.Value != nil {
		return tag.Value(channel, recipient)
	}
	return ""
}

type tagger = part[func(notifyq.Channel, string) string]
