// Package shell formats command lines for operators to paste.
package shell

import (
	"strings"
	"unicode"
	"unicode/utf8"
)

const unquoted = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789@%+=:,./_-"

// Join quotes words for a POSIX shell. It returns "" if a word is empty or has characters that cannot be displayed.
func Join(words ...string) string {
	quoted := make([]string, len(words))
	for i, word := range words {
		if word == "" || strings.ContainsFunc(word, func(r rune) bool { return !unicode.IsPrint(r) || r == utf8.RuneError }) {
			return ""
		}

		if strings.Trim(word, unquoted) != "" {
			word = "'" + strings.ReplaceAll(word, "'", `'\''`) + "'"
		}
		quoted[i] = word
	}

	return strings.Join(quoted, " ")
}
