package mailaddr

import (
	"crypto/sha256"
	"encoding/hex"
	"fmt"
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

// Processes that were built with different versions of Go must accept the same addresses, and send to the same domains.
// The sum is that of 0.5.0 with Go 1.26.
func TestAddressWithEveryCharacterIsStable(t *testing.T) {
	t.Parallel()
	sum := sha256.New()
	for _, block := range [][2]rune{{0, 0x1ffff}, {0x2e000, 0x2ffff}, {0xe0000, 0xe01ff}} { // the rest is uniform
		for r := block[0]; r <= block[1]; r++ {
			inName, _ := Parse("a" + string(r) + "@b")
			inDomain, _ := Parse("a@b" + string(r) + "c")
			fmt.Fprintln(sum, inName, inDomain)
		}
	}
	require.Equal(t, "0d97351dea707475", hex.EncodeToString(sum.Sum(nil)[:8]))
}
