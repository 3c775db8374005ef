package cldr

import (
	"cmp"
	"math/big"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"
)

// Number formats n with a number of decimal places. It rounds a half away from zero.
func (l *Locale) Number(n *big.Rat, places int) string { return l.format(l.Numbers, n, places, "") }

// Amount formats n, which is in the major units of the currency code, with symbol.
func (l *Locale) Amount(n *big.Rat, places int, code, symbol string) string {
	f := l.Amounts
	if symbol == l.Symbol(code) { // the escudo's symbol is its decimal separator
		f = cmp.Or(l.AmountsIn[code], f)
	}
	return l.format(f, n, places, symbol)
}

func (l *Locale) format(f NumberFormat, n *big.Rat, places int, symbol string) string {
	digits, negative := strings.CutPrefix(n.FloatString(places), "-")
	positivePattern, negativePattern, _ := strings.Cut(f.Pattern, ";")
	pattern := positivePattern

	// A number that rounds to zero has no minus sign.
	if negative && strings.Trim(digits, "0.") != "" {
		pattern = cmp.Or(negativePattern, "-"+pattern)
	}
	prefix, _, suffix := splitPattern(pattern)
	_, body, _ := splitPattern(positivePattern)

	whole, fraction, _ := strings.Cut(digits, ".")
	number := strings.Join(l.splitGroups(whole, body), f.Group)
	if fraction != "" {
		number += f.Decimal + fraction
	}

	first, _ := utf8.DecodeRuneInString(symbol)
	last, _ := utf8.DecodeLastRuneInString(symbol)
	if strings.HasSuffix(prefix, "¤") && needsSpace(last) {
		prefix += "\u00a0"
	}
	if strings.HasPrefix(suffix, "¤") && needsSpace(first) {
		suffix = "\u00a0" + suffix
	}
	return l.fillAffix(prefix, symbol) + l.localDigits(number) + l.fillAffix(suffix, symbol)
}

func splitPattern(pattern string) (prefix, body, suffix string) {
	start := strings.IndexAny(pattern, "#0")
	end := strings.LastIndexAny(pattern, "#0") + 1
	return pattern[:start], pattern[start:end], pattern[end:]
}

// needsSpace reports whether a symbol's character must not touch a digit, as in "USD 49".
func needsSpace(r rune) bool { return !unicode.In(r, unicode.S, unicode.Z) }

func (l *Locale) fillAffix(affix, symbol string) string {
	affix = strings.ReplaceAll(affix, "-", l.Minus)
	return strings.ReplaceAll(affix, "¤", symbol)
}

// splitGroups splits digits as in a pattern such as "#,##,##0.00", whose last group may be longer than the others.
func (l *Locale) splitGroups(digits, pattern string) []string {
	pattern, _, _ = strings.Cut(pattern, ".")
	patterns := strings.Split(pattern, ",")[1:]
	if len(patterns) == 0 {
		return []string{digits}
	}

	size := len(patterns[len(patterns)-1])
	if len(digits) < size+l.MinGrouping {
		return []string{digits}
	}

	var groups []string
	for len(digits) > size {
		groups = append(groups, digits[len(digits)-size:])
		digits = digits[:len(digits)-size]
		size = len(patterns[0])
	}
	groups = append(groups, digits)

	slices.Reverse(groups)
	return groups
}
