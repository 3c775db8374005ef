// Package errorkind normalizes error messages, so that errors that differ only in numbers, IDs and addresses can be
// grouped.
package errorkind

import (
	"strings"
	"unicode"
	"unicode/utf8"
)

// MaxBytes is the length of the prefix that determines an error's kind.
const MaxBytes = 300

// Of replaces each word that contains a digit or an @ with *, but keeps status codes, as in "550 5.1.1 <*> unknown".
// It is idempotent.
func Of(text string) string {
	var b strings.Builder
	expectsCode := true // whether a number at this position is a status code

	rest := strings.TrimLeftFunc(cut(text), isBlank)
	for rest != "" {
		end := strings.IndexFunc(rest, isSeparator)
		if end == 0 {
			r, size := utf8.DecodeRuneInString(rest)
			if isBlank(r) {
				r = ' '
				rest = strings.TrimLeftFunc(rest, isBlank)
			} else {
				rest = rest[size:]
				expectsCode = expectsCode && r == '='
			}

			b.WriteRune(r)
			continue
		}

		if end < 0 {
			end = len(rest)
		}

		word := strings.TrimRight(rest[:end], ".:!?")
		if isVariable(word, expectsCode) {
			b.WriteByte('*')
		} else {
			b.WriteString(word)
		}

		b.WriteString(rest[len(word):end])
		expectsCode = strings.HasSuffix(rest[:end], ":") || precedesCode(word)
		rest = rest[end:]
	}

	return strings.TrimRight(b.String(), " ")
}

// cut truncates text at a word boundary, because a partial address would not be masked.
func cut(text string) string {
	if len(text) <= MaxBytes {
		return text
	}
	if end := strings.LastIndexFunc(text[:MaxBytes], isSeparator); end >= 0 {
		return text[:end+1]
	}
	return "*"
}

// isSeparator reports whether r separates words.
func isSeparator(r rune) bool { return isBlank(r) || strings.ContainsRune(`<>()[]{}"',;=|`, r) }

func isBlank(r rune) bool {
	return unicode.IsSpace(r) || unicode.IsControl(r) || unicode.Is(unicode.Bidi_Control, r)
}

func isVariable(word string, mayBeCode bool) bool {
	if strings.ContainsRune(word, '@') {
		return true
	}
	if isStatus(word) {
		return false
	}

	number, status, hasStatus := strings.Cut(word, "-") // as in 550-5.1.1
	if mayBeCode && isCode(number) && (!hasStatus || isStatus(status)) {
		return false
	}
	return strings.ContainsFunc(word, unicode.IsDigit)
}

// isCode reports whether word looks like an SMTP, HTTP or vendor status code.
func isCode(word string) bool { return len(word) >= 3 && len(word) <= 5 && isNumber(word) }

// isStatus reports whether word is an RFC 3463 enhanced status code.
func isStatus(word string) bool {
	parts := strings.Split(word, ".")
	if len(parts) != 3 {
		return false
	}

	hasClass := parts[0] == "2" || parts[0] == "4" || parts[0] == "5"
	hasSubject := len(parts[1]) <= 3 && isNumber(parts[1])
	hasDetail := len(parts[2]) <= 3 && isNumber(parts[2])
	return hasClass && hasSubject && hasDetail
}

func isNumber(word string) bool { return word != "" && strings.Trim(word, "0123456789") == "" }

// precedesCode reports whether a number after word is a status code.
func precedesCode(word string) bool {
	switch strings.ToLower(word) {
	case "status", "code", "answers", "error", "http":
		return true
	default:
		return false
	}
}
