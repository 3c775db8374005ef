// Package mailaddr validates email addresses and header text. Its errors state a rule and never contain the input.
package mailaddr

import (
	"strings"
	"unicode"
	"unicode/utf8"

	"golang.org/x/net/idna"

	"github.com/notifyq/notifyq/internal/base/unicode15"
	"github.com/notifyq/notifyq/internal/wire/mailsyntax"
)

// MaxDomainBytes is the maximum length of a domain.
const MaxDomainBytes = mailsyntax.MaxDomainBytes

// Parse validates a bare address and returns it with an ASCII domain.
func Parse(s string) (string, error) { return mailsyntax.Parse(s, ASCIIDomain) }

// ASCIIDomain validates a domain and returns its ASCII form. An ASCII domain is returned unchanged.
func ASCIIDomain(domain string) (string, error) {
	if IsASCII(domain) {
		return mailsyntax.Domain(domain)
	}

	// The mapping below drops invisible characters: exam<U+200B>ple would become example.
	for _, r := range domain {
		if r >= utf8.RuneSelf && !unicode15.In(r, unicode.L, unicode.M, unicode.N) {
			return "", mailsyntax.ErrDomain
		}
	}

	ascii, ok := ToASCII(idna.Lookup, domain)
	if !ok {
		return "", mailsyntax.ErrDomain
	}

	return mailsyntax.Domain(ascii)
}

// ToASCII is profile.ToASCII with the rules of Unicode 15.0. Package idna applies later rules from Go 1.27 on, which would change
// stored keys and the domain that gets a mail.
//
// Only two kinds of label are still rejected from Go 1.27 on, and no language has either: more than 30 combining marks in a row,
// and the Ahom sign U+1171E where the rules for right-to-left text or for joiners apply.
func ToASCII(profile *idna.Profile, domain string) (ascii string, ok bool) {
	ascii, err := profile.ToASCII(strings.ReplaceAll(domain, "ẞ", "ss"))
	if err != nil {
		return "", false
	}
	if strings.ContainsFunc(domain, wasDisallowed) {
		return "", false
	}
	if !strings.Contains(ascii, "xn--") {
		return ascii, true
	}

	// Punycode and normalization can produce characters that domain does not show.
	decoded, err := idna.Punycode.ToUnicode(ascii)
	if err != nil {
		return ascii, false
	}
	return ascii, !strings.ContainsFunc(decoded, wasDisallowed)
}

// wasDisallowed reports whether IDNA disallows r in Unicode 15.0, although a later version may accept it.
func wasDisallowed(r rune) bool {
	switch r {
	case 0x4c0, 0x115f, 0x1160, 0x17b4, 0x17b5, 0x1806, 0x180e, 0x2061, 0x2062, 0x2063, 0x2132, 0x2183, 0x2260, 0x226e, 0x226f,
		0x3164, 0xffa0, 0x2f868, 0x2f874, 0x2f91f, 0x2f95f, 0x2f9bf:
		return true
	}
	return (0x10a0 <= r && r <= 0x10c5) || // Georgian capitals
		(0x206a <= r && r <= 0x206f) || // deprecated format characters
		(0x1d173 <= r && r <= 0x1d17a) || // musical format characters
		unicode15.Lacks(r)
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
