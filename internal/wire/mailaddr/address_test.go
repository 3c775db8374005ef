package mailaddr

import (
	"net/mail"
	"strings"
	"testing"
	"unicode"

	"github.com/stretchr/testify/require"
)

func TestAddresses(t *testing.T) {
	t.Parallel()
	for given, wire := range map[string]string{
		"u@example.test":                       "u@example.test",
		"U.V+tag@Example.TEST":                 "U.V+tag@Example.TEST",
		"o'neil@example.test":                  "o'neil@example.test",
		"!#$%&'*+-/=?^_`{|}~@example.test":     "!#$%&'*+-/=?^_`{|}~@example.test",
		"u@localhost":                          "u@localhost",
		"u@bücher.example":                     "u@xn--bcher-kva.example",
		"u@BÜCHER.example":                     "u@xn--bcher-kva.example",
		"u@例え.テスト":                             "u@xn--r8jz45g.xn--zckzah",
		"u@xn--bcher-kva.example":              "u@xn--bcher-kva.example",
		"用户@例え.テスト":                            "用户@xn--r8jz45g.xn--zckzah",
		strings.Repeat("u", 64) + "@a.example": strings.Repeat("u", 64) + "@a.example",
	} {
		got, err := Parse(given)
		require.NoError(t, err, given)
		require.Equal(t, wire, got)
	}
}

// FuzzAddress checks that every accepted address is safe in SMTP commands and headers.
func FuzzAddress(f *testing.F) {
	for _, seed := range []string{"u@example.test", `"a b"@example.test`, "用户@例え.テスト", "u@example.test\r\nDATA", "a@b@c"} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, given string) {
		got, err := Parse(given)
		if err != nil {
			require.NotContains(t, err.Error(), "\n")
			return
		}
		require.False(t, strings.ContainsAny(got, " <>\"\\,;:()[]\r\n\t\x00"), "%q", got)
		require.Equal(t, 1, strings.Count(got, "@"))
		require.LessOrEqual(t, len(got), 254)
		for _, r := range got {
			require.False(t, unicode.IsControl(r) || unicode.Is(unicode.Cf, r) || unicode.IsSpace(r), "%q", got)
		}
		parsed, err := mail.ParseAddress(got)
		require.NoError(t, err, "%q", got)
		require.Equal(t, got, parsed.Address)
		require.Equal(t, "<"+got+">", parsed.String(), "goes into a header without quotes")
	})
}
