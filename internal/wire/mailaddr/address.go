// Package mailaddr validates email addresses and header text. Its errors state a rule and never contain the input.
package mailaddr

import (
	"errors"
	"strings"
	"unicode"
	"unicode/utf8"

	"golang.org/x/net/idna"
)

// Limits from RFC 5321, section 4.5.3.1: a path is 256 bytes including angle brackets.
const (
	maxAddressBytes = 254
	maxLocalBytes   = 64
	// MaxDomainBytes is the maximum length of a domain.
	MaxDomainBytes = 253
	maxLabelBytes  = 63
)

var (
	errAddressForm   = errors.New("must be a plain address, local@domain")
	errAddressLength = errors.New("must be at most 254 bytes, 64 of them before the @")
	errAddressLocal  = errors.New("has invalid characters before the @")
	errDomain        = errors.New("has no valid domain")
)

// Parse validates a bare address and returns it with an ASCII domain. It is stricter than RFC 5321: quoted local parts
// can smuggle ESMTP parameters (CVE-2025-59937), and real mailboxes do not need them.
func Parse(s string) (string, error) {
	local, domain, found := strings.Cut(s, "@")
	if !found || local == "" || domain == "" || !utf8.ValidString(s) {
		return "", errAddressForm
	}
	if len(local) > maxLocalBytes || len(s) > maxAddressBytes {
		return "", errAddressLength
	}
	if !isDotAtom(local) {
		return "", errAddressLocal
	}
	ascii, err := ASCIIDomain(domain)
	if err != nil {
		return "", err
	}
	a := local + "@" + ascii
	if len(a) > maxAddressBytes {
		return "", errAddressLength
	}
	return a, nil
}

// isDotAtom reports whether local is an RFC 5322 dot-atom, extended by RFC 6532 to non-ASCII letters, marks, digits and
// symbols. It excludes invisible characters and U+FFFD, which indicates a decoding error.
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

// ASCIIDomain validates a domain and returns its ASCII form. An ASCII domain is returned unchanged.
func ASCIIDomain(domain string) (string, error) {
	ascii := domain
	if !IsASCII(domain) {
		// The mapping below drops invisible characters: exam<U+200B>ple would become example.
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

// isLabel reports whether label consists of letters, digits and inner hyphens.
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

// IsASCII reports whether s contains only ASCII.
func IsASCII(s string) bool {
	for i := range len(s) {
		if s[i] >= utf8.RuneSelf {
			return false
		}
	}
	return true
}

// IsHeaderSafe reports whether s is valid UTF-8 without control characters or line and paragraph separators.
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

// Domain returns the domain of a valid address.
func Domain(address string) string { return address[strings.LastIndexByte(address, '@')+1:] }
