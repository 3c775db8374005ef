// Package errorkind tells which errors are of one kind: those that differ in numbers, ids and addresses only.
package errorkind

import (
	"strings"
	"unicode"
	"unicode/utf8"
)

// MaxBytes is how much of an error makes its kind.
const MaxBytes = 300

// Of is the kind of an error: its text with a * for each word that has a digit or an @ in it, but for the codes by which servers say what is
// wrong, as in "550 5.1.1 <*> unknown". The kind of a kind is itself.
func Of(text string) string {
	var b strings.Builder
	code := true // a number that comes now is one
	for rest := strings.TrimLeftFunc(cut(text), isBlank); rest != ""; {
		end := strings.IndexFunc(rest, parts)
		if end == 0 {
			r, size := utf8.DecodeRuneInString(rest)
			if isBlank(r) {
				r, rest = ' ', strings.TrimLeftFunc(rest, isBlank)
			} else {
				rest, code = rest[size:], code && r == '='
			}
			b.WriteRune(r)
			continue
		}
		if end < 0 {
			end = len(rest)
		}
		word := strings.TrimRight(rest[:end], ".:!?")
		if isParticular(word, code) {
			b.WriteByte('*')
		} else {
			b.WriteString(word)
		}
		b.WriteString(rest[len(word):end])
		code = strings.HasSuffix(rest[:end], ":") || announces(word)
		rest = rest[end:]
	}
	return strings.TrimRight(b.String(), " ")
}

// cut leaves whole words of a text that is too long: a part of an address would be taken for a word.
func cut(text string) string {
	if len(text) <= MaxBytes {
		return text
	}
	if end := strings.LastIndexFunc(text[:MaxBytes], parts); end >= 0 {
		return text[:end+1]
	}
	return "*"
}

// parts tells what stands between words.
func parts(r rune) bool { return isBlank(r) || strings.ContainsRune(`<>()[]{}"',;=|`, r) }

func isBlank(r rune) bool {
	return unicode.IsSpace(r) || unicode.IsControl(r) || unicode.Is(unicode.Bidi_Control, r)
}

func isParticular(word string, code bool) bool {
	if strings.ContainsRune(word, '@') {
		return true
	}
	number, status, two := strings.Cut(word, "-") // as in 550-5.1.1
	known := isStatus(word) || code && isCode(number) && (!two || isStatus(status))
	return !known && strings.ContainsFunc(word, unicode.IsDigit)
}

// isCode tells a number that is as long as a code of SMTP or HTTP, or of a vendor.
func isCode(word string) bool { return len(word) >= 3 && len(word) <= 5 && isNumber(word) }

// isStatus tells an enhanced status code of RFC 3463.
func isStatus(word string) bool {
	p := strings.Split(word, ".")
	return len(p) == 3 && (p[0] == "2" || p[0] == "4" || p[0] == "5") && len(p[1]) <= 3 && isNumber(p[1]) && len(p[2]) <= 3 && isNumber(p[2])
}

func isNumber(word string) bool { return word != "" && strings.Trim(word, "0123456789") == "" }

// announces tells a word after which a number is a code.
func announces(word string) bool {
	switch strings.ToLower(word) {
	case "status", "code", "answers", "error", "http":
		return true
	default:
		return false
	}
}
