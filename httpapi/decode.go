package httpapi

import (
	"iter"
	"slices"
	"strconv"
	"time"

	"github.com/notifyq/notifyq/internal/server/httpserver"
)

// decoder converts JSON members to Go values and collects field errors. An invalid member yields the zero value, so
// callers must check err.
type decoder struct {
	whole    string   // the object's name in errors: body or notification
	required []string // members that can't be left out
	model    any      // a nil pointer to the type that documents them
	broken   []httpserver.FieldError
}

func (d *decoder) fault(field, rule string) {
	d.broken = append(d.broken, httpserver.FieldError{Field: field, Rule: rule})
}

func (d *decoder) err() error {
	if d.broken == nil {
		return nil
	}
	return invalidFields(d.broken)
}

// members yields an object's members, except for optional members that are null.
func (d *decoder) members(object []byte) iter.Seq2[[]byte, []byte] {
	return func(yield func(name, value []byte) bool) {
		for name, value := range members(object) {
			if value[0] == 'n' && d.optional(string(name)) {
				continue
			}
			if !yield(name, value) {
				return
			}
		}
	}
}

func (d *decoder) optional(name string) bool {
	return !slices.Contains(d.required, name) && slices.Contains(memberNames(d.model), name)
}

// unknown reports the first unknown member. Reporting all of them would let a small request cause a large response.
func (d *decoder) unknown(name []byte) {
	for _, b := range d.broken {
		if b.Field == d.whole {
			return
		}
	}
	d.fault(d.whole, unknownRule("field", string(name), memberNames(d.model)))
}

// is reports whether a value is of the kind that rule asks for.
func (d *decoder) is(kind bool, field string, value []byte, rule string) bool {
	switch {
	case kind:
		return true
	case value[0] == 'n':
		d.fault(field, "must not be null")
	default:
		d.fault(field, rule)
	}
	return false
}

// object reports whether a value has members.
func (d *decoder) object(value []byte) bool {
	if value[0] != '{' {
		d.fault(d.whole, "must be an object")
	}
	return value[0] == '{'
}

// complete reports required members that are missing.
func (d *decoder) complete(given ...string) {
	for _, name := range d.required {
		if !slices.Contains(given, name) {
			d.fault(name, "is required")
		}
	}
}

func (d *decoder) text(field string, value []byte) string {
	if !d.is(value[0] == '"', field, value, "must be a string") {
		return ""
	}
	return string(unescaped(value))
}

// filter decodes a string that must not be empty, because an empty filter would match everything.
func (d *decoder) filter(field string, value []byte) string {
	text := d.text(field, value)
	if string(value) == `""` {
		d.fault(field, "must not be empty")
	}
	return text
}

func (d *decoder) integer(field string, value []byte) int64 {
	number, whole := wholeNumber(string(value))
	d.is(whole, field, value, numberRule(value, "must be a whole number"))
	return number
}

func numberRule(value []byte, rule string) string {
	if value[0] == '"' {
		return rule + ", without quotes"
	}
	return rule
}

// word decodes an enumerated value.
func word[T ~string](d *decoder, field string, value []byte, known ...T) T {
	return normalize(d.filter(field, value), known)
}

// count decodes a positive integer. It maps 0 to an invalid value, because the library would apply its default.
func (d *decoder) count(field string, value []byte, most int) int {
	number := d.integer(field, value)
	if number < 1 {
		return -1
	}
	return int(min(number, int64(most)+1))
}

func (d *decoder) boolean(field string, value []byte) bool {
	d.is(value[0] == 't' || value[0] == 'f', field, value, "must be true or false")
	return value[0] == 't'
}

func (d *decoder) number(field string, value []byte) float64 {
	number, err := strconv.ParseFloat(string(value), 64)
	d.is(err == nil, field, value, numberRule(value, "must be a number"))
	return number
}

func (d *decoder) time(field string, value []byte) time.Time {
	if !d.is(value[0] == '"', field, value, timeRule) {
		return time.Time{}
	}
	t, ok := parseTime(string(unescaped(value)))
	if !ok {
		d.fault(field, timeRule)
	}
	return t
}
