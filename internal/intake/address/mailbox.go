package address

import (
	"errors"
	"strings"
	"unicode/utf8"

	"github.com/notifyq/notifyq/internal/wire/mailsyntax"
)

// The SQL functions behind schedule_json repeat the rules in this file.

// The limits of an email address.
const (
	maxAddressBytes = 254
	maxLocalBytes   = 64
	maxLabelLength  = 63
)

// The limits of a recipient; see MaxBytes.
const (
	maxRecipientBytes = 320
	maxEndpointBytes  = 2048
)

// Bare returns the recipient without its display name.
func Bare(recipient string) string {
	_, addr := mailsyntax.Split(recipient)
	return addr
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
	case len(addr) > maxAddressBytes || len(local) > maxLocalBytes:
		return "", errLength
	}

	for atom := range strings.SplitSeq(mailsyntax.Unquoted(local), ".") {
		if !isWord(atom, "!#$%&'*+-/=?^_`{|}~") {
			return "", errLocal
		}
	}

	for label := range strings.SplitSeq(domain, ".") {
		if !isDomainLabel(label) {
			return "", errDomain
		}
	}
	return recipient, nil
}

func isDomainLabel(label string) bool {
	return isWord(label, "-") && label[0] != '-' && label[len(label)-1] != '-' && utf8.RuneCountInString(label) <= maxLabelLength
}

// isWord reports whether text is one or more letters, digits, non-ASCII characters or bytes from punctuation.
func isWord(text, punctuation string) bool {
	for _, c := range []byte(text) {
		alphanumeric := isLower(c) || isUpper(c) || isDigit(c)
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
		return maxEndpointBytes
	}
	return maxRecipientBytes
}
