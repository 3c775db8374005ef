package address

import (
	"slices"
	"strconv"
	"strings"

	"github.com/notifyq/notifyq/internal/base/unicode15"
	"github.com/notifyq/notifyq/internal/wire/mailsyntax"
)

// minDigits is the length below which a number is a short code or an ID.
const minDigits = 7

// Mailbox returns the email address in text in lower case, or "" if text is not an email address.
func Mailbox(text string) string {
	clean, _ := Clean(email, trimPunctuation(text))
	clean = unicode15.ToLower(Bare(clean))
	clean = strings.TrimPrefix(clean, "mailto:")

	local, domain, _ := strings.Cut(clean, "@")
	if local == "" || domain == "" || strings.ContainsAny(clean, ":/<>") {
		return ""
	}
	return clean
}

var enclosingPairs = []struct{ left, right string }{{`"`, `"`}, {"'", "'"}, {"`", "`"}, {"“", "”"}, {"(", ")"}}

// trimPunctuation removes the punctuation that is copied along with an address from a sentence, a list or JSON.
func trimPunctuation(text string) string {
	text = strings.TrimRight(text, ",;.")
	for _, pair := range enclosingPairs {
		rest, opened := strings.CutPrefix(text, pair.left)
		if inner, closed := strings.CutSuffix(rest, pair.right); opened && closed {
			return inner
		}
	}
	return text
}

// Number returns the digits of the phone number in text, or "" if text is not a phone number. An international
// number starts with a plus sign.
func Number(text string) string {
	number, _ := Clean(sms, strings.TrimPrefix(trimPunctuation(text), "tel:"))
	if rest, ok := strings.CutPrefix(number, "00"); ok {
		number = "+" + rest
	}

	trunk := "0"
	if strings.HasPrefix(number, "+") {
		trunk = ""
	}

	number = strings.ReplaceAll(number, "(0)", trunk)
	number = strings.ReplaceAll(number, "/", "")

	digits := strings.TrimPrefix(number, "+")
	if len(digits) < minDigits || len(digits) > maxDigits+prefixDigits || strings.Trim(digits, "0123456789") != "" {
		return ""
	}
	return number
}

// Same reports whether a and b are spellings of one recipient.
func Same(a, b string) bool {
	numberA := Number(a)
	numberB := Number(b)
	if numberA != "" && numberB != "" {
		return slices.Contains(Formats(numberA), numberB) || slices.Contains(Formats(numberB), numberA)
	}
	if a == b {
		return true
	}

	mailbox := Mailbox(a)
	return mailbox != "" && mailsyntax.DropQuotes(mailbox) == mailsyntax.DropQuotes(Mailbox(b))
}

// Formats returns the ways to write a result of Number, without separators. A national number has only one.
func Formats(number string) []string {
	digits, ok := strings.CutPrefix(number, "+")
	if !ok {
		return []string{number}
	}

	country := countryCode(digits)
	national := digits[len(country):]
	trunk := trunkPrefix(country)

	formats := []string{number, digits, "00" + digits, "011" + digits, trunk + national, national}
	if trunk == "0" {
		formats = append(formats, "+"+country+"0"+national, "00"+country+"0"+national)
	}

	return slices.DeleteFunc(formats, func(format string) bool { return len(format) < minDigits })
}

// WithoutTrunk removes a trunk prefix that follows the country code, as in +4402079460123. The number must have the form of E.164.
func WithoutTrunk(number string) string {
	country := countryCode(number[1:])
	national := number[1+len(country):]

	trunk := trunkPrefix(country)
	switch {
	case country == "1":
		trunk = "1"
	case trunk == "8" && len(national) <= 10: // the digit belongs to the area code
		return number
	}
	return "+" + country + strings.TrimPrefix(national, trunk)
}

// IsNational reports whether text is a phone number without a country code.
func IsNational(text string) bool {
	number := Number(text)
	return number != "" && number[0] != '+'
}

// Nationals returns the canonical forms of the national spellings of an international number.
func Nationals(channel, number string) []string {
	if !strings.HasPrefix(number, "+") || Number(number) != number {
		return nil
	}

	var forms []string
	for _, format := range Formats(number) {
		if form := Canonical(channel, format); IsNational(format) && form != number {
			forms = append(forms, form)
		}
	}
	return forms
}

// Internationals returns every international number that has the given digits among its Formats.
func Internationals(digits string) []string {
	var numbers []string
	add := func(number string) {
		valid := number[1] != '0' && Number(number) == number
		if valid && slices.Contains(Formats(number), digits) && !slices.Contains(numbers, number) {
			numbers = append(numbers, number)
		}
	}

	add("+" + strings.TrimPrefix(digits, "011"))
	for code := 1; code <= 999; code++ {
		country := strconv.Itoa(code)

		// Skip a number that is only the start of a country code, or that starts with a shorter one.
		if countryCode(country+"00") != country {
			continue
		}

		trunk := trunkPrefix(country)
		add("+" + country + strings.TrimPrefix(digits, trunk))
		if trunk == "8" { // area codes start with 8 too
			add("+" + country + digits)
		}
	}
	return numbers
}

// countryCode returns the E.164 country code at the start of at least three digits.
func countryCode(digits string) string {
	const twoDigits = "20 27 30 31 32 33 34 36 39 40 41 43 44 45 46 47 48 49 51 52 53 54 55 56 57 58 " +
		"60 61 62 63 64 65 66 81 82 84 86 90 91 92 93 94 95 98"
	switch {
	case digits[0] == '1', digits[0] == '7':
		return digits[:1]
	case strings.Contains(twoDigits, digits[:2]):
		return digits[:2]
	}
	return digits[:3]
}

// trunkPrefix returns the digits that replace the country code in a national number.
func trunkPrefix(country string) string {
	switch country {
	case "1", "39", "225", "229", "241", "242", "378": // a leading zero, if any, is part of the number
		return ""
	case "7":
		return "8"
	case "36":
		return "06"
	case "375":
		return "80"
	}

	return "0"
}
