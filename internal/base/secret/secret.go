// Package secret reads credentials in the forms that editors, shells and secret stores produce.
package secret

import (
	"strings"
	"unicode"
)

var quotePairs = []struct{ left, right string }{{`"`, `"`}, {"'", "'"}, {"“", "”"}, {"‘", "’"}}

// Clean removes a byte order mark, surrounding whitespace and one pair of surrounding quotes.
func Clean(text string) string {
	text = Trim(text)
	for _, quotes := range quotePairs {
		if rest, ok := strings.CutPrefix(text, quotes.left); ok {
			if inner, ok := strings.CutSuffix(rest, quotes.right); ok {
				return Trim(inner)
			}
		}
	}
	return text
}

// Trim is like Clean, but keeps quotes.
func Trim(text string) string {
	return strings.TrimFunc(text, func(r rune) bool { return unicode.IsSpace(r) || r == '\ufeff' || r == '\u200b' })
}
