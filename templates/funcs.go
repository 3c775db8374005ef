package templates

import (
	"encoding/json"
	"fmt"
	htmltemplate "html/template"
	"maps"
	"math/big"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"text/template"
)

// textFunctions replaces urlquery outside HTML, so that its result is not encoded twice.
var textFunctions = template.FuncMap{"urlquery": func(args ...any) encoded {
	return encoded(strings.ReplaceAll(template.URLQueryEscaper(args...), "+", "%20"))
}}

// functions returns the built-in functions and the application's. Go's comparisons are replaced, because they cannot
// compare 10 with 9.5.
func functions(own map[string]any) (funcs template.FuncMap, err error) {
	funcs = template.FuncMap{
		"decimal": decimal, "plural": plural, "truncate": truncate, "printf": printf,
		"raw": func(s string) htmltemplate.HTML { return htmltemplate.HTML(s) },
		"eq":  func(a any, b ...any) bool { return slices.ContainsFunc(b, func(b any) bool { return equal(a, b) }) },
		"ne":  func(a, b any) bool { return !equal(a, b) },
		"lt":  ordered(-1), "le": ordered(-1, 0), "gt": ordered(1), "ge": ordered(0, 1),
	}
	maps.Copy(funcs, own)
	maps.Copy(funcs, template.FuncMap{"_mark": mark, "_present": present, "_list": list})
	defer func() {
		if p := recover(); p != nil {
			err = fmt.Errorf("invalid Funcs: %v", p)
		}
	}()
	template.New("").Funcs(funcs) // panics if one is invalid
	return funcs, nil
}

func present(source string, value any) (any, error) {
	if value == nil {
		return nil, problem(source + " is null or missing")
	}
	return value, nil
}

// list refuses a number, with which a caller could make range run for hours.
func list(source string, value any) (any, error) {
	if _, ok := value.(int); ok {
		return nil, problem(source + " must be a list")
	}
	return value, nil
}

// numeral limits the size of a number, because big.Rat expands the exponent.
var numeral = regexp.MustCompile(`^-?\d{1,400}(\.\d{1,400})?([eE][-+]?\d{1,3})?$`)

// number returns nil unless value is a number.
func number(value any) *big.Rat {
	_, ok := value.(json.Number)
	if v := reflect.ValueOf(value); !ok && !v.CanInt() && !v.CanUint() && !v.CanFloat() {
		return nil
	}
	s := fmt.Sprint(value)
	if !numeral.MatchString(s) {
		return nil
	}
	n, _ := new(big.Rat).SetString(s)
	return n
}

// compare orders two numbers or two strings.
func compare(a, b any) (order int, ok bool) {
	x, y := number(a), number(b)
	if x != nil && y != nil {
		return x.Cmp(y), true
	}
	v, w := reflect.ValueOf(a), reflect.ValueOf(b)
	if x != nil || y != nil || v.Kind() != reflect.String || w.Kind() != reflect.String {
		return 0, false
	}
	return strings.Compare(v.String(), w.String()), true
}

func equal(a, b any) bool {
	order, ok := compare(a, b)
	return ok && order == 0 || reflect.DeepEqual(a, b)
}

func ordered(accepted ...int) func(a, b any) (bool, error) {
	return func(a, b any) (bool, error) {
		order, ok := compare(a, b)
		if !ok {
			return false, problem("needs two numbers or two strings")
		}
		return slices.Contains(accepted, order), nil
	}
}

// decimal also accepts a string, which is how many programs encode money.
func decimal(places int, value any) (json.Number, error) {
	if s, ok := value.(string); ok {
		value = json.Number(s)
	}
	n := number(value)
	if n == nil || places < 0 || places > 30 {
		return "", problem("needs 0 to 30 places and a number")
	}
	return json.Number(n.FloatString(places)), nil
}

func plural(count any, one, other string) (string, error) {
	switch {
	case number(count) == nil:
		return "", problem("needs a number")
	case equal(count, 1):
		return one, nil
	}
	return other, nil
}

// truncate also accepts a digest item's rendered text. If it cuts that, the rest is escaped, because its markup may be broken.
func truncate(characters int, value any) (any, error) {
	v := reflect.ValueOf(value)
	if v.Kind() != reflect.String {
		return nil, problem("needs a string")
	}
	if runes := []rune(v.String()); len(runes) > characters {
		return string(runes[:max(characters-1, 0)]) + "…", nil
	}
	return value, nil
}

// printf fails where fmt would print an error, such as %!f(int=10), into a customer's message.
func printf(format string, args ...any) (string, error) {
	s := fmt.Sprintf(format, args...)
	if strings.Contains(s, "%!") && !strings.Contains(format+fmt.Sprint(args...), "%!") {
		return "", problem("has a format that does not suit its values; use decimal for numbers")
	}
	return s, nil
}
