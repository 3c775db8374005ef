// Package unicode15 treats text as Unicode 15.0 does, which is the version of Go 1.26. The tables of the standard library and
// of x/text follow the compiler, so use this package for everything that is stored or compared between processes.
//
// Unicode never changes the normal forms of assigned characters, and never makes two of them a case pair. It is therefore
// enough to treat later characters as unassigned.
package unicode15

import (
	"bytes"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"unicode"
	"unicode/utf8"

	"golang.org/x/text/unicode/norm"
)

// Lacks reports whether r is unassigned.
func Lacks(r rune) bool {
	if r < gaps[0] {
		return false
	}

	// gaps alternates between the start and the end of a range, so r is inside one after an odd number of boundaries.
	boundaries, _ := slices.BinarySearch(gaps, r+1)
	return boundaries%2 == 1
}

// In is like unicode.In.
func In(r rune, categories ...*unicode.RangeTable) bool {
	return unicode.In(r, categories...) && !Lacks(r)
}

// ToLower is like strings.ToLower.
func ToLower(text string) string {
	return strings.Map(func(r rune) rune {
		if lower := unicode.ToLower(r); lower != r && !Lacks(r) && !Lacks(lower) {
			return lower
		}
		return r
	}, text)
}

// NFC is like norm.NFC.String.
func NFC(text string) string {
	var done []byte
	for {
		i := strings.IndexFunc(text, Lacks)
		if i < 0 {
			return string(done) + norm.NFC.String(text)
		}

		_, size := utf8.DecodeRuneInString(text[i:])
		done = append(done, norm.NFC.String(text[:i])...)
		done = append(done, text[i:i+size]...)
		text = text[i+size:]
	}
}

// Appendf is like fmt.Appendf, for a format that prints all text with %q. That verb escapes unassigned characters.
func Appendf(b []byte, format string, args ...any) []byte {
	printed := fmt.Appendf(b, format, args...)
	if !bytes.ContainsFunc(printed[len(b):], Lacks) {
		return printed
	}

	text := string(printed[len(b):]) // a copy, because the loop overwrites printed
	for _, r := range text {
		if Lacks(r) {
			b = append(b, strings.Trim(strconv.QuoteRuneToASCII(r), "'")...)
		} else {
			b = utf8.AppendRune(b, r)
		}
	}
	return b
}
