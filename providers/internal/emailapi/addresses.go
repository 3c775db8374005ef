package emailapi

import (
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/notifyq/notifyq/internal/wire/mailsyntax"
	"github.com/notifyq/notifyq/message"
	"github.com/notifyq/notifyq/providers/internal/email"
	"github.com/notifyq/notifyq/providers/internal/email/render"
	"github.com/notifyq/notifyq/providers/internal/vendorapi"
)

// Addresses formats each address for an API. One without a name has no angle brackets, as the vendors document it.
func Addresses(list ...message.Address) []string {
	var formatted []string
	for _, a := range list {
		if a.Name == "" {
			formatted = append(formatted, a.Email)
		} else {
			formatted = append(formatted, render.Address(a))
		}
	}
	return formatted
}

// Join is like [Addresses] but returns one comma-separated string.
func Join(list ...message.Address) string { return strings.Join(Addresses(list...), ", ") }

// Mentions reports whether text contains address as a whole word, ignoring case.
func Mentions(text, address string) bool {
	address = mailsyntax.DropQuotes(address)
	words := strings.FieldsFunc(mailsyntax.DropQuotes(text), func(r rune) bool { return strings.ContainsRune(" \t\r\n<>()[],;:\"", r) })
	return slices.ContainsFunc(words, func(word string) bool {
		return strings.EqualFold(strings.TrimLeft(strings.TrimRight(word, "'`."), "'`"), address)
	})
}

var (
	indexedCopy = regexp.MustCompile(`"personalizations\.0\.(b?cc)\.(\d+)\.email"`)        // SendGrid
	namedCopy   = regexp.MustCompile("^(?:Invalid )?['`]?(b?cc)['`]? (?:field|parameter)") // Resend and Mailgun
)

// refusedCopies returns the cc and bcc addresses that an error response identifies, by address or by field.
func refusedCopies(body []byte, msg *email.Message) []string {
	text := vendorapi.ErrorMessage(body)

	// If the recipient or the sender is at fault, dropping a copy would not help.
	if Mentions(text, msg.To.Email) || Mentions(text, msg.From.Email) {
		return nil
	}

	var refused []string
	for _, address := range msg.Recipients()[1:] {
		if Mentions(text, address) {
			refused = append(refused, address)
		}
	}

	if refused != nil {
		return refused
	}

	// The response quotes no address, so look for a field's name. Without an index, a field identifies an address only
	// if it has just one.
	lists := map[string][]message.Address{"cc": msg.Cc, "bcc": msg.Bcc}
	if match := indexedCopy.FindSubmatch(body); match != nil {
		list := lists[string(match[1])]
		if i, err := strconv.Atoi(string(match[2])); err == nil && i < len(list) {
			return []string{list[i].Email}
		}
	}

	if match := namedCopy.FindStringSubmatch(text); match != nil {
		if list := lists[match[1]]; len(list) == 1 {
			return []string{list[0].Email}
		}
	}
	return nil
}
