package recipients

import (
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"strings"
	"testing"
	"unicode"
	"unicode/utf8"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
)

const (
	email = notifyq.ChannelEmail
	sms   = notifyq.ChannelSMS
)

func TestSpellingsOfOneRecipientHaveOneKey(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		channel   notifyq.Channel
		key       string
		spellings []string
	}{
		{email, "ann.lee@example.com", []string{
			"ann.lee@example.com", "Ann.Lee@Example.COM", " ann.lee@example.com\u200b", "ann.lee@example.com.", "ann.lee@ｅxample。com",
		}},
		{email, "ann+shop@example.com", []string{"Ann+Shop@example.com"}},
		{email, "ann@xn--bcher-kva.example", []string{
			"ann@bücher.example", "ann@BÜCHER.example", "ann@bu\u0308cher.example", "ann@xn--bcher-kva.example", "Ann@XN--BCHER-KVA.Example",
		}},
		{email, "jürgen@example.com", []string{"jürgen@example.com", "JÜRGEN@example.com", "Ju\u0308rgen@example.com"}},
		{email, "ann@mail--1.example", []string{"ann@Mail--1.example"}},
		{sms, "+491711234567", []string{
			"+491711234567", "01711234567", "0171 123 45 67", "00491711234567", "+49 (0)171 1234567", "491711234567", "+4901711234567",
		}},
		{sms, "+12125550123", []string{"+1 (212) 555-0123", "0012125550123"}},
		{sms, "+390612345678", []string{"+39 06 12345678"}}, // the 0 belongs to it
	} {
		keys := Keys(Config{Country: "DE"})
		for _, spelling := range c.spellings {
			require.Equal(t, c.key, keys(c.channel, spelling), "%q", spelling)
		}
	}
}

func TestWhatCannotBeReadKeepsItsKey(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		channel notifyq.Channel
		given   []string
	}{
		{email, []string{
			"Customer-17", "Ann Lee <Ann@example.com>", `"Ann"@example.com`, "A@example.com, B@example.com", "Ann@b@example.com", "Ann@", "@B", "Ann@.",
			"Ann@ex_ample.com", "Ann@a..b", "Ann@a..", "Ann@xn--a.example", "Ann@[127.0.0.1]", "Ann\xff@example.com", "", "Ann@" + strings.Repeat("a", 64),
			strings.Repeat("Ⱥ", 154) + "@example.com", // longer in lower case than a key may be
		}},
		{sms, []string{
			"Customer 17", "1-800-FLOWERS", "115", "+49", "+1 555 0100", "030/123456", "+491711234567 +491711234568", "12345678901234567890", "+", "",
		}},
		{"PUSH", []string{"fcm:AbC", "0171 1234567", "Ann@Example.com"}},
		{"letter", []string{"Ann@Example.com"}},
		{"", []string{"Ann@Example.com", "0171 1234567"}},
	} {
		for _, given := range c.given {
			require.Equal(t, given, Keys(Config{Country: "DE", Aliases: true})(c.channel, given))
		}
	}
	require.Equal(t, "01711234567", Keys(Config{})(sms, "01711234567"), "of which country?")
	require.Equal(t, "+491711234567", Keys(Config{})(sms, "+49(0)1711234567"))
}

func TestAliasesAreOneRecipientIfAskedFor(t *testing.T) {
	t.Parallel()
	keys := Keys(Config{Aliases: true})
	for given, key := range map[string]string{
		"Ann+Shop@example.com":  "ann@example.com",
		"ann.lee@example.com":   "ann.lee@example.com",
		"Ann.Lee+a+b@gmail.com": "annlee@gmail.com",
		"a.nn@googlemail.com":   "ann@gmail.com",
		"+ann@example.com":      "+ann@example.com",
	} {
		require.Equal(t, key, keys(email, given))
	}
}

func TestACountryThatDoesNotExistIsFoundAtTheStart(t *testing.T) {
	t.Parallel()
	for _, country := range []string{"UK", "de", "Germany", "49", "001", "ZZ", " "} {
		err := Config{Country: country}.Check()
		var invalid *notifyq.InvalidError
		require.ErrorAs(t, err, &invalid, country)
		require.Equal(t, "Country", invalid.Field)
		require.Panics(t, func() { Keys(Config{Country: country}) })
	}
	require.NoError(t, Config{}.Check())
	require.NoError(t, Config{Country: "GB"}.Check())
}

// FuzzKeys: every recipient that notifyq takes has a key that it takes, and the key's key is the same.
func FuzzKeys(f *testing.F) {
	for _, seed := range []string{
		"Ann.Lee+a@Gmail.com", "ann@bücher.example", "ann@نامه\u200cای.example", "İ@ß.example", "H\u0331@xn--a", "\xff@a", "0171 1234567", "+49(0)30123456",
		"0011(0)", "+390612345678", "+", "@", " ",
	} {
		for _, channel := range []string{"EMAIL", "SMS", "PUSH", ""} {
			f.Add(channel, seed, "DE", true)
			f.Add(channel, seed, "", false)
		}
	}
	f.Fuzz(func(t *testing.T, channel, given, country string, aliases bool) {
		cfg := Config{Country: country, Aliases: aliases}
		if cfg.Check() != nil {
			cfg.Country = "US"
		}
		keys := Keys(cfg)
		key := keys(notifyq.Channel(channel), given)
		if key == given {
			return
		}
		require.NotEmpty(t, key)
		require.True(t, utf8.ValidString(key))
		require.LessOrEqual(t, len(key), notifyq.MaxRecipientBytes)
		if !strings.ContainsFunc(given, unicode.IsControl) {
			require.False(t, strings.ContainsFunc(key, unicode.IsControl))
		}
		require.Equal(t, key, keys(notifyq.Channel(channel), key))
	})
}

// Keys are stored, so neither a release of notifyq nor one of Go may change them. The sum is that of 0.5.0 with Go 1.26.
func TestKeyOfEveryCharacterIsStable(t *testing.T) {
	t.Parallel()
	keys, sum := Keys(Config{}), sha256.New()
	for _, block := range [][2]rune{{0, 0x1ffff}, {0x2e000, 0x2ffff}, {0xe0000, 0xe01ff}} { // the rest is uniform
		for r := block[0]; r <= block[1]; r++ {
			fmt.Fprintln(sum, keys(email, "A"+string(r)+"\u0323@B"), keys(email, "A@B"+string(r)+"c"))
		}
	}
	require.Equal(t, "a4b05b0aed2d083b", hex.EncodeToString(sum.Sum(nil)[:8]))
}

func TestKeysOfOddDomainsAreStable(t *testing.T) {
	t.Parallel()
	keys, longest := Keys(Config{}), strings.Repeat("a.", 126)+"a"
	for domain, want := range map[string]string{
		"Example.com.": "example.com", "example.com。": "example.com", "example.com．\ufe0f": "example.com", longest + ".": longest,
		"STRAẞE.example": "strasse.example", "straße.example": "xn--strae-oqa.example",
		"ΟΔΟΣ.example": "xn--pxavbq.example", "οδος.example": "xn--pxavbm.example",
		"ශ්\u200dරී.example": "xn--10cl1a0b660p.example", "XN--BCHER-KVA.example.": "xn--bcher-kva.example",
	} {
		require.Equal(t, "ann@"+want, keys(email, "Ann@"+domain), "%+q", domain)
	}
	for _, domain := range []string{
		"example.com..", "example.com。.", "bücher.example..", ".example.com", "example.\ufe0f.com", "example.xn--", longest + "a",
		"é\u200dé.example", "xn--example-.com",
		"a=\u0338b.example", "xn--1ch.example", // U+2260, which later versions of IDNA allow
		"\U0001fae9.example", "xn--b39h.example", "example.com.\u3164", // new in Unicode 16, and ignored since then
	} {
		require.Equal(t, "Ann@"+domain, keys(email, "Ann@"+domain), "%+q", domain)
	}
}
