package address

import (
	"slices"
	"strings"
	"unicode"
)

// Spellings returns alternative spellings of a recipient, most likely first.
func Spellings(given string) (others []string) {
	add := func(other string) {
		if other != given && !slices.Contains(others, other) {
			others = append(others, other)
		}
	}
	if user, domain, ok := strings.Cut(given, "@"); ok {
		domain = "@" + strings.ToLower(domain)
		add(strings.ToLower(user) + domain)
		add(user + domain)
		add(capitals(strings.ToLower(user)) + domain)
		return others
	}
	const fewest, most = 7, 15 // digits, including the country code
	digits := strings.NewReplacer(" ", "", "-", "", ".", "", "/", "", "(", "", ")", "").Replace(given)
	digits = strings.TrimPrefix(strings.TrimPrefix(digits, "+"), "00")
	if len(digits) < fewest || len(digits) > most || strings.Trim(digits, "0123456789") != "" {
		return nil
	}
	add("+" + digits)
	add(digits)
	return others
}

// capitals capitalizes each name: Ann.Lee.
func capitals(user string) string {
	last := '.'
	return strings.Map(func(r rune) rune {
		upper := r
		if !unicode.IsLetter(last) {
			upper = unicode.ToUpper(r)
		}
		last = r
		return upper
	}, user)
}
