package httpapi

import (
	"reflect"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

// Unambiguous variants of a value are normalized before the library sees them, so that they have the same idempotency
// fingerprint as the canonical form.

// normalize returns the known value that matches text exactly, or the only one that matches when case and surrounding
// whitespace are ignored. Otherwise it returns text unchanged.
func normalize[T ~string](text string, known []T) T {
	bare := strings.TrimSpace(text)
	if slices.Contains(known, T(bare)) {
		return T(bare)
	}
	same := func(word T) bool {
		return len(word) == len(bare) && strings.EqualFold(string(word), bare) // the length check keeps a Kelvin sign from matching K
	}
	first := slices.IndexFunc(known, same)
	if first < 0 || slices.ContainsFunc(known[first+1:], same) {
		return T(text)
	}
	return known[first]
}

var numberForm = regexp.MustCompile(`^-?[0-9]+(\.[0-9]+)?([eE][+-]?[0-9]+)?$`)

// wholeNumber parses 60, 60.0 and 6e1. Values beyond int64 are clamped and fail validation later.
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

// memberNames returns the JSON names of a body type's fields.
func memberNames(model any) (names []string) {
	t := reflect.TypeOf(model).Elem()
	for i := range t.NumField() {
		name, _, _ := strings.Cut(t.Field(i).Tag.Get("json"), ",")
		names = append(names, name)
	}
	return names
}
