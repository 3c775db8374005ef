package httpapi

import (
	"reflect"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/notifyq/notifyq/internal/base/suggest"
)

// meant.go is about what people and programs write in place of the documented form. What can mean only one thing is taken for
// that thing, before anybody else sees it: answers show it in its own form, and repetitions under one key are the same request.

// meant is the word of known that a text stands for: itself, or the only one that differs in nothing but case and blanks around
// it. Any other text stays as it is, and is judged as such.
func meant[T ~string](text string, known []T) T {
	bare := strings.TrimSpace(text)
	if slices.Contains(known, T(bare)) {
		return T(bare)
	}
	same := func(word T) bool {
		return len(word) == len(bare) && strings.EqualFold(string(word), bare) // or a Kelvin sign would be a K
	}
	first := slices.IndexFunc(known, same)
	if first < 0 || slices.ContainsFunc(known[first+1:], same) {
		return T(text)
	}
	return known[first]
}

var numberForm = regexp.MustCompile(`^-?[0-9]+(\.[0-9]+)?([eE][+-]?[0-9]+)?$`)

// wholeNumber reads 60, 60.0 and 6e1. What is further out than an int64 gives the nearest: no rule lets either pass.
func wholeNumber(text string) (int64, bool) {
	if number, err := strconv.ParseInt(text, 10, 64); err == nil && text[0] != '+' {
		return number, true
	}
	const edge = 1 << 63
	number, err := strconv.ParseFloat(text, 64)
	switch {
	case err != nil || !numberForm.MatchString(text):
		return 0, false
	case number >= edge:
		return edge - 1, true
	case number < -edge:
		return -edge, true
	default:
		return int64(number), number == float64(int64(number))
	}
}

// didYouMean ends the rule about a name that is not known with the one that is nearest. It does not repeat the unknown one, which
// may be anything.
func didYouMean(name string, known []string) string {
	const most = 2
	plain := strings.NewReplacer("_", "", "-", "", " ", "")
	name = strings.ToLower(plain.Replace(name[:min(len(name), 64)]))
	for _, k := range known {
		if suggest.Distance(name, strings.ToLower(k)) <= min(most, len(name)/3) {
			return "; did you mean " + k + "?"
		}
	}
	return ""
}

// memberNames are those of the type that documents a body.
func memberNames(model any) (names []string) {
	t := reflect.TypeOf(model).Elem()
	for i := range t.NumField() {
		name, _, _ := strings.Cut(t.Field(i).Tag.Get("json"), ",")
		names = append(names, name)
	}
	return names
}
