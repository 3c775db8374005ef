package cldr

import (
	"encoding/json"
	"slices"
	"strings"
	"sync"

	"golang.org/x/text/language"
)

// Currencies is the table's line "currencies".
type Currencies struct {
	Codes []string `json:"codes"` // sorted

	// ByRegion lists the currencies in use.
	ByRegion map[string][]string `json:"byRegion"`

	// Narrow has the symbols that people use at home, such as $ for the Mexican peso.
	Narrow map[string]string `json:"narrow"`
}

var currencies = sync.OnceValue(func() Currencies {
	var c Currencies
	_ = json.Unmarshal([]byte(tableLines()["currencies"]), &c) // a test decodes every line
	return c
})

// minorDigits has the currencies for which ISO 4217 has other than two decimals. CLDR's own figures describe cash, and would make
// 100 fillér read as 100 forint.
var minorDigits = map[int]string{
	0: "BIF CLP DJF GNF ISK JPY KMF KRW PYG RWF UGX UYI VND VUV XAF XOF XPF",
	3: "BHD IQD JOD KWD LYD OMR TND",
	4: "CLF UYW",
}

// MinorDigits returns a currency's number of decimals in ISO 4217. ok is false for an unknown code.
func MinorDigits(code string) (digits int, ok bool) {
	if _, ok := slices.BinarySearch(currencies().Codes, code); !ok {
		return 0, false
	}

	for digits, codes := range minorDigits {
		if strings.Contains(codes, code) {
			return digits, true
		}
	}
	return 2, true
}

// Clarification is a currency's symbol for readers who would take the usual one for their own currency.
type Clarification struct {
	Code   string
	Symbol string
}

// Clarify returns the symbol that a text in one language must change for a reader, or the zero value. In English, $ is the US
// dollar, but not to an Australian.
func Clarify(text, reader language.Tag) Clarification {
	region, _ := reader.Region()
	localCodes := currencies().ByRegion[region.String()]
	var found Clarification
	for code, symbol := range For(text).Symbols {
		looksLocal := slices.ContainsFunc(localCodes, func(c string) bool { return looksAlike(currencies().Narrow[c], symbol) })
		if !looksLocal || slices.Contains(localCodes, code) {
			continue
		}
		if found.Code != "" && found.Code < code { // the result must not depend on the map's order
			continue
		}

		// Prefer the symbol of the reader's own region, then the international one such as US$, and then the code.
		clearer := loadLocale(root).Symbol(code)
		if SameLanguage(text, reader) && !looksAlike(For(reader).Symbol(code), symbol) {
			clearer = For(reader).Symbol(code)
		}
		if looksAlike(clearer, symbol) {
			clearer = code
		}

		found = Clarification{Code: code, Symbol: clearer}
	}

	return found
}

// looksAlike takes "kr." for "kr", and the wide yen sign for the usual one.
func looksAlike(a, b string) bool {
	plain := func(s string) string { return strings.TrimSuffix(strings.ReplaceAll(s, "￥", "¥"), ".") }
	return a != "" && plain(a) == plain(b)
}
