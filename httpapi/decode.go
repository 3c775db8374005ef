package httpapi

import (
	"iter"
	"reflect"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/notifyq/notifyq/internal/base/suggest"
	"github.com/notifyq/notifyq/internal/base/timing"
	"github.com/notifyq/notifyq/internal/server/httpserver"
	"github.com/notifyq/notifyq/internal/wire/strictjson"
)

// decoder converts JSON members to Go values and collects field errors. An invalid member yields the zero value, so
// callers must check err.
type decoder struct {
	whole    string   // the object's name in errors: body or notification
	required []string // members that can't be left out
	model    any      // a nil pointer to the type that documents them
	response any      // if set, a nil pointer to the resource's GET response, whose other members are ignored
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

// maxMembers is more than any body type has, so a larger object has unknown members.
const maxMembers = 100

// members yields an object's members, except for optional members that are null, and read-only ones.
func (d *decoder) members(object []byte) iter.Seq2[[]byte, []byte] {
	return func(yield func(name, value []byte) bool) {
		count := 0
		for name, value := range members(object) {
			if count++; count > maxMembers {
				d.unknown(name)
				return
			}
			if value[0] == 'n' && d.optional(string(name)) || d.readOnly(string(name)) {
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

func (d *decoder) readOnly(name string) bool {
	// Any response can have a warning, so generated types have that member.
	return d.response != nil && (name == "warning" || slices.Contains(memberNames(d.response), name)) && !slices.Contains(memberNames(d.model), name)
}

// identifies checks a read-only member that names the resource, so that the body of one resource cannot change another.
func (d *decoder) identifies(object []byte, field, want, hint string) {
	if object[0] != '{' {
		return
	}
	for name, value := range members(object) {
		if string(name) == field && value[0] != 'n' && (value[0] != '"' || string(unescaped(value)) != want) {
			d.fault(field, "must be omitted or match the request's "+field+hint)
		}
	}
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

// fits reports whether an array has at most so many elements. Call it before allocating them.
func (d *decoder) fits(field string, array []byte, most int) bool {
	long := strictjson.LongerThan(array, most)
	if long {
		d.fault(field, "must have at most "+strconv.Itoa(most)+" entries")
	}
	return !long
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

// identifier matches the unknown names that errors repeat. Other names, such as addresses, could be personal data.
var identifier = regexp.MustCompile(`^[A-Za-z_$][A-Za-z0-9_ -]{0,31}$`)

// synonyms maps the names that other APIs use to ours. The keys are folded.
var synonyms = map[string]string{
	"to": "recipient", "email": "recipient", "phone": "recipient", "address": "recipient",
	"id": "idempotencyKey", "key": "idempotencyKey",
	"body": "payload", "data": "payload", "message": "payload", "content": "payload",
	"scheduledat": "sendAt", "runat": "sendAt", "delay": "delaySeconds", "expires": "expiresAt", "ttl": "expiresAt",
	"attempts": "maxAttempts", "retries": "maxAttempts", "maxretries": "maxAttempts",
	"tz": "timeZone", "after": "afterSeconds", "window": "windowSeconds",
	"type": "channel", "state": "status", "items": "notifications", "messages": "notifications",
}

// unknownRule describes an unknown name. kind is field or parameter.
func unknownRule(kind, name string, known []string) string {
	if !identifier.MatchString(name) {
		return "must not contain unknown " + kind + "s" + didYouMean(name, known)
	}
	return "must not contain the unknown " + kind + ` "` + name + `"` + didYouMean(name, known)
}

// didYouMean suggests the known name that was most likely intended, if there is one.
func didYouMean(name string, known []string) string {
	name = strings.ToLower(strings.NewReplacer("_", "", "-", "", " ", "").Replace(name[:min(len(name), 64)]))
	best, least := synonyms[name], min(2, len(name)/3)+1
	for _, k := range known {
		if distance := suggest.Distance(name, strings.ToLower(k)); distance < least {
			best, least = k, distance
		}
	}
	if best == "" || !slices.Contains(known, best) {
		return ""
	}
	return "; did you mean " + best + "?"
}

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
func memberNames(model any) []string {
	return appendMemberNames(nil, reflect.TypeOf(model).Elem())
}

func appendMemberNames(names []string, t reflect.Type) []string {
	for i := range t.NumField() {
		field := t.Field(i)
		if name, _, _ := strings.Cut(field.Tag.Get("json"), ","); name != "" {
			names = append(names, name)
		} else if field.Anonymous {
			names = appendMemberNames(names, field.Type)
		}
	}
	return names
}

const timeRule = "must be an RFC 3339 timestamp with an offset, such as 2030-01-31T09:30:00Z"

// timeForm matches RFC 3339 and unambiguous ISO 8601 variants: a space for the T, lowercase, a decimal comma, no
// seconds, an offset without colon or minutes, and UTC. Unlike time.Parse, it rejects one-digit hours and offsets like
// 99:80. It is narrower than timing.Parse, because the SQL functions must accept the same requests.
var timeForm = regexp.MustCompile(`^(\d{4}-\d\d-\d\d)[Tt ](\d\d:\d\d)(:\d\d(?:[.,]\d{1,9})?)? ?` +
	`(?:Z|z|UTC|([+-](?:[01]\d|2[0-3])):?([0-5]\d)?)$`)

// parseTime rejects the zero time, which means "not set".
func parseTime(text string) (time.Time, bool) {
	text = strings.TrimSpace(text)
	t, ok := timing.Parse(strings.TrimSuffix(text, ":")) // timeForm accepts the offset +05:
	if !ok || !timeForm.MatchString(text) {
		return time.Time{}, false
	}
	return t, !t.IsZero()
}
