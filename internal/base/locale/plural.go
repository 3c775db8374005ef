package locale

import (
	"math/big"
	"slices"
	"strconv"
	"strings"

	"golang.org/x/text/feature/plural"
	"golang.org/x/text/language"
)

// formNames is indexed by plural.Form.
var formNames = []string{"other", "zero", "one", "two", "few", "many"}

// Form returns the name of the CLDR plural form of n, such as "few". The sign and trailing zeros do not matter.
func Form(t language.Tag, n *big.Rat) string {
	places, _ := n.FloatPrec()
	digits := strings.TrimPrefix(n.FloatString(places), "-")
	whole, fraction, _ := strings.Cut(digits, ".")
	return formOfOperands(t, operand(whole), min(places, 9), operand(fraction))
}

// operand keeps the last digits, which are all that the rules read, and keeps a large number large.
func operand(digits string) int {
	digits = strings.TrimLeft(digits, "0")
	if len(digits) > 8 {
		digits = "1" + digits[len(digits)-7:]
	}
	n, _ := strconv.Atoi(digits) // 0 if there are none
	return n
}

// formOfOperands brings x/text's rules, which are those of CLDR 32, up to CLDR 48. A missing form would move the others in a list.
func formOfOperands(t language.Tag, whole, places, fraction int) string {
	name := formNames[plural.Cardinal.MatchPlural(t, whole, places, places, fraction, fraction)]
	integer := places == 0

	base, _, _ := t.Raw()
	switch base.String() {
	case "ca", "es", "fr", "it", "pt":
		if integer && whole > 0 && whole%1e6 == 0 {
			return "many"
		}
	case "he":
		if !integer && whole == 0 {
			return "one"
		}
		if name == "many" {
			return "other"
		}
	case "is":
		if !integer && fraction%10 != 1 {
			return "other"
		}
	case "mk":
		if integer && whole%100 == 11 {
			return "other"
		}
	case "mr":
		if whole == 0 {
			return "other"
		}
	case "mt":
		if integer && whole == 2 {
			return "two"
		}
		if whole%100 == 2 {
			return "other"
		}
	}

	return name
}

// Forms returns the names of a language's plural forms, in CLDR's order.
func Forms(t language.Tag) []string {
	used := []string{"other", formOfOperands(t, 1, 1, 5)}
	for _, n := range []int{0, 1, 2, 3, 6, 7, 11, 20, 1e6} {
		used = append(used, formOfOperands(t, n, 0, 0))
	}

	ordered := []string{"zero", "one", "two", "few", "many", "other"}
	return slices.DeleteFunc(ordered, func(name string) bool { return !slices.Contains(used, name) })
}
