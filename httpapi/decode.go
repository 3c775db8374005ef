package httpapi

import (
	"fmt"
	"math"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/notifyq/notifyq/internal/base/suggest"
	"github.com/notifyq/notifyq/internal/server/httpserver"
	"github.com/notifyq/notifyq/internal/wire/spelling"
	"github.com/notifyq/notifyq/internal/wire/strictjson"
)

func (d *decoder) addError(field, rule string) {
	d.fieldErrors = append(d.fieldErrors, httpserver.FieldError{Field: field, Rule: rule})
}

func (d *decoder) err() error {
	if d.fieldErrors == nil {
		return nil
	}
	return invalidFields(d.fieldErrors)
}

// joinFieldErrors combines the field errors of several checks.
func joinFieldErrors(errs ...error) error {
	var d decoder
	for _, err := range errs {
		if err != nil {
			d.fieldErrors = append(d.fieldErrors, problemFor(err).errors...)
		}
	}
	return d.err()
}

// checkIdentity checks a read-only member that names the resource, so that the body of one resource cannot change another.
func checkIdentity(body []byte, field, want, hint string) error {
	for name, value := range strictjson.Members(body) {
		if name != field || isNull(value) {
			continue
		}
		if !isString(value) || string(strictjson.Unquote(value)) != want {
			return invalidRequest(field, "must be omitted or match the request's "+field+hint)
		}
	}
	return nil
}

// The first byte of a well-formed JSON value determines its type.
func isNull(value []byte) bool   { return value[0] == 'n' }
func isString(value []byte) bool { return value[0] == '"' }
func isArray(value []byte) bool  { return value[0] == '[' }
func isObject(value []byte) bool { return value[0] == '{' }

// expect records that the value breaks rule, unless ok is true. It returns ok.
func (d *decoder) expect(ok bool, field string, value []byte, rule string) bool {
	if ok {
		return true
	}

	if isNull(value) {
		rule = "must not be null"
	}
	d.addError(field, rule)
	return false
}

func (d *decoder) decodeString(field string, value []byte) string {
	if !d.expect(isString(value), field, value, "must be a string") {
		return ""
	}
	return string(strictjson.Unquote(value))
}

// decodeStrings decodes an array of strings, which errors call kind. A set may repeat its entries, so only the body's size limits it.
func (d *decoder) decodeStrings(field string, array []byte, kind string) []string {
	if !d.expect(isArray(array), field, array, "must be an array of "+kind) {
		return nil
	}

	// Validate and count first, so that the list is allocated only once.
	count := 0
	for i, value := range strictjson.Elements(array) {
		if !isString(value) {
			d.decodeString(fmt.Sprintf("%s[%d]", field, i), value) // records the error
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

func (d *decoder) decodeInteger(field string, value []byte) int64 {
	number, whole := wholeNumber(string(value))
	d.expect(whole, field, value, numberRule(value, "must be a whole number"))
	return number
}

func numberRule(value []byte, rule string) string {
	if isString(value) {
		return rule + ", without quotes"
	}
	return rule
}

// decodeCount decodes a positive integer. It maps 0 to an invalid value, because the library would apply its default.
func (d *decoder) decodeCount(field string, value []byte, limit int) int {
	number := d.decodeInteger(field, value)
	if number < 1 {
		return -1
	}
	return int(min(number, int64(limit)+1))
}

func (d *decoder) decodeBool(field string, value []byte) bool {
	d.expect(value[0] == 't' || value[0] == 'f', field, value, "must be true or false")
	return value[0] == 't'
}

func (d *decoder) decodeNumber(field string, value []byte) float64 {
	number, err := strconv.ParseFloat(string(value), 64)
	d.expect(err == nil, field, value, numberRule(value, "must be a number"))
	return number
}

func (d *decoder) decodeTime(field string, value []byte) time.Time {
	if !d.expect(isString(value), field, value, timeRule) {
		return time.Time{}
	}

	t, ok := parseTime(string(strictjson.Unquote(value)))
	if !ok {
		d.addError(field, timeRule)
	}
	return t
}

// identifierForm matches the unknown names that errors repeat. Other names, such as addresses, could be personal data.
var identifierForm = regexp.MustCompile(`^[A-Za-z_$][A-Za-z0-9_ -]{0,31}$`)

// synonyms maps the names that other APIs use to ours. The keys are folded.
var synonyms = map[string]string{
	"to":          "recipient",
	"email":       "recipient",
	"phone":       "recipient",
	"address":     "recipient",
	"id":          "idempotencyKey",
	"key":         "idempotencyKey",
	"body":        "payload",
	"data":        "payload",
	"message":     "payload",
	"content":     "payload",
	"scheduledat": "sendAt",
	"runat":       "sendAt",
	"delay":       "delaySeconds",
	"expires":     "expiresAt",
	"ttl":         "expiresAt",
	"attempts":    "maxAttempts",
	"retries":     "maxAttempts",
	"maxretries":  "maxAttempts",
	"tz":          "timeZone",
	"after":       "afterSeconds",
	"window":      "windowSeconds",
	"type":        "channel",
	"state":       "status",
	"items":       "notifications",
	"messages":    "notifications",
}

// unknownRule describes an unknown name. kind is field or parameter.
func unknownRule(kind, name string, known []string) string {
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

	// A known name with a similar spelling takes precedence over a synonym.
	best := synonyms[name]
	bestDistance := min(maxTypos, len(name)/bytesPerTypo) + 1
	for _, candidate := range known {
		if distance := suggest.Distance(name, strings.ToLower(candidate)); distance < bestDistance {
			best = candidate
			bestDistance = distance
		}
	}

	if best == "" || !slices.Contains(known, best) {
		return ""
	}
	return "; did you mean " + best + "?"
}

func normalize[T ~string](text string, known []T) T { return spelling.Word(text, known) }
func wholeNumber(text string) (int64, bool)         { return spelling.WholeNumber(text) }
func parseTime(text string) (time.Time, bool)       { return spelling.Time(text) }

const timeRule = spelling.TimeRule

// timeOf converts a time that the decoder has checked. An absent one is zero.
func timeOf[Text ~string](text Text) time.Time {
	if text == "" {
		return time.Time{}
	}

	t, err := time.Parse(time.RFC3339, string(text)) // much faster than parseTime, and usually enough
	if err != nil {
		t, _ = parseTime(string(text))
	}
	return t
}

// seconds is clamped to the range of a Duration. The library enforces a much lower limit.
func seconds[N int | int64](n N) time.Duration {
	const maxSeconds = int64(math.MaxInt64 / time.Second)
	clamped := max(-maxSeconds, min(int64(n), maxSeconds))
	return time.Duration(clamped) * time.Second
}
