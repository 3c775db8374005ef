// Package mailaddr validates email addresses and header text. Its errors state a rule and never contain the input.
package mailaddr

import (
	"strings"
	"unicode"
	"unicode/utf8"

	"golang.org/x/net/idna"

	"github.com/notifyq/notifyq/internal/wire/mailsyntax"
)

// MaxDomainBytes is the maximum length of a domain.
const MaxDomainBytes = mailsyntax.MaxDomainBytes

// Parse validates a bare address and returns it with an ASCII domain.
func Parse(s string) (string, error) { return mailsyntax.Parse(s, ASCIIDomain) }

// ASCIIDomain validates a domain and returns its ASCII form. An ASCII domain is returned unchanged.
func ASCIIDomain(domain string) (string, error) {
	ascii := domain
	if !IsASCII(domain) {
		// The mapping below drops invisible characters: exam<U+200B>ple would become example.
		for _, r := range domain {
			if r >= utf8.RuneSelf && !unicode.In(r, unicode.L, unicode.M, unicode.N) {
				return "", mailsyntax.ErrDomain
			}
		}
		var err error
		if ascii, err = idna.Lookup.ToASCII(domain); err != nil {
			return "", mailsyntax.ErrDomain
		}
	}
	return mailsyntax.Domain(ascii)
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
