// Package textrule has the rules for names and short texts. Each function returns the rule that a value breaks, or "".
package textrule

import (
	"fmt"
	"strings"
	"unicode"
	"unicode/utf8"
)

// maxChannelBytes is notifyq.MaxChannelBytes.
const maxChannelBytes = 64

// Text checks text used in keys, headers and logs. It must be valid UTF-8 without control characters, line separators or
// bidirectional controls.
func Text(value string, maxBytes int) string {
	switch {
	case len(value) > maxBytes:
		return fmt.Sprintf("must be at most %d bytes", maxBytes)
	case isPlain(value):
		return ""
	case !utf8.ValidString(value):
		return "must be valid UTF-8"
	}

	for _, r := range value {
		if unicode.IsControl(r) || r == '\u2028' || r == '\u2029' || unicode.Is(unicode.Bidi_Control, r) {
			return "must not contain control characters"
		}
	}
	return ""
}

// OneLine replaces each tab and line break with a space. People paste them into names and subjects.
func OneLine(text string) string {
	if isPlain(text) {
		return text
	}
	return breaks.Replace(text)
}

var breaks = strings.NewReplacer(
	"\r\n", " ", "\t", " ", "\n", " ", "\v", " ", "\f", " ", "\r", " ",
	"\u0085", " ", "\u2028", " ", "\u2029", " ",
)

// isPlain reports whether text is printable ASCII, which is the common case.
func isPlain(text string) bool {
	for i := range len(text) {
		if text[i] < ' ' || text[i] > '~' {
			return false
		}
	}
	return true
}

// Name is like [Text] but also rejects blank values.
func Name(value string, maxBytes int) string {
	if rule := Text(value, maxBytes); rule != "" {
		return rule
	}

	visible := func(r rune) bool { return !unicode.IsSpace(r) && !unicode.Is(unicode.Cf, r) }
	if !strings.ContainsFunc(value, visible) {
		return "must not be empty or blank"
	}
	return ""
}

// Channel checks the name of a channel or category.
func Channel(name string) string {
	const rule = "must be 1 to 64 letters, digits, '_', '.' and '-', and start with a letter"
	if len(name) == 0 || len(name) > maxChannelBytes || !isLetter(name[0]) {
		return rule
	}

	for i := range len(name) {
		c := name[i]
		allowed := isLetter(c) || ('0' <= c && c <= '9') || c == '_' || c == '.' || c == '-'
		if !allowed {
			return rule
		}
	}
	return ""
}

func isLetter(c byte) bool { return ('a' <= c && c <= 'z') || ('A' <= c && c <= 'Z') }
