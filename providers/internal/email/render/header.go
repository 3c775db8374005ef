package render

import (
	"bytes"
	"encoding/base64"
	"net/mail"
	"strings"
	"unicode/utf8"

	"github.com/notifyq/notifyq/message"
)

// writeFolded writes a header, folded at spaces, unless value is empty. The first word stays on the first line, because
// some servers treat a header with an empty first line as empty.
func writeFolded(b *bytes.Buffer, name, value string) {
	if value == "" {
		return
	}

	writeStrings(b, name, ":")
	column := len(name) + 1
	for i, word := range strings.Split(value, " ") {
		if i > 0 && word != "" && column+1+len(word) > lineLength {
			b.WriteString("\r\n")
			column = 0
		}
		writeStrings(b, " ", word)
		column += 1 + len(word)
	}

	b.WriteString("\r\n")
}

// writeStrings saves the allocation that joining the strings would need.
func writeStrings(b *bytes.Buffer, list ...string) {
	for _, s := range list {
		b.WriteString(s)
	}
}

func addressList(list ...message.Address) string {
	encoded := make([]string, len(list))
	for i, a := range list {
		encoded[i] = Address(a)

		// An encoded word of net/mail can fill a line, which leaves no room for the header's name.
		first, _, _ := strings.Cut(encoded[i], " ")
		if strings.HasPrefix(first, "=?") && len("Reply-To: ")+len(first) > lineLength {
			encoded[i] = encodeName(a.Name) + " <" + a.Email + ">"
		}
	}
	return strings.Join(encoded, ", ")
}

// Address formats a for a header. The address is always in angle brackets.
func Address(a message.Address) string {
	// net/mail leaves "=?" for mail clients to decode, and does not escape a backslash in an encoded word.
	if strings.Contains(a.Name, "=?") || (strings.Contains(a.Name, `\`) && !isPlainHeader(a.Name)) {
		return encodeName(a.Name) + " <" + a.Email + ">"
	}

	// It adds the quotes that a local part needs.
	s := (&mail.Address{Name: a.Name, Address: strings.ReplaceAll(a.Email, `"`, "")}).String()
	if strings.Contains(s, "?= =?") {
		return encodeName(a.Name) + " <" + a.Email + ">"
	}
	return s
}

// encodeName ends encoded words at spaces if it can, because some parsers show a space between them.
func encodeName(name string) string { return encodeWords(name, true) }

// encodedWordBytes is how much text goes into an encoded word. A line with one has at most 76 characters (RFC 2047): 12 are
// around the base64, and 9 are "Subject: ".
const encodedWordBytes = 39

// encodeHeader returns s unchanged if it survives folding, and otherwise as encoded words. mime.WordEncoder leaves all
// ASCII alone, even overlong words, repeated spaces and text that looks like an encoded word.
func encodeHeader(s string) string {
	if isPlainHeader(s) {
		return s
	}
	return encodeWords(s, false)
}

func encodeWords(s string, atSpaces bool) string {
	var words []string
	for s != "" {
		// Take as many whole characters as fit. A character must not be split between two encoded words.
		end := 0
		for end < len(s) {
			_, size := utf8.DecodeRuneInString(s[end:])
			if end+size > encodedWordBytes {
				break
			}
			end += size
		}

		if space := strings.LastIndexByte(s[:end], ' '); atSpaces && space > 0 && end < len(s) {
			end = space + 1
		}

		words = append(words, "=?UTF-8?B?"+base64.StdEncoding.EncodeToString([]byte(s[:end]))+"?=")
		s = s[end:]
	}

	return strings.Join(words, " ")
}

func isPlainHeader(s string) bool {
	if strings.Contains(s, "=?") || strings.TrimSpace(s) != s || strings.Contains(s, "  ") {
		return false
	}

	for i := range len(s) {
		if s[i] < ' ' || s[i] > '~' {
			return false
		}
	}

	for word := range strings.SplitSeq(s, " ") {
		if len(word) > encodedWordBytes {
			return false
		}
	}
	return true
}
