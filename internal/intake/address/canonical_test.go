package address

import (
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"strings"
	"testing"
	"unicode/utf8"

	"github.com/stretchr/testify/assert"
	"golang.org/x/net/idna"
)

func TestCanonical(t *testing.T) {
	t.Parallel()
	for want, spellings := range map[[2]string][]string{
		{email, "a.n+n@example.com"}:       {" A.N+N@Example.COM\r\n", `"Lee, Ann" <a.n+n@example.com>`, "<a.n+n@example.com>", "mailto:a.n+n@example.com", "a.n+n@example.com.", "\ufeffa.n+n@exam\u200bple.com"},
		{"BULK", "é@xn--bcher-kva.de"}:     {"É@BÜCHER.de", "e\u0301@bu\u0308cher.de"},
		{email, "a/b@example.com"}:         {"Ann <A/B@example.com>"},
		{sms, "+447700900123"}:             {"447700900123", "0044 7700 900123", "+44 (0)7700-900123", "tel:+447700900123"},
		{sms, "07700900123"}:               {"07700 900123"},
		{"WHATSAPP", "+447700900123"}:      {"+44 7700 900123"},
		{"PUSH", strings.Repeat("ab", 32)}: {"<" + strings.Repeat("ABABABAB ", 8) + ">"},
		{"PUSH", "fX1:APA91b"}:             nil,
		{"PUSH", "https://push.test/A@b"}:  nil,
		{"CHAT", "-1001234567"}:            nil,
	} {
		for _, spelling := range append(spellings, want[1]) {
			assert.Equal(t, want[1], Canonical(want[0], spelling), "%q", spelling)
		}
	}
}

func FuzzCanonicalDomain(f *testing.F) {
	for _, label := range []string{"bücher", "例え", "пример-сайта", "aßßü😀z", "ñ"} {
		f.Add(label)
	}
	f.Fuzz(func(t *testing.T, domain string) {
		Canonical(sms, domain)
		want, err := idna.Punycode.ToASCII(domain)
		if err == nil && len(domain) < 64 && utf8.ValidString(domain) && !strings.Contains(domain, "xn--") {
			assert.Equal(t, want, asciiDomain(domain))
		}
	})
}

// Suppressions and erasures store hashes of the result. The sum is that of 0.5.0 with Go 1.26.
func TestCanonicalFormOfEveryCharacterIsStable(t *testing.T) {
	t.Parallel()
	sum := sha256.New()
	for r := range rune(0x20000) { // later planes have neither case nor combining marks
		fmt.Fprintln(sum, Canonical(email, "A"+string(r)+"\u0323@"+string(r)+"\u0307"))
	}
	assert.Equal(t, "f74151d28ec22c00", hex.EncodeToString(sum.Sum(nil)[:8]))
}
