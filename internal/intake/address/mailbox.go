package address

import (
	"errors"
	"strings"
	"unicode/utf8"
)

// The SQL functions behind schedule_json repeat the rules in this file.

// Split separates the display name from the address in "Ann Lee <ann@example.com>", and unquotes the name. Unlike
// net/mail, it accepts punctuation in an unquoted name. For any other text, including a list of addresses, it returns
// an empty name and the text itself.
func Split(recipient string) (name, addr string) {
	rest, ok := strings.CutSuffix(recipient, ">")
	if !ok {
		return "", recipient
	}
	open := strings.LastIndexByte(rest, '<')
	if open < 0 {
		return "", recipient
	}
	name, addr = strings.Trim(rest[:open], blanks), strings.Trim(rest[open+1:], " ")
	if !hasAddress(addr) || strings.Contains(addr, ">") {
		return "", recipient
	}
	if unquoted, ok := unquote(name); ok {
		return unquoted, addr
	}
	if name != addr && hasAddress(name) {
		return "", recipient
	}
	return name, addr
}

// Bare returns the recipient without its display name.
func Bare(recipient string) string {
	_, addr := Split(recipient)
	return addr
}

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

var (
	errNoAddress = errors.New("must be an email address, such as ann@example.com or Ann Lee <ann@example.com>")
	errList      = errors.New("must be a single email address")
	errLength    = errors.New("must have an address of at most 254 bytes, with at most 64 before the @")
	errLocal     = errors.New("has invalid characters before the @")
	errDomain    = errors.New("must have a valid domain after the @")
)

// Email checks the syntax of a cleaned address with an optional display name. It returns the address without a
// mailto: prefix or trailing punctuation. It accepts all non-ASCII characters, which need IDNA tables to validate.
func Email(recipient string) (string, error) {
	recipient = strings.TrimRight(strings.TrimPrefix(recipient, "mailto:"), ",;. ")
	addr := Bare(recipient)
	local, domain, ok := strings.Cut(addr, "@")
	switch {
	case strings.Contains(domain, "@"):
		return "", errList
	case !ok || strings.ContainsAny(addr, "<> "):
		return "", errNoAddress
	case len(addr) > 254 || len(local) > 64:
		return "", errLength
	}
	for atom := range strings.SplitSeq(local, ".") {
		if !isWord(atom, "!#$%&'*+-/=?^_`{|}~") {
			return "", errLocal
		}
	}
	for label := range strings.SplitSeq(domain, ".") {
		if !isWord(label, "-") || label[0] == '-' || label[len(label)-1] == '-' || utf8.RuneCountInString(label) > 63 {
			return "", errDomain
		}
	}
	return recipient, nil
}

// isWord reports whether text is one or more letters, digits, non-ASCII characters or bytes from punctuation.
func isWord(text, punctuation string) bool {
	for _, c := range []byte(text) {
		alphanumeric := 'a' <= c|0x20 && c|0x20 <= 'z' || '0' <= c && c <= '9'
		if !alphanumeric && c < utf8.RuneSelf && strings.IndexByte(punctuation, c) < 0 {
			return false
		}
	}
	return text != ""
}

// MaxBytes returns the length limit of a recipient or its key. Web Push endpoints need more than addresses do, but must
// still fit in a B-tree index entry.
func MaxBytes(channel, recipient string) int {
	isURL := strings.HasPrefix(recipient, "https://") || strings.HasPrefix(recipient, "http://")
	if isURL && channel != email && channel != sms && isClean(channel, recipient) {
		return 2048
	}
	return 320
}
