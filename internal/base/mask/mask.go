// Package mask hides recipients in idempotency keys and operators' reasons.
package mask

import (
	"net/url"
	"regexp"
	"strings"
)

// Dots replaces masked text. Its fixed length hides the length of the original.
const Dots = "•••"

var (
	addresses = regexp.MustCompile(`[^\s:/|,;]*(@|%40)[^\s:/|,;]*|\+\d{7,}`)
	phone     = regexp.MustCompile(`^\+?[\d ()./-]{7,}$`)
	digit     = regexp.MustCompile(`\d`)
	word      = regexp.MustCompile(`[\pL\pN]+`)
)

// Key masks the recipient, its display name and any other addresses in an idempotency key.
func Key(key, recipient string) string { return Keys(recipient)(key) }

// Keys returns a function that is like Key, for many keys of one recipient.
func Keys(recipient string) func(key string) string {
	patterns := patternsOf(recipient)
	if len(patterns) == 0 {
		return func(key string) string { return addresses.ReplaceAllLiteralString(key, Dots) }
	}

	own := regexp.MustCompile(`(?i)\+?(` + strings.Join(patterns, "|") + `)`)
	return func(key string) string {
		key = own.ReplaceAllLiteralString(key, Dots)
		return addresses.ReplaceAllLiteralString(key, Dots)
	}
}

// patternsOf returns regular expressions for the ways in which a key may spell a recipient.
func patternsOf(recipient string) []string {
	const (
		minBytes       = 3
		nationalDigits = 8
	)

	var patterns []string
	add := func(pieces []string) { // keys often replace punctuation, as in ann_lee
		if len(strings.Join(pieces, "")) >= minBytes {
			patterns = append(patterns, strings.Join(pieces, `[[:^alnum:]]{0,3}`))
		}
	}

	if phone.MatchString(recipient) {
		digits := digit.FindAllString(recipient, -1)
		add(digits)
		add(digits[max(0, len(digits)-nationalDigits):]) // also matches the national format
		return patterns
	}

	open := strings.LastIndexByte(recipient, '<') + 1
	name := recipient[:open]
	addr := recipient[open:]
	local, _, _ := strings.Cut(addr, "@")

	texts := append([]string{addr, url.QueryEscape(addr), local}, strings.Fields(name)...)
	for _, text := range texts {
		add(word.FindAllString(text, -1))
	}
	return patterns
}

// phoneInText matches nine or more digits with common separators. It also captures a date, which is not masked.
var phoneInText = regexp.MustCompile(`(\d{4}-\d\d-\d\d)|[+(]?\b\d(?:[ ()./-]{0,2}\d){8,}\b`)

// Reason masks email addresses and phone numbers in an operator's text, and keeps shorter numbers such as ticket IDs.
func Reason(text string) string {
	return phoneInText.ReplaceAllStringFunc(Key(text, ""), func(found string) string {
		if phoneInText.FindStringSubmatch(found)[1] != "" {
			return found
		}
		return Dots
	})
}

// Tag writes 20 bits of a hash as four characters. The alphabet is Crockford's, which omits letters that look like digits.
func Tag(hash int64) string {
	const alphabet = "0123456789abcdefghjkmnpqrstvwxyz"

	var tag [4]byte
	for i := range tag {
		tag[i] = alphabet[hash&31]
		hash >>= 5
	}
	return string(tag[:])
}
