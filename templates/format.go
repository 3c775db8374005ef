package templates

import (
	"cmp"
	"encoding/json"
	"fmt"
	"math/big"
	"regexp"
	"slices"
	"strings"
	"text/template"
	"time"

	"github.com/bep/golocales"
	"github.com/bojanz/currency"
	"github.com/goodsign/monday"
	"golang.org/x/text/language"
	"golang.org/x/text/unicode/norm"

	"github.com/notifyq/notifyq/internal/base/locale"
	"github.com/notifyq/notifyq/internal/wire/size"
)

// formats formats values in the language of one file. language is "" for English. gsm is true for an SMS file.
type formats struct {
	language string
	gsm      bool
}

func (f formats) functions() template.FuncMap {
	return template.FuncMap{"number": f.number, "money": f.money, "plural": f.plural}
}

func (f formats) tag() language.Tag {
	if t, _ := locale.Parse(f.language); !t.IsRoot() {
		return t
	}
	return language.English
}

func (f formats) english() bool { return strings.HasPrefix(f.tag().String()+"-", "en-") }

// number takes a value, or places and a value.
func (f formats) number(args ...any) (string, error) {
	const rule = problem("needs a number, optionally after 0 to 30 places")
	if len(args) == 0 || len(args) > 2 || numeric(args[len(args)-1]) == nil {
		return "", rule
	}
	n := numeric(args[len(args)-1])
	places, _ := n.FloatPrec()
	places, ok := min(places, 30), true
	if len(args) == 2 {
		places, ok = args[0].(int)
	}
	if !ok || places < 0 || places > 30 {
		return "", rule
	}
	s, err := f.amount(n, places, "USD", currency.DisplayNone)
	return strings.Trim(s, "\u00a0\u200f"), err // what the pattern puts around the symbol
}

// money takes an amount in ISO 4217's minor units.
func (f formats) money(code string, value any) (string, error) {
	code, n := strings.ToUpper(code), numeric(value)
	digits, ok := currency.GetDigits(code)
	if !ok {
		return "", problem("needs a current ISO 4217 currency code, such as EUR")
	} else if n == nil || !n.IsInt() {
		return "", problem("needs a whole number of minor units, such as cents")
	}
	n.Quo(n, numeric(fmt.Sprint("1e", digits)))
	if symbol, _ := currency.GetSymbol(code, currency.NewLocale(f.tag().String())); f.gsm && !size.IsGSM(symbol) {
		return f.amount(n, int(digits), code, currency.DisplayCode)
	}
	return f.amount(n, int(digits), code, currency.DisplaySymbol)
}

// numeric also accepts a string, which is how many programs encode money.
func numeric(value any) *big.Rat {
	if s, ok := value.(string); ok {
		value = json.Number(s)
	}
	return number(value)
}

func (f formats) amount(n *big.Rat, places int, code string, display currency.Display) (string, error) {
	s := n.FloatString(places)
	a, err := currency.NewAmount(s, code)
	if err != nil || len(strings.Replace(strings.TrimPrefix(s, "-"), ".", "", 1)) > 39 { // the library's precision
		return "", problem("needs a number of at most 39 digits")
	}
	formatter := currency.NewFormatter(currency.NewLocale(f.tag().String()))
	formatter.MinDigits, formatter.MaxDigits, formatter.CurrencyDisplay = uint8(places), uint8(places), display
	return f.spell(formatter.Format(a)), nil
}

var gsmSubstitutes = strings.NewReplacer("−", "-", "’", "'", "ł", "l", "ı", "i")

// spell rewrites s for an SMS, in which one character outside GSM-7 doubles the price. If that cannot help, s is kept.
func (f formats) spell(s string) string {
	if !f.gsm {
		return s
	}
	plain := strings.Map(func(r rune) rune {
		if size.IsGSM(string(r)) {
			return r
		}
		return []rune(norm.NFKD.String(string(r)))[0] // a letter without its accent, or an ordinary space
	}, gsmSubstitutes.Replace(s))
	if size.IsGSM(plain) {
		return plain
	}
	return s
}

func (f formats) plural(count any, first string, rest ...string) (string, error) {
	n, t, given := number(count), f.tag(), append([]string{first}, rest...)
	if n == nil {
		return "", problem("needs a number")
	}
	form, forms := locale.Form(t, n), locale.Forms(t)
	if f.english() || len(forms) == 1 { // in English, -1 is plural
		form = map[bool]string{true: "one", false: "other"}[equal(count, 1)]
	}
	switch {
	case len(given) > max(len(forms), 2):
		return "", problem(fmt.Sprintf("has too many forms: the language %s has %s", t, strings.Join(forms, ", ")))
	case len(given) > 2:
		return given[min(slices.Index(forms, form), len(given)-1)], nil
	case form == "one":
		return first, nil
	}
	return given[len(given)-1], nil
}

var (
	// dateName also matches words such as "Monat", which package time leaves alone.
	dateName = regexp.MustCompile(`January|Monday|(Jan|Mon)[a-z]?`)
	// machineLayouts begin the layouts that programs read, which expect English.
	machineLayouts = []string{time.ANSIC, time.UnixDate, time.Stamp, time.RubyDate, time.RFC822, time.RFC822Z, time.RFC850, "Mon, 02 Jan 2006 15:04:05 "}
	// nominatives are the languages in which a month has another form without a day. Package golocales lacks that form.
	nominatives = []string{"ca_ES", "cs_CZ", "el_GR", "fi_FI", "hr_HR", "lt_LT", "pl_PL", "ru_RU", "sk_SK", "uk_UA"}
)

// date is t.Format with the names of months and weekdays in the file's language.
func (f formats) date(t time.Time, layout string) string {
	var names golocales.Translator
	for tag := f.tag(); names == nil && !tag.IsRoot() && !f.english(); tag = tag.Parent() {
		names = golocales.New(tag.String())
	}
	if names == nil || slices.ContainsFunc(machineLayouts, func(l string) bool { return strings.HasPrefix(layout, l) }) {
		return t.Format(layout)
	}
	month, weekday := names.MonthsWide()[t.Month()-1], names.WeekdaysWide()[t.Weekday()]
	if i := locale.Nearest(f.language, nominatives); i >= 0 && !strings.Contains(strings.ReplaceAll(layout, "2006", ""), "2") {
		month = monday.Format(t, "January", monday.Locale(nominatives[i]))
		if nominatives[i] != "el_GR" { // only Greek capitalizes months
			month = strings.ToLower(month)
		}
	}
	translated := map[string]string{
		"January": month, "Jan": cmp.Or(names.MonthsAbbreviated()[t.Month()-1], month),
		"Monday": weekday, "Mon": cmp.Or(names.WeekdaysAbbreviated()[t.Weekday()], weekday),
	}
	s, end := "", 0
	for _, m := range dateName.FindAllStringIndex(layout, -1) {
		if name := translated[layout[m[0]:m[1]]]; name != "" {
			s, end = s+t.Format(layout[end:m[0]])+f.spell(name), m[1]
		}
	}
	return s + t.Format(layout[end:])
}
