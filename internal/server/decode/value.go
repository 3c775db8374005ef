package decode

import (
	"fmt"
	"regexp"
	"strconv"
	"strings"
	"time"

	"github.com/notifyq/notifyq/internal/base/suggest"
	"github.com/notifyq/notifyq/internal/server/httpserver"
	"github.com/notifyq/notifyq/internal/wire/spelling"
	"github.com/notifyq/notifyq/internal/wire/strictjson"
)

// AddError records that a field breaks a rule.
func (d *Decoder) AddError(field, rule string) {
	d.Errors = append(d.Errors, httpserver.FieldError{Field: field, Rule: rule})
}

// The first byte of a well-formed JSON value determines its type.
func IsNull(value []byte) bool   { return value[0] == 'n' }
func IsString(value []byte) bool { return value[0] == '"' }
func IsArray(value []byte) bool  { return value[0] == '[' }
func IsObject(value []byte) bool { return value[0] == '{' }

// Expect records that the value breaks rule, unless ok is true. It returns ok.
func (d *Decoder) Expect(ok bool, field string, value []byte, rule string) bool {
	if ok {
		return true
	}

	if IsNull(value) {
		rule = "must not be null"
	}
	d.AddError(field, rule)
	return false
}

// String decodes a string, or records an error.
func (d *Decoder) String(field string, value []byte) string {
	if !d.Expect(IsString(value), field, value, "must be a string") {
		return ""
	}
	return string(strictjson.Unquote(value))
}

// decodeStrings decodes an array of strings, which errors call kind. A set may repeat its entries, so only the body's size limits it.
func (d *Decoder) decodeStrings(field string, array []byte, kind string) []string {
	if !d.Expect(IsArray(array), field, array, "must be an array of "+kind) {
		return nil
	}

	// Validate and count first, so that the list is allocated only once.
	count := 0
	for i, value := range strictjson.Elements(array) {
		if !IsString(value) {
			d.String(fmt.Sprintf("%s[%d]", field, i), value) // records the error
			return nil
		}
		count++
	}

	list := make([]string, 0, count)
	for _, value := range strictjson.Elements(array) {
		list = append(list, string(strictjson.Unquote(value)))
	}
	return list
}

func (d *Decoder) decodeInteger(field string, value []byte) int64 {
	number, whole := spelling.WholeNumber(string(value))
	d.Expect(whole, field, value, numberRule(value, "must be a whole number"))
	return number
}

func numberRule(value []byte, rule string) string {
	if IsString(value) {
		return rule + ", without quotes"
	}
	return rule
}

// decodeCount decodes a positive integer. It maps 0 to an invalid value, because the library would apply its default.
func (d *Decoder) decodeCount(field string, value []byte, limit int) int {
	number := d.decodeInteger(field, value)
	if number < 1 {
		return -1
	}
	return int(min(number, int64(limit)+1))
}

func (d *Decoder) decodeBool(field string, value []byte) bool {
	d.Expect(value[0] == 't' || value[0] == 'f', field, value, "must be true or false")
	return value[0] == 't'
}

func (d *Decoder) decodeNumber(field string, value []byte) float64 {
	number, err := strconv.ParseFloat(string(value), 64)
	d.Expect(err == nil, field, value, numberRule(value, "must be a number"))
	return number
}

func (d *Decoder) decodeTime(field string, value []byte) time.Time {
	if !d.Expect(IsString(value), field, value, spelling.TimeRule) {
		return time.Time{}
	}

	t, ok := spelling.Time(string(strictjson.Unquote(value)))
	if !ok {
		d.AddError(field, spelling.TimeRule)
	}
	return t
}

// identifierForm matches the unknown names that errors repeat. Other names, such as addresses, could be personal data.
var identifierForm = regexp.MustCompile(`^[A-Za-z_$][A-Za-z0-9_ -]{0,31}$`)

// UnknownRule describes an unknown name. kind is field or parameter.
func UnknownRule(kind, name string, known []string) string {
	if !identifierForm.MatchString(name) {
		return "must not contain unknown " + kind + "s" + didYouMean(name, known)
	}
	return "must not contain the unknown " + kind + ` "` + name + `"` + didYouMean(name, known)
}

// didYouMean suggests the known name that was most likely intended, if there is one.
func didYouMean(name string, known []string) string {
	const (
		maxNameBytes = 64
		maxTypos     = 2
		bytesPerTypo = 3 // short names allow fewer typos
	)

	name = name[:min(len(name), maxNameBytes)]
	name = strings.NewReplacer("_", "", "-", "", " ", "").Replace(name)
	name = strings.ToLower(name)

	var best string
	bestDistance := min(maxTypos, len(name)/bytesPerTypo) + 1
	for _, candidate := range known {
		if distance := suggest.Distance(name, strings.ToLower(candidate)); distance < bestDistance {
			best = candidate
			bestDistance = distance
		}
	}

	if best == "" {
		return ""
	}
	return "; did you mean " + best + "?"
}
