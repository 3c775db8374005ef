package strictjson

import (
	"strconv"
	"strings"
)

// A decimal is digits × 10^exponent. Like jsonb, it keeps the zeros that end a fraction, and has no negative zero.
type decimal struct {
	sign     string
	digits   string // without leading zeros, or "0"
	exponent int
}

// parseDecimal reads a valid JSON number. It fails for an exponent of more than 16 bits, which jsonb refuses too.
func parseDecimal(number string) (d decimal, ok bool) {
	mantissa, exponent, hasExponent := strings.Cut(strings.ToLower(number), "e")
	if hasExponent {
		n, err := strconv.ParseInt(exponent, 10, 16)
		if err != nil {
			return decimal{}, false
		}
		d.exponent = int(n)
	}

	mantissa, negative := strings.CutPrefix(mantissa, "-")
	whole, fraction, _ := strings.Cut(mantissa, ".")
	d.digits = strings.TrimLeft(whole+fraction, "0")
	d.exponent -= len(fraction)

	if d.digits == "" {
		return decimal{digits: "0", exponent: min(d.exponent, 0)}, true
	}
	if negative {
		d.sign = "-"
	}
	return d, true
}

// magnitude is the power of ten of the first digit.
func (d decimal) magnitude() int { return len(d.digits) + d.exponent - 1 }

func (d decimal) plain() string {
	point := d.magnitude() + 1
	switch {
	case d.exponent >= 0:
		return d.sign + d.digits + strings.Repeat("0", d.exponent)
	case point > 0:
		return d.sign + d.digits[:point] + "." + d.digits[point:]
	}
	return d.sign + "0." + strings.Repeat("0", -point) + d.digits
}

func (d decimal) scientific() string {
	digits := d.digits
	if d.exponent >= 0 {
		digits = strings.TrimRight(digits, "0")
	}

	text := d.sign + strings.TrimSuffix(digits[:1]+"."+digits[1:], ".") + "e"
	if d.magnitude() > 0 {
		text += "+"
	}
	return text + strconv.Itoa(d.magnitude())
}

// maxMagnitude covers every double, of which 5e-324 is the smallest.
const maxMagnitude = 324

// PlainNumber returns a valid JSON number as jsonb spells it, such as 15.0 for 1.50e1. It returns a number beyond a double's range
// unchanged, because that could have thousands of digits.
func PlainNumber(number string) string {
	d, ok := parseDecimal(number)
	if !ok || max(d.magnitude(), -d.magnitude()) > maxMagnitude {
		return number
	}
	return d.plain()
}

// normalNumber returns the same text for all numbers that jsonb spells alike. It has an exponent where JavaScript and Go write
// one, so their numbers stay as they are.
func normalNumber(number string) string {
	d, ok := parseDecimal(number)
	switch {
	case !ok:
		return number
	case d.magnitude() < -6, d.magnitude() > 20 && d.exponent >= 0:
		return d.scientific()
	}
	return d.plain()
}
