package webhookhttp

import (
	"bytes"
	"strings"
	"testing"
	"unicode/utf8"

	"github.com/stretchr/testify/require"
)

func withoutEchoes(text, source []byte) string {
	found := newEchoes(text)
	markEverything(found, [][]byte{source})
	return found.redacted()
}

func TestEchoes(t *testing.T) {
	t.Parallel()
	for _, c := range []struct{ text, source, want string }{
		{"", "", ""},
		{"abc", "abc", "abc"}, // too short to mean anything
		{"id 7", "7", "id 7"},
		{"is abcd ok", "abcd", "is […] ok"},
		{"abcdabcd", "abcd", "[…]"},
		{"aaaaa", "aaaa", "[…]"},
		{"abcdefg", "abcdefgh", "abcdefg"}, // seven of eight
		{"abcdefgh", "abcdefgh", "[…]"},
		{"x abcdefgh y", "--abcdefgh--", "x […] y"},
		{"x abcdefghijklm y", "abcdefghi", "x […]jklm y"},
		{"x abcdefgh y abcdefgh z", "abcdefgh", "x […] y […] z"},
		{"short", "a much longer source", "short"},
		{"nothing in common", "0123456789", "nothing in common"},
	} {
		require.Equal(t, c.want, withoutEchoes([]byte(c.text), []byte(c.source)), "%+v", c)
	}
	// With a megabyte on each side, a quadratic search would not finish.
	large, other := strings.Repeat("0123456789abcdef", 1<<16), strings.Repeat("fedcba9876543210", 1<<16)
	require.Equal(t, "x[…]y"+other, withoutEchoes([]byte("x"+large[:4000]+"y"+other), []byte(large)))
}

func FuzzEchoes(f *testing.F) {
	f.Add([]byte("x abcdefgh y"), []byte("abcdefgh"))
	f.Add([]byte("aaaaaaaaaaaa"), []byte("aaaa"))
	f.Fuzz(func(t *testing.T, text, source []byte) {
		kept := withoutEchoes(text, source)
		for i := range len(source) - echoBytes + 1 {
			window := source[i : i+echoBytes]
			if !bytes.ContainsFunc(window, func(r rune) bool { return r == utf8.RuneError || strings.ContainsRune(echoMark, r) }) {
				require.NotContains(t, kept, string(window))
			}
		}
		if len(source) >= shortEchoBytes && len(source) < echoBytes && !strings.ContainsAny(string(source), echoMark) && utf8.Valid(source) {
			require.NotContains(t, kept, string(source))
		}
	})
}
