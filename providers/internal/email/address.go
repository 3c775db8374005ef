package email

import (
	"errors"
	"strings"
	"unicode"
	"unicode/utf8"

	"golang.org/x/net/idna"
)

// Limits of RFC 5321, section 4.5.3.1: a path of 256 with its angle brackets.
const (
	maxAddressBytes = 254
	maxLocalBytes   = 64
	// MaxDomainBytes is how long a domain may be.
	MaxDomainBytes = 253
	maxLabelBytes  = 63
)

// The rules of an address. Their texts never hold the address.
var (
	errAddressForm   = errors.New("must be a plain address, local@domain")
	errAddressLength = errors.New("must be at most 254 bytes, 64 of them before the @")
	errAddressLocal  = errors.New("has invalid characters before the @")
	errDomain        = errors.New("has no valid domain")
)

// Address is a checked addr-spec.
type Address struct {
	Wire string // with the domain in ASCII: what is written to the server
	UTF8 bool   // the local part is not ASCII: the server must offer SMTPUTF8
}

// ParseAddress takes an addr-spec and nothing around it. It is stricter than RFC 5321 on purpose: quoted local parts
// carried ESMTP parameters past other checks (CVE-2025-59937), and no mailbox that gets notifications needs them.
func ParseAddress(s string) (Address, error) {
	local, domain, found := strings.Cut(s, "@")
	if !found || local == "" || domain == "" || !utf8.ValidString(s) {
		return Address{}, errAddressForm
	}
	if len(local) > maxLocalBytes || len(s) > maxAddressBytes {
		return Address{}, errAddressLength
	}
	if !isDotAtom(local) {
		return Address{}, errAddressLocal
	}
	ascii, err := ASCIIDomain(domain)
	if err != nil {
		return Address{}, err
	}
	a := Address{Wire: local + "@" + ascii, UTF8: !IsASCII(local)}
	if len(a.Wire) > maxAddressBytes {
		return Address{}, errAddressLength
	}
	return a, nil
}

// isDotAtom is the dot-atom of RFC 5322, widened by RFC 6532 to letters, marks, digits and symbols outside ASCII. What
// is invisible or turns the writing direction (U+200B, U+202E) is none of these. U+FFFD is what a decoder leaves of bytes
// that were not UTF-8: not what was meant.
func isDotAtom(local string) bool {
	if local[0] == '.' || local[len(local)-1] == '.' || strings.Contains(local, "..") {
		return false
	}
	for _, r := range local {
		if r < utf8.RuneSelf {
			if !isAtext(byte(r)) && r != '.' {
				return false
			}
			continue
		}
		if !unicode.In(r, unicode.L, unicode.M, unicode.N, unicode.S) || r == utf8.RuneError {
			return false
		}
	}
	return true
}

func isAtext(b byte) bool {
	return 'a' <= b && b <= 'z' || 'A' <= b && b <= 'Z' || '0' <= b && b <= '9' ||
		strings.IndexByte("!#$%&'*+-/=?^_`{|}~", b) >= 0
}

// ASCIIDomain checks a domain and gives its ASCII form. One that is ASCII already is returned as it is.
func ASCIIDomain(domain string) (string, error) {
	ascii := domain
	if !IsASCII(domain) {
		// The mapping below drops what is invisible: exam<U+200B>ple would go to example.
		for _, r := range domain {
			if r >= utf8.RuneSelf && !unicode.In(r, unicode.L, unicode.M, unicode.N) {
				return "", errDomain
			}
		}
		var err error
		if ascii, err = idna.Lookup.ToASCII(domain); err != nil {
			return "", errDomain
		}
	}
	if ascii == "" || len(ascii) > MaxDomainBytes {
		return "", errDomain
	}
	for label := range strings.SplitSeq(ascii, ".") {
		if !isLabel(label) {
			return "", errDomain
		}
	}
	return ascii, nil
}

// isLabel holds for letters, digits and inner hyphens.
func isLabel(label string) bool {
	if label == "" || len(label) > maxLabelBytes || label[0] == '-' || label[len(label)-1] == '-' {
		return false
	}
	for i := range len(label) {
		b := label[i]
		if !('a' <= b && b <= 'z' || 'A' <= b && b <= 'Z' || '0' <= b && b <= '9' || b == '-') {
			return false
		}
	}
	return true
}

// IsASCII holds for text of ASCII alone.
func IsASCII(s string) bool {
	for i := range len(s) {
		if s[i] >= utf8.RuneSelf {
			return false
		}
	}
	return true
}

// IsHeaderSafe holds for valid UTF-8 in which nothing ends a line or controls a terminal: no C0, DEL or C1 (U+0085 is
// a line end to some), no line or paragraph separator.
func IsHeaderSafe(s string) bool {
	if !utf8.ValidString(s) {
		return false
	}
	for _, r := range s {
		if unicode.IsControl(r) || r == '\u2028' || r == '\u2029' {
			return false
		}
	}
	return true
}
