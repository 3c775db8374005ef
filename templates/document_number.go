package templates

import (
	"cmp"
	"regexp"
	"strconv"
	"strings"
	"unicode"

	"golang.org/x/net/html"

	"github.com/notifyq/notifyq/internal/base/lazyregexp"
)

const (
	currencyName = `(?:\p{Sc}|USD|EUR|GBP|CHF|CAD|AUD|NZD|SEK|NOK|DKK|PLN|CZK|HUF|RON|BRL|MXN|INR|CNY|ZAR|SGD|HKD|AED|TRY|` +
		`[Ee]uros?|[Kk]r\.?|Fr\.|zł|Kč|lei|лв|грн|руб|Rs\.?|TL|RM|元)`
	// priceSearchBytes is how many bytes around cents are searched for their price.
	priceSearchBytes = 200
)

var (
	cents         = lazyregexp.New(`^\d\d(?:$|[^\d.,%])`)
	wholeUnits    = regexp.MustCompile(`(?:(?:^|\PL)(\pL{0,3}\$|` + currencyName + `) ?|^|[^\d.,])(\d+(?:[.,'’ ]\d{3})*)([.,]?)$`)
	currencyAhead = lazyregexp.New(`^(?:[\s\p{Zs}]|<[^>]*>)*` + currencyName + `(?:$|[^\pL\d ]| $| \D)`) // not the next price's
	scriptNumber  = lazyregexp.New(`^[-+−]?\d+(?:(?:, ?|[-–])\d+)*\)?$`)

	superscripts = strings.NewReplacer(strings.Fields("0 ⁰ 1 ¹ 2 ² 3 ³ 4 ⁴ 5 ⁵ 6 ⁶ 7 ⁷ 8 ⁸ 9 ⁹ + ⁺ - ⁻ − ⁻ ) ⁾")...)
	subscripts   = strings.NewReplacer(strings.Fields("0 ₀ 1 ₁ 2 ₂ 3 ₃ 4 ₄ 5 ₅ 6 ₆ 7 ₇ 8 ₈ 9 ₉ + ₊ - ₋ − ₋ ) ₎")...)
)

// withScript rewrites the end of text, which is a raised, lowered or smaller element, so that it does not join the number before it.
func (w *textWriter) withScript(text []byte, start int, e element) []byte {
	if len(text)-start > priceSearchBytes {
		return text
	}

	written := string(text[start:])
	s := strings.TrimLeft(written, " \n")
	space := written[:len(written)-len(s)]
	if s == "" {
		return text
	}

	onlySmaller := e.look&(raised|lowered) == 0
	if onlySmaller && (space != "" || !cents.MatchString(s)) {
		return text
	}

	// Shops write cents raised or small: $19<sup>99</sup> must become $19.99, not $1999.
	before := string(text[max(start-priceSearchBytes, 0):start])
	touches := space == "" || (space == " " && len(s) == 2)
	if separator, ok := w.centsSeparator(before, s); ok && touches && w.linkCount == e.linksBefore {
		return append(text[:start], separator+s...)
	}
	if onlySmaller {
		return text
	}

	// Anything else is an exponent, an index or a footnote: 10<sup>3</sup> becomes 10³, and 2<sup>n</sup> becomes 2^n.
	digits := superscripts
	sign := "^"
	if e.look&raised == 0 {
		digits = subscripts
		sign = "_"
	}

	afterDigit := space == "" && strings.TrimRightFunc(before, unicode.IsDigit) != before
	first := []rune(s)[0]
	switch {
	case s == "TM":
		s = "™"
	case scriptNumber.MatchString(s):
		s = digits.Replace(s)
	case afterDigit && len(s) == 1 && strings.Contains("knxy", s): // other letters end ordinal numbers
		s = sign + s
	case afterDigit && (unicode.IsDigit(first) || strings.ContainsRune("-+−", first)):
		s = sign + "(" + s + ")"
	}

	return append(text[:start], space+s...)
}

// centsSeparator reports whether s is the cents of a price that ends before it, and returns what must stand between them.
func (w *textWriter) centsSeparator(before, s string) (string, bool) {
	if !cents.MatchString(s) {
		return "", false
	}

	price := wholeUnits.FindStringSubmatch(before)
	if price == nil {
		return "", false
	}
	currency := price[1]
	units := price[2]
	separator := price[3]

	// Without a currency before or after it, the number is not a price.
	if currency == "" {
		ahead := html.UnescapeString(w.rest[:min(len(w.rest), priceSearchBytes)])
		if !currencyAhead.MatchString(s[2:] + ahead) {
			return "", false
		}
	}

	switch {
	// Add no second separator, and not the one that groups the thousands.
	case separator != "":
		return "", true
	case strings.Contains(units, ","):
		return ".", true
	case strings.Contains(units, "."):
		return ",", true
	}

	// Otherwise, use the decimal separator of the file's language.
	if half, _ := w.formats.number("0.5"); strings.Contains(half, ",") {
		return ",", true
	}
	return ".", true
}

// A counter numbers the items of a list.
type counter struct {
	next  int
	step  int    // 0 if the list has no numbers
	style string // as in the attribute "type"
}

var (
	listStyle  = regexp.MustCompile(`(?i)list-style(?:-type)?\s*:[^;]*?\b(none|disc|circle|square|decimal|(?:lower|upper)-(?:alpha|latin|roman))`)
	listStyles = map[string]string{
		"decimal":     "1",
		"lower-alpha": "a",
		"lower-latin": "a",
		"upper-alpha": "A",
		"upper-latin": "A",
		"lower-roman": "i",
		"upper-roman": "I",
	}
)

func (w *textWriter) counterOf(list token) counter {
	c := counter{next: 1, step: 1, style: list.attr("type")}
	if found := listStyle.FindStringSubmatch(list.attr("style")); found != nil {
		c.style = listStyles[strings.ToLower(found[1])]
		if c.style == "" {
			return counter{}
		}
	}

	if list.hasAttr("reversed") {
		if w.listLengths == nil {
			w.listLengths = listLengths(w.page)
		}
		c.next = w.listLengths[len(w.rest)]
		c.step = -1
	}

	c.set(list.attr("start"))
	return c
}

// listLengths returns the number of items in each list, by the length of the page after its start tag.
func listLengths(page string) map[int]int {
	lengths := map[int]int{}
	left := len(page)
	var open []int
	for t := range tokens(page) {
		left -= len(t.raw)

		isList := t.Data == "ol" || t.Data == "ul"
		if isList && t.isStartTag() {
			open = append(open, left)
			continue
		}
		if len(open) == 0 {
			continue
		}

		switch {
		case isList && t.Type == html.EndTagToken:
			open = open[:len(open)-1]
		case t.Data == "li" && t.isStartTag() && !t.hasAttr("hidden") && styleOf(t.attr("style")).look&hidden == 0:
			lengths[open[len(open)-1]]++
		}
	}

	return lengths
}

func (c *counter) set(value string) {
	if n, err := strconv.ParseInt(strings.TrimSpace(value), 10, 32); err == nil {
		c.next = int(n)
	}
}

// nextBullet returns the start of the next item.
func (c *counter) nextBullet(item token) string {
	if c.step == 0 {
		return "- "
	}

	c.set(item.attr("value"))
	n := c.next
	c.next += c.step

	var label string
	style := cmp.Or(item.attr("type"), c.style)
	switch {
	case n > 0 && strings.EqualFold(style, "a"):
		label = alphabeticNumeral(n)
	case n > 0 && n <= maxRomanNumeral && strings.EqualFold(style, "i"):
		label = romanNumeral(n)
	default:
		label = strconv.Itoa(n)
	}

	if style == "A" || style == "I" {
		label = strings.ToUpper(label)
	}
	return label + ". "
}

// alphabeticNumeral returns "a" for 1, "z" for 26 and "aa" for 27.
func alphabeticNumeral(n int) string {
	s := ""
	for n > 0 {
		n--
		s = string(rune('a'+n%26)) + s
		n /= 26
	}
	return s
}

const maxRomanNumeral = 3999

func romanNumeral(n int) string {
	numerals := []string{"m", "cm", "d", "cd", "c", "xc", "l", "xl", "x", "ix", "v", "iv", "i"}
	values := []int{1000, 900, 500, 400, 100, 90, 50, 40, 10, 9, 5, 4, 1}

	s := ""
	for i, value := range values {
		s += strings.Repeat(numerals[i], n/value)
		n %= value
	}
	return s
}
