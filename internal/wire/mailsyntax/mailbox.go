package mailsyntax

import (
	"strings"
	"unicode"
)

// The SQL functions behind schedule_json repeat the rules in this file.

// Split separates the display name from the address in "Ann Lee <ann@example.com>", and unquotes the name. Unlike
// net/mail, it accepts punctuation in an unquoted name. For any other text, including a list of addresses, it returns
// an empty name and the text itself.
func Split(text string) (name, addr string) {
	rest, ok := strings.CutSuffix(text, ">")
	if !ok {
		return "", text
	}

	open := strings.LastIndexByte(rest, '<')
	if open < 0 {
		return "", text
	}

	name = strings.TrimFunc(rest[:open], isBlank)
	addr = strings.Trim(rest[open+1:], " ")
	if !hasAddress(addr) || strings.Contains(addr, ">") {
		return "", text
	}

	if unquoted, ok := unquote(name); ok {
		return unquoted, addr
	}
	if name != addr && hasAddress(name) {
		return "", text
	}
	return name, addr
}

func isBlank(r rune) bool { return unicode.Is(unicode.Zs, r) }

// hasAddress reports whether text has an @ inside a word.
func hasAddress(text string) bool {
	for i := 1; i < len(text)-1; i++ {
		if text[i] == '@' && text[i-1] != ' ' && text[i+1] != ' ' {
			return true
		}
	}
	return false
}

// unquote decodes text if it is exactly one RFC 5322 quoted string.
func unquote(text string) (string, bool) {
	if !strings.HasPrefix(text, `"`) {
		return "", false
	}

	var b strings.Builder
	for i := 1; i < len(text); i++ {
		switch {
		case text[i] == '"':
			return b.String(), i == len(text)-1
		case text[i] == '\\' && i+1 < len(text):
			i++
		}
		b.WriteByte(text[i])
	}

	return "", false
}
