// Package mailsyntax has the rules of package mailaddr that need no IDNA tables, which the root package must not link.
package mailsyntax

import (
	"errors"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/notifyq/notifyq/internal/base/unicode15"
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
	// ErrDomain means that a domain is invalid.
	ErrDomain = errors.New("has no valid domain")
)

// Parse validates a bare address and returns it with the domain that parseDomain returns. It is stricter than RFC 5321,
// because a quoted local part can smuggle ESMTP parameters (CVE-2025-59937). See [Unquoted] for the quotes that it accepts.
func Parse(s string, parseDomain func(string) (string, error)) (string, error) {
	local, domain, found := strings.Cut(s, "@")
	if !found || local == "" || domain == "" || !utf8.ValidString(s) {
		return "", errAddressForm
	}
	if len(local) > maxLocalBytes || len(s) > maxAddressBytes {
		return "", errAddressLength
	}
	if !isDotAtom(Unquoted(local)) {
		return "", errAddressLocal
	}

	ascii, err := parseDomain(domain)
	if err != nil {
		return "", err
	}

	a := local + "@" + ascii
	if len(a) > maxAddressBytes {
		return "", errAddressLength
	}
	return a, nil
}

// Unquoted returns the text to validate in place of a local part. For "first..last", which needs its quotes only for a misplaced dot,
// that is first__last. Japanese mobile carriers issued such addresses. Needless quotes stay, so that an address has one spelling.
func Unquoted(local string) string {
	if len(local) < len(`"."`) || local[0] != '"' || local[len(local)-1] != '"' {
		return local
	}

	inner := local[1 : len(local)-1]
	if !hasMisplacedDot(inner) {
		return local
	}
	return strings.ReplaceAll(inner, ".", "_")
}

func hasMisplacedDot(local string) bool {
	return local[0] == '.' || local[len(local)-1] == '.' || strings.Contains(local, "..")
}

// isDotAtom reports whether local is an RFC 5322 dot-atom, extended by RFC 6532 to non-ASCII letters, marks, digits and
// symbols. It excludes invisible characters and U+FFFD, which indicates a decoding error.
func isDotAtom(local string) bool {
	if hasMisplacedDot(local) {
		return false
	}

	for _, r := range local {
		if r < utf8.RuneSelf {
			if !isAtext(byte(r)) && r != '.' {
				return false
			}
			continue
		}

		if !unicode15.In(r, unicode.L, unicode.M, unicode.N, unicode.S) || r == utf8.RuneError {
			return false
		}
	}

	return true
}

func isAtext(b byte) bool {
	return isAlphanumeric(b) || strings.IndexByte("!#$%&'*+-/=?^_`{|}~", b) >= 0
}

func isAlphanumeric(b byte) bool {
	return ('a' <= b && b <= 'z') || ('A' <= b && b <= 'Z') || ('0' <= b && b <= '9')
}

// Domain validates a domain in ASCII form, and returns it unchanged.
func Domain(ascii string) (string, error) {
	if ascii == "" || len(ascii) > MaxDomainBytes {
		return "", ErrDomain
	}

	for label := range strings.SplitSeq(ascii, ".") {
		if !isLabel(label) {
			return "", ErrDomain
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
		if !isAlphanumeric(label[i]) && label[i] != '-' {
			return false
		}
	}
	return true
}
