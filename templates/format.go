package templates

import (
	"fmt"
	"math/big"
	"reflect"
	"slices"
	"strings"
	"text/template"

	"golang.org/x/text/language"
	"golang.org/x/text/unicode/norm"

	"github.com/notifyq/notifyq/internal/base/cldr"
	"github.com/notifyq/notifyq/internal/base/locale"
	"github.com/notifyq/notifyq/internal/wire/size"
)

const (
	maxDigits = 39
	maxPlaces = 30
	// maxPricePlaces keeps a price for each unit, such as 0.0025, and hides the rounding errors of floating point.
	maxPricePlaces = 6
)

// formats formats values in the language of one file.
type formats struct {
	language     string // "" for English
	gsm          bool   // the file is for SMS
	readerLocale string // the job's locale; only dates know it
	variant
}

func (f formats) functions() template.FuncMap {
	return template.FuncMap{"number": f.number, "money": f.money, "moneyMajor": f.moneyMajor, "plural": f.plural}
}

func (f formats) tag() language.Tag {
	if t, _ := locale.Parse(f.language); !t.IsRoot() {
		return t
	}
	return language.English
}

func (f formats) isEnglish() bool { return strings.HasPrefix(f.tag().String()+"-", "en-") }

// number takes a value, or places and a value.
func (f formats) number(args ...any) (string, error) {
	const rule = problem("needs a number, optionally after 0 to 30 places")
	if len(args) == 0 || len(args) > 2 {
		return "", rule
	}

	n := parseNumber(args[len(args)-1])
	if n == nil {
		return "", rule
	}

	places, _ := n.FloatPrec()
	places = min(places, maxPlaces)
	if len(args) == 2 {
		given := parseNumber(args[0])
		if !isValidPlaces(given) {
			return "", rule
		}
		places = int(given.Num().Int64())
	}

	if err := checkDigits(n, places); err != nil {
		return "", err
	}

	formatted := cldr.For(f.tag()).Number(n, places)
	return f.spellForGSM(formatted), nil
}

func isValidPlaces(n *big.Rat) bool {
	return n != nil && n.IsInt() && n.Sign() >= 0 && n.Cmp(big.NewRat(maxPlaces, 1)) <= 0
}

func checkDigits(n *big.Rat, places int) error {
	whole := new(big.Int).Abs(n.Num())
	whole.Quo(whole, n.Denom())
	if len(whole.String())+places > maxDigits {
		return problem("needs a number of at most 39 digits")
	}
	return nil
}

const (
	errCurrency    = problem("needs a current ISO 4217 currency code, such as EUR")
	minorUnitsRule = "needs a whole number of minor units, such as cents; for major units, such as 19.99, use moneyMajor"
)

// money takes an amount in ISO 4217's minor units.
func (f formats) money(code string, value any) (string, error) {
	code = strings.ToUpper(code)
	digits, known := cldr.MinorDigits(code)
	if !known {
		return "", errCurrency
	}

	n := parseNumber(value)
	if n == nil {
		return "", problem(minorUnitsRule)
	}

	if doubt := doubtOf(value); n.IsInt() && doubt > f.tolerates {
		return "", doubt
	}

	n, isWhole := nearestWhole(n)
	if !isWhole {
		return "", problem(minorUnitsRule)
	}

	minorPerMajor := parseNumber(fmt.Sprint("1e", digits))
	n.Quo(n, minorPerMajor)
	if err := checkDigits(n, digits); err != nil {
		return "", err
	}

	return f.formatAmount(n, digits, code), nil
}

// nearestWhole reports whether n is within a millionth of a whole number. In floating point, 19.99*100 is 1998.9999999999998.
func nearestWhole(n *big.Rat) (whole *big.Rat, ok bool) {
	if n.IsInt() {
		return n, true
	}

	whole, _ = new(big.Rat).SetString(n.FloatString(0))
	distance := new(big.Rat).Sub(n, whole)
	return whole, distance.Abs(distance).Cmp(big.NewRat(1, 1_000_000)) <= 0
}

// A doubt arises from a whole number that was written with decimals, and so is probably in major units. As an error, it stops a run,
// which notes it and starts again with a variant that tolerates it.
type doubt int

const (
	noDoubt       doubt = iota
	decimalNumber       // causes a warning, because some encoders write every number that way
	decimalString       // is refused at scheduling
)

func doubtOf(value any) doubt {
	switch {
	case reflect.ValueOf(value).Kind() != reflect.String || !strings.Contains(fmt.Sprint(value), "."):
		return noDoubt
	case isText(value):
		return decimalString
	}
	return decimalNumber
}

func (d doubt) Error() string { return d.Unwrap().Error() }

func (d doubt) Unwrap() error {
	if d == decimalString {
		return problem(minorUnitsRule)
	}
	return problem("read a number with a decimal point as minor units, such as cents; for major units, use moneyMajor")
}

// moneyMajor takes an amount in major units, such as dollars. It shows more decimals than the currency has if the amount needs them.
func (f formats) moneyMajor(code string, value any) (string, error) {
	code = strings.ToUpper(code)
	digits, known := cldr.MinorDigits(code)
	if !known {
		return "", errCurrency
	}

	n := parseNumber(value)
	if n == nil {
		return "", problem("needs a number, such as 19.99")
	}

	n.SetString(n.FloatString(maxPricePlaces))
	places, _ := n.FloatPrec()
	places = max(places, digits)
	if err := checkDigits(n, places); err != nil {
		return "", err
	}

	return f.formatAmount(n, places, code), nil
}

func (f formats) formatAmount(n *big.Rat, places int, code string) string {
	l := cldr.For(f.tag())
	symbol := l.Symbol(code)
	if code == f.clarify.Code {
		symbol = f.clarify.Symbol
	}
	if f.gsm && !size.IsGSM(symbol) {
		symbol = code
	}
	return f.spellForGSM(l.Amount(n, places, code, symbol))
}

var gsmSubstitutes = strings.NewReplacer("−", "-", "’", "'", "ł", "l", "ı", "i")

// spellForGSM rewrites s for an SMS, in which one character outside GSM-7 doubles the price. If that cannot help, s is kept.
func (f formats) spellForGSM(s string) string {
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
	n := parseNumber(count)
	if n == nil {
		return "", problem("needs a number")
	}

	t := f.tag()
	form := locale.Form(t, n)
	forms := locale.Forms(t)
	if f.isEnglish() || len(forms) == 1 { // in English, -1 is plural
		form = "other"
		if equal(count, 1) {
			form = "one"
		}
	}

	// Two texts are the singular and the plural in any language. More follow the order of the language's forms, and the last
	// one stands for any that are missing.
	given := append([]string{first}, rest...)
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
