// Package address normalizes recipients. Addresses copied from mail clients, spreadsheets and web pages often contain
// whitespace and invisible characters that providers reject.
//
// Clean only removes characters, and never one that could distinguish two recipients. Dropped lists them.
package address

import (
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/notifyq/notifyq/internal/base/unicode15"
)

// Channels with their own recipient rules. Recipients on other channels are opaque.
const (
	email = "EMAIL"
	sms   = "SMS"
)

// Validation messages. They never include the recipient.
const (
	ruleBlank  = "must not contain whitespace or invisible characters"
	ruleParts  = "must have a name before the @ and a domain after it"
	ruleNumber = "must be a single phone number"
)

const (
	// blanks are the characters of Unicode category Zs.
	blanks = " \u00a0\u1680\u2000\u2001\u2002\u2003\u2004\u2005\u2006\u2007\u2008\u2009\u200a\u202f\u205f\u3000"
	// zeroWidth lists zero-width characters: soft hyphen, vowel separator, zero-width space and joiners, invisible
	// operators and byte order mark.
	zeroWidth = "\u00ad\u180e\u200b\u200c\u200d\u2060\u2061\u2062\u2063\u2064\ufeff"
	// directionMarks lists directional marks, which appear in numbers copied from address books. U+202E is excluded: it reverses
	// the following text, so removing it would not give the value that the user saw.
	directionMarks = "\u061c\u200e\u200f\u202a\u202b\u202c\u202d\u2066\u2067\u2068\u2069"
	// lineEnds come with a value that was read from a file or copied from a table cell.
	lineEnds = "\t\r\n"
	// digitSeparators lists digit separators in phone numbers. A slash is excluded because it may separate two numbers.
	digitSeparators = "-.\u2010\u2011\u2012\u2013\u2014\u2015\u2212"
)

const (
	// maxDigits is the E.164 limit.
	maxDigits = 15
	// prefixDigits allows for an international prefix that replaces the plus sign. That is 0 and up to three more digits.
	prefixDigits = 3
)

// Clean returns the normalized recipient used for delivery, rate limits, lists and erasure. An invalid recipient is
// only trimmed, and is returned with the violated rule. The caller must check for invalid UTF-8 and control characters.
func Clean(channel, recipient string) (clean, rule string) {
	if isClean(channel, recipient) {
		return recipient, ""
	}
	if !utf8.ValidString(recipient) {
		return recipient, ""
	}

	recipient = strings.Trim(recipient, blanks+zeroWidth+directionMarks+lineEnds)
	switch channel {
	case email:
		return cleanEmail(recipient)
	case sms:
		return cleanNumber(recipient)
	default:
		return recipient, ""
	}
}

// Dropped returns the characters that normalization may remove, except characters that notifyq has always rejected.
func Dropped() []string { return strings.Split(blanks+zeroWidth+digitSeparators+"()", "") }

// Letters removes the characters in Dropped from text. All forms of a recipient give the same result.
func Letters(text string) string {
	return strings.Map(func(r rune) rune {
		if strings.ContainsRune(blanks+zeroWidth+digitSeparators+"()", r) {
			return -1
		}
		return r
	}, text)
}

// isClean is the single-pass fast path for a recipient that is already valid and normalized.
func isClean(channel, recipient string) bool {
	for i := range len(recipient) {
		c := recipient[i]
		if c <= ' ' || c > '~' {
			return false
		}
		if channel == sms && c != '+' && !isDigit(c) {
			return false
		}
	}

	if channel != email || recipient == "" {
		return true
	}
	return recipient[0] != '@' && recipient[len(recipient)-1] != '@'
}

func isDigit(c byte) bool { return '0' <= c && c <= '9' }

func isLower(c byte) bool { return 'a' <= c && c <= 'z' }

func isUpper(c byte) bool { return 'A' <= c && c <= 'Z' }

// cleanEmail normalizes an address with an optional display name: Ann Lee <ann@example.com>. Text without an @ is a
// provider-specific ID. Quotes, comments and lists are left to providers, which interpret them differently.
func cleanEmail(recipient string) (clean, rule string) {
	open := strings.LastIndexByte(recipient, '<')
	if open < 0 || !strings.HasSuffix(recipient, ">") {
		return cleanAddress(recipient)
	}
	inner, rule := cleanAddress(recipient[open+1 : len(recipient)-1])
	return recipient[:open+1] + inner + ">", rule
}

func cleanAddress(text string) (clean, rule string) {
	if !strings.Contains(text, "@") || strings.ContainsAny(text, `"(),;<>`) {
		return text, ""
	}

	var b strings.Builder
	last := '@' // spaces next to the @ do not separate words
	afterBlank := false
	for i, r := range text {
		switch {
		case isJoiner(r) && last > unicode.MaxASCII && !startsASCII(text[i+utf8.RuneLen(r):]):
			// It is part of a word, so it is kept.
		case strings.ContainsRune(zeroWidth, r):
			continue
		case strings.ContainsRune(blanks, r):
			afterBlank = true
			continue
		case afterBlank && last != '@' && r != '@', unicode15.In(r, unicode.Cf):
			return text, ruleBlank
		}

		b.WriteRune(r)
		last = r
		afterBlank = false
	}

	clean = b.String()
	if clean[0] == '@' || last == '@' {
		return text, ruleParts
	}
	return clean, ""
}

// isJoiner reports whether r is a zero-width joiner or non-joiner. Removing one changes a Persian or Sinhala domain.
func isJoiner(r rune) bool { return r == '\u200c' || r == '\u200d' }

func startsASCII(text string) bool { return text == "" || text[0] <= unicode.MaxASCII }

// cleanNumber removes separators from a phone number. It keeps the digits and any (0), which is dialled only in some
// countries. Text with other characters is a provider-specific ID.
func cleanNumber(recipient string) (clean, rule string) {
	var b strings.Builder
	digits := 0
	numbers := 1
	digitLimit := maxDigits

	for _, r := range recipient {
		switch {
		case r >= '0' && r <= '9':
			digits++
			if digits == 1 && r == '0' {
				digitLimit += prefixDigits
			}
		case r == '+' && digits > 0:
			numbers++
		case r == '+', r == '/', r == '(', r == ')':
			// These are kept.
		case strings.ContainsRune(blanks+zeroWidth+digitSeparators+directionMarks, r):
			continue
		default:
			return recipient, ""
		}

		b.WriteRune(r)
	}

	if digits == 0 {
		return recipient, ""
	}
	if numbers > 1 || digits > digitLimit {
		if b.Len() == len(recipient) { // no separators, so treat it as an ID
			return recipient, ""
		}
		return recipient, ruleNumber
	}

	// The first pair protects (0) from the other replacements.
	return strings.NewReplacer("(0)", "(0)", "(", "", ")", "").Replace(b.String()), ""
}

// Dialled returns likely spellings of an E.164 number: with an international prefix, without one, and in national
// format, trying country codes of one to three digits. It returns nil for other text.
func Dialled(number string) []string {
	digits, ok := strings.CutPrefix(number, "+")
	if !ok || len(digits) < minDigits || len(digits) > maxDigits || strings.Trim(digits, "0123456789") != "" {
		return nil
	}

	guesses := []string{digits, "00" + digits, "011" + digits}
	for i := 1; i <= 3; i++ {
		country := digits[:i]
		national := digits[i:]
		guesses = append(guesses, national, "0"+national, "8"+national, "+"+country+"0"+national)
	}
	return guesses
}
