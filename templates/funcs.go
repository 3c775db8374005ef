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
	"unicode/utf8"

	"github.com/notifyq/notifyq/internal/base/lazyregexp"
	"github.com/notifyq/notifyq/internal/wire/size"
)

// textFunctions replaces urlquery outside HTML, so that its result is not encoded twice.
var textFunctions = template.FuncMap{"urlquery": func(args ...any) encoded {
	return encoded(strings.ReplaceAll(template.URLQueryEscaper(args...), "+", "%20"))
}}

// functions returns the built-in functions for a file, and the application's. Go's comparisons are replaced, because they cannot
// compare 10 with 9.5.
func (f *file) functions(own map[string]any) template.FuncMap {
	funcs := template.FuncMap{
		"decimal":    decimal,
		"truncate":   f.truncate,
		"printf":     printf,
		"default":    orDefault,
		"dict":       dict,
		"inZone":     inNamedZone,
		"_itemsMark": func() string { return itemsMark },
		"linebreaks": linebreaks,
		"raw":        func(s string) htmltemplate.HTML { return htmltemplate.HTML(s) },
		"eq":         equalsAny,
		"ne":         func(a, b any) bool { return !equal(a, b) },
		"lt":         ordered(-1),
		"le":         ordered(-1, 0),
		"gt":         ordered(1),
		"ge":         ordered(0, 1),
	}

	maps.Copy(funcs, f.formats().functions())
	maps.Copy(funcs, guards)
	maps.Copy(funcs, own)
	return funcs
}

func (f *file) formats() formats {
	return formats{language: f.language, gsm: f.limits == size.SMS, variant: f.variant}
}

func checkFunctions(own map[string]any) (err error) {
	defer func() {
		if p := recover(); p != nil {
			err = fmt.Errorf("invalid Funcs: %v", p)
		}
	}()

	template.New("").Funcs(own) // panics if one is invalid
	return nil
}

// orDefault differs from Go's "or" in that 0 and false are values.
func orDefault(fallback, value any) any {
	if v := reflect.ValueOf(value); !v.IsValid() || (v.Kind() == reflect.String && v.Len() == 0) {
		return fallback
	}
	return value
}

// arguments are the named values that a template passes to a definition. They are escaped and shortened where that prints them.
type arguments map[string]any

const (
	errDictPairs = problem(`needs pairs of a name and a value, as in dict "label" "Open"`)
	errDictTwice = problem("has a name twice")
)

func dict(pairs ...any) (arguments, error) {
	if len(pairs)%2 != 0 {
		return nil, errDictPairs
	}

	args := make(arguments, len(pairs)/2)
	for pair := range slices.Chunk(pairs, 2) {
		name, ok := pair[0].(string)
		if !ok {
			return nil, errDictPairs
		}
		if _, repeated := args[name]; repeated {
			return nil, errDictTwice
		}
		args[name] = pair[1]
	}
	return args, nil
}

// lines is text whose line breaks are kept in HTML.
type lines string

var lineBreak = regexp.MustCompile(`\r\n|[\r\n]`)

func linebreaks(value any) any {
	switch value := value.(type) {
	case string:
		return lines(value)
	case escaped:
		return lines(value)
	}
	return value
}

// numeral limits the size of a number, because big.Rat expands the exponent.
var numeral = lazyregexp.New(`^-?\d{1,400}(\.\d{1,400})?([eE][-+]?\d{1,3})?$`)

// parseNumber reads a number for every function, or returns nil. It accepts a string, which is how many programs encode counts and money.
func parseNumber(value any) *big.Rat {
	if v := reflect.ValueOf(value); v.Kind() != reflect.String && !v.CanInt() && !v.CanUint() && !v.CanFloat() {
		return nil
	}

	s := fmt.Sprint(value)
	if !numeral.MatchString(s) {
		return nil
	}

	n, _ := new(big.Rat).SetString(s)
	return n
}

// compare orders two strings as text, so that "007" is not "7". Otherwise it needs two numbers.
func compare(a, b any) (order int, ok bool) {
	if isText(a) && isText(b) {
		return strings.Compare(reflect.ValueOf(a).String(), reflect.ValueOf(b).String()), true
	}

	x := parseNumber(a)
	y := parseNumber(b)
	if x == nil || y == nil {
		return 0, false
	}

	return x.Cmp(y), true
}

func isText(value any) bool {
	_, isNumber := value.(json.Number)
	return !isNumber && reflect.ValueOf(value).Kind() == reflect.String
}

func equal(a, b any) bool {
	order, ok := compare(a, b)
	return (ok && order == 0) || reflect.DeepEqual(a, b)
}

func equalsAny(a any, others ...any) bool {
	return slices.ContainsFunc(others, func(b any) bool { return equal(a, b) })
}

func ordered(accepted ...int) func(a, b any) (bool, error) {
	return func(a, b any) (bool, error) {
		order, ok := compare(a, b)
		if !ok && a != nil && b != nil { // a missing variable is neither less nor greater
			return false, problem("needs two numbers or two strings")
		}
		return ok && slices.Contains(accepted, order), nil
	}
}

func decimal(places int, value any) (json.Number, error) {
	n := parseNumber(value)
	if n == nil || places < 0 || places > maxPlaces {
		return "", problem("needs 0 to 30 places and a number")
	}
	return json.Number(n.FloatString(places)), nil
}

// truncate also accepts a digest item's rendered text, whose markup it keeps intact.
func (f *file) truncate(characters int, value any) (any, error) {
	v := reflect.ValueOf(value)
	if v.Kind() != reflect.String {
		return nil, problem("needs a string")
	}

	s := v.String()
	ellipsis := ellipsisOf(f.limits)
	if f.limits == size.SMS && characters <= len(ellipsis) { // it would leave no text
		ellipsis = ""
	}

	_, rendered := value.(escaped)
	switch {
	case utf8.RuneCountInString(s) <= characters, strings.Contains(s, noteMark):
		return value, nil
	case rendered:
		return escaped(cut(s, characters, f.dialect(false), ellipsis)), nil
	case size.IsLink(s): // the label of a link
		kept := max(characters-utf8.RuneCountInString(ellipsis), 0)
		return string([]rune(s)[:kept]) + ellipsis, nil
	}

	return cut(s, characters, plain, ellipsis), nil
}

// printf fails where fmt would print an error, such as %!f(int=10), into a customer's message.
func printf(format string, args ...any) (string, error) {
	if format == "%T" && len(args) == 1 { // it is how a template tests a variable's type
		if u, ok := args[0].(unprintable); ok {
			args = []any{u.value}
		}
	}

	s := fmt.Sprintf(format, args...)
	if strings.Contains(s, "%!") && !strings.Contains(format+fmt.Sprint(args...), "%!") {
		return "", problem("has a format that does not suit its values; use decimal for numbers")
	}
	return s, nil
}
