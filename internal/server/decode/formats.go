package decode

import (
	"reflect"
	"slices"
	"strings"

	"github.com/google/uuid"

	"github.com/notifyq/notifyq/internal/wire/api"
	"github.com/notifyq/notifyq/internal/wire/spelling"
	"github.com/notifyq/notifyq/internal/wire/strictjson"
	"github.com/notifyq/notifyq/notifyqtype"
)

// ruleChannel reports whether a policy or limit may name a channel, because a misspelled one would silently disable its rule.
func (d *Decoder) ruleChannel(name string) (channel notifyqtype.Channel, known bool) {
	if slices.Contains(d.Extra, notifyqtype.Channel(name)) {
		return notifyqtype.Channel(name), true
	}
	return d.Served.ForRule(name)
}

func (d *Decoder) decodeCategoryLimit(field string, object []byte, l *api.CategoryLimit) {
	const maxWindowSeconds = 31 * 24 * 60 * 60
	errorsBefore := len(d.Errors)
	d.Object(field, field+".", object, reflect.ValueOf(l).Elem())
	windowOutOfRange := l.WindowSeconds <= 0 || l.WindowSeconds > maxWindowSeconds
	if len(d.Errors) == errorsBefore && windowOutOfRange {
		d.AddError(field+".windowSeconds", "must be between 1 and 2,678,400 (31 days)")
	}
}

// decodeDays returns elements of api.DayNames. It refuses an empty array, which the library would take as every day.
func (d *Decoder) decodeDays(field string, array []byte, spec *member) []string {
	if !d.checkMaxItems(field, array, spec) {
		return nil
	}

	var days []string
	for _, value := range strictjson.Elements(array) {
		var day string
		if IsString(value) {
			day = spelling.Word(string(strictjson.Unquote(value)), api.DayNames)
		}
		days = append(days, day)
	}

	unknown := func(day string) bool { return !slices.Contains(api.DayNames, day) }
	if len(days) == 0 || slices.ContainsFunc(days, unknown) {
		d.AddError(field, `must be an array of one or more days, such as ["saturday", "sunday"]`)
	}
	return days
}

// decodeExemptions decodes names such as quotas.EMAIL.daily, and normalizes the channel in them. An unknown channel is allowed,
// because an exemption can be set before its default limit.
func (d *Decoder) decodeExemptions(field string, array []byte, spec *member) []string {
	const rule = "must be an array of strings"
	if !d.Expect(IsArray(array), field, array, rule) || !d.checkMaxItems(field, array, spec) {
		return nil
	}

	var names []string
	for _, value := range strictjson.Elements(array) {
		if !d.Expect(IsString(value), field, value, rule) {
			return nil
		}

		name := string(strictjson.Unquote(value))
		if quota, ok := strings.CutPrefix(name, "quotas."); ok && strings.Contains(quota, ".") {
			period := strings.LastIndexByte(quota, '.')
			channel, _ := d.ruleChannel(quota[:period])
			name = "quotas." + string(channel) + quota[period:]
		}

		names = append(names, name)
	}

	return names
}

// decodeQuotas overwrites the values that the object contains, and keeps the others.
func (d *Decoder) decodeQuotas(object []byte, into *map[string]api.Quota) {
	if !d.Expect(IsObject(object), "quotas", object, "must be an object with a member for each channel") {
		return
	}

	if *into == nil {
		*into = map[string]api.Quota{}
	}

	quotas := *into
	seen := map[notifyqtype.Channel]bool{}
	errorsBefore := len(d.Errors)
	for name, value := range strictjson.Members(object) {
		channel, known := d.ruleChannel(name)
		if !known || seen[channel] {
			d.AddError("quotas", "must name only this server's channels, each at most once")
			return
		}

		seen[channel] = true
		if !IsNull(value) {
			q := quotas[string(channel)]
			d.decodeValue("quotas."+string(channel), value, &member{}, reflect.ValueOf(&q).Elem())
			quotas[string(channel)] = q
		}

		if len(d.Errors) > errorsBefore {
			return // reporting every channel would let a request cause a larger response
		}
	}
}

// decodeHeaders decodes an object of strings. Its errors repeat no name, which could be a misplaced secret.
func (d *Decoder) decodeHeaders(field string, object []byte, spec *member) map[string]string {
	const rule = "must be an object with a string for each header"
	if !IsObject(object) {
		d.AddError(field, rule)
		return nil
	}

	headers := map[string]string{}
	for name, value := range strictjson.Members(object) {
		if !IsString(value) {
			d.AddError(field, rule)
			return nil
		}
		if !d.checkRoom(field, len(headers), spec.tag.Get("maxProperties")) {
			return nil
		}
		headers[name] = string(strictjson.Unquote(value))
	}
	return headers
}

func (d *Decoder) decodeOverlap(field string, value []byte) int64 {
	const maxOverlapSeconds = 7 * 24 * 60 * 60

	n := d.decodeInteger(field, value)
	d.Expect(n >= 0 && n <= maxOverlapSeconds, field, value, "must be between 0 and 604,800 (7 days)")
	return n
}

func (d *Decoder) checkEventID(field, text string) {
	const rule = "must be the UUID of an event"

	id, err := uuid.Parse(text)
	if err != nil {
		d.AddError(field, rule)
		return
	}
	if id == uuid.Nil {
		d.AddError(field, rule)
	}
}
