package optout

import (
	"bytes"
	"errors"
	"regexp"
	"slices"
	"strings"
	"sync"
)

// maxLinks bounds the growth of a payload for each spelling.
const maxLinks = 100

const placeholderName = "unsubscribe_url"

// HTML templates and editors percent-encode the braces in an href.
var placeholders = [...]string{"{{" + placeholderName + "}}", "{{ " + placeholderName + " }}", "%7B%7B" + placeholderName + "%7D%7D", "%7b%7b" + placeholderName + "%7d%7d"}

// schemePattern is what editors put before a link that has none, in any spelling of JSON.
const schemePattern = `(?i:https?:(?:\\?/|\\u002f){2})`

const quotePattern = `(?:\\?"|'|\\u002[27])`

var endsWithScheme = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(schemePattern + `$`) })

// emptyPath matches the slash that editors add to what they take for a host name.
var emptyPath = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`^\\?/(` + quotePattern + `)`) })

// inHref matches any other spelling, but only as a whole href. Elsewhere it may be part of a URL that a user wrote.
var inHref = sync.OnceValue(func() *regexp.Regexp {
	const blank = `(?: |%20|\+)*`
	return regexp.MustCompile(`(?:\s|\\[nt])(?i:href) *= *` + quotePattern + schemePattern + `?((?:\{|%7[bB]){2}` + blank + placeholderName + blank + `(?:\}|%7[dD]){2})` + quotePattern)
})

// Fill returns a JSON payload with link in place of its placeholders, and of "http://" or "https://" directly before them.
// It never modifies payload, and link must need no escaping.
func Fill(payload []byte, link string) []byte {
	if !MayHavePlaceholder(payload) {
		return payload
	}

	for _, placeholder := range placeholders {
		payload = fillPlain(payload, placeholder, link)
	}

	if !bytes.Contains(payload, []byte(placeholderName)) {
		return payload
	}
	return fillHrefs(payload, link)
}

// fillPlain replaces one of the usual spellings, wherever it occurs.
func fillPlain(payload []byte, placeholder, link string) []byte {
	if !bytes.Contains(payload, []byte(placeholder)) {
		return payload
	}

	pieces := bytes.SplitN(payload, []byte(placeholder), maxLinks+1)
	for i, before := range pieces[:len(pieces)-1] {
		pieces[i] = trimScheme(before)
		hadScheme := len(pieces[i]) < len(before)
		if hadScheme {
			pieces[i+1] = emptyPath().ReplaceAll(pieces[i+1], []byte("$1"))
		}
	}
	return bytes.Join(pieces, []byte(link))
}

// fillHrefs replaces the other spellings; see inHref.
func fillHrefs(payload []byte, link string) []byte {
	var filled []byte
	done := 0
	for _, match := range inHref().FindAllSubmatchIndex(payload, maxLinks) {
		start := match[2]
		end := match[3]
		if isPlain(payload[start:end]) {
			continue // a plain one is left only if it exceeds maxLinks
		}

		filled = append(filled, trimScheme(payload[done:start])...)
		filled = append(filled, link...)
		done = end
	}

	return append(filled, payload[done:]...)
}

func trimScheme(text []byte) []byte {
	tail := text[max(len(text)-len(`https:\u002f\u002f`), 0):]
	return text[:len(text)-len(endsWithScheme().Find(tail))]
}

func isPlain(spelling []byte) bool { return slices.Contains(placeholders[:], string(spelling)) }

// MayHavePlaceholder is a quick test that is true whenever HasPlaceholder is.
func MayHavePlaceholder(payload []byte) bool {
	return bytes.Contains(payload, []byte("_url")) && bytes.Contains(payload, []byte(placeholderName)) // a rare first byte is found much faster
}

// HasPlaceholder reports whether Fill would insert a link.
func HasPlaceholder(payload []byte) bool { return len(Fill(payload, "")) != len(payload) }

// IsWholeHref reports whether a placeholder is all of a link in a JSON string of HTML.
func IsWholeHref(page []byte) bool {
	const mark = "\x00" // JSON cannot contain it
	return MayHavePlaceholder(page) && markInHref().Match(Fill(page, mark))
}

var markInHref = sync.OnceValue(func() *regexp.Regexp {
	return regexp.MustCompile(`(?i:href) *(?:=|\\u003d) *` + quotePattern + `?\x00(?:` + quotePattern + `|[ >])`)
})

// ErrBrokenLink is wrapped by the error with which a provider's check refuses BrokenHTML. Such a provider sends links as they are,
// whereas a gateway may fill in a placeholder.
var ErrBrokenLink = errors.New("the mail has a broken link")

// BrokenHTML is a JSON string with a link that leads nowhere in a mail.
const BrokenHTML = `"<a href=\"/\">Unsubscribe</a>"`

// NoCategoryRule is why a mail is refused if a placeholder would remain as its link.
const NoCategoryRule = "links to {{" + placeholderName + "}}, which a job without a category never gets; " +
	"set a category whose policy has unsubscribe links, or remove the link"

// Escape breaks every spelling of the placeholder in text with a word joiner, which is invisible.
func Escape(text string) string {
	return strings.ReplaceAll(text, placeholderName, "unsubscribe\u2060_url")
}

// CCRule is why a mail with a cc is refused if its body needs the link.
const CCRule = "must not be combined with an unsubscribe link, which would let the cc readers change the recipient's preferences; " +
	"send each reader their own mail, or print the link inside {{with .UnsubscribeURL}}"

// CCWarning is the warning of such a mail that was already stored.
const CCWarning = "the unsubscribe link was left out, because the mail has a cc"
