package cldr

import (
	"encoding/json"
	"math/big"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"golang.org/x/text/language"
)

func TestEveryLocaleFormatsEveryValue(t *testing.T) {
	quoted, unknownLetter := regexp.MustCompile(`'[^']*'`), regexp.MustCompile(`[^GyMLdEcaBhKHms[:^alpha:]]`)
	at := time.Date(2030, time.December, 28, 23, 59, 0, 0, time.UTC)
	require.NotEmpty(t, currencies().Codes)
	for name, data := range tableLines() {
		if name == "currencies" {
			continue
		}
		require.NoError(t, json.Unmarshal([]byte(data), new(Locale)), name)
		l := loadLocale(name)
		for _, pattern := range slices.Concat(l.Dates[:], l.Clocks[:], []string{l.DateTime(Short), l.DateTime(Medium), l.DateTime(Long), l.DateTime(Full)}) {
			require.NotRegexp(t, unknownLetter, quoted.ReplaceAllString(pattern, ""), name)
			require.NotEmpty(t, l.Format(at, pattern), name)
			require.NotContains(t, l.Format(at, pattern), "{", name)
		}
		require.NotEmpty(t, l.Month(time.December, false, true), name)
		require.NotEmpty(t, l.Weekday(time.Saturday, false), name)
		for _, code := range []string{"USD", "EUR", "TRY", "CVE"} {
			amount := l.Amount(big.NewRat(-123456789, 100), 2, code, l.Symbol(code))
			require.Contains(t, amount, l.Symbol(code), name)
			require.Contains(t, amount, l.Minus, name)
			require.Contains(t, amount, l.localDigits("89"), name)
			require.False(t, strings.ContainsAny(amount, "#¤"), name)
		}
	}
}

func TestForFindsTheNearestLocale(t *testing.T) {
	for tag, want := range map[string]string{
		"de-DE": "de", "de-AT": "de-AT", "de-US": "de", "zh": "zh-Hans", "zh-TW": "zh-Hant", "zh-HK": "zh-Hant-HK", "sr-ME": "sr-Latn-ME",
		"iw": "he", "no": "no", "es-419": "es-419", "tlh": "en", "und": "en",
	} {
		require.Same(t, loadLocale(want), For(language.MustParse(tag)), tag)
	}
}
