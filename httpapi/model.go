package httpapi

import (
	"encoding/json"
	"fmt"
	"math"
	"net/url"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/server/httpserver"
	"github.com/notifyq/notifyq/internal/wire/api"
	"github.com/notifyq/notifyq/internal/wire/strictjson"
)

// decoder fills the struct that documents a body, so that the two cannot disagree. It collects field errors, and callers
// must check err before they use the struct. See route.Call.Decode for the rules.
type decoder struct {
	api *apiHandler

	// channels lists the channels that the body may name, in addition to the server's.
	channels    []notifyq.Channel
	response    reflect.Type // if set, the resource's GET response, whose other members are ignored
	unknownLast bool         // an unknown member is reported after the invalid ones, instead of in its place
	exhaustive  bool         // every unknown member and invalid element is reported, for input that an operator has written
	fieldErrors []httpserver.FieldError
}

// model describes a struct's JSON members.
type model struct {
	names   []string
	members []member // in the order of names
}

// member describes one field. Its tag "decode" lists deviations from the usual rules, which released routes must keep:
//
//	nonempty      refuses "", as minLength:"1" does for an optional member
//	library       leaves it to the library to refuse a missing member, or a word that enum lacks
//	requiredLast  reports a missing member only if the rest of its object is valid
//
// Any other word is a format; see decoder.decodeFormatted and decoder.checkText.
type member struct {
	index            []int
	tag              reflect.StructTag
	enum             []string
	format           string
	required         bool
	readOnly         bool
	isTime           bool
	nonempty         bool
	checkedByLibrary bool
	requiredLast     bool
}

// models caches modelOf, because every request with a body needs it.
var models sync.Map // reflect.Type to *model

func modelOf(t reflect.Type) *model {
	if cached, ok := models.Load(t); ok {
		return cached.(*model)
	}

	m := &model{}
	for _, f := range reflect.VisibleFields(t) {
		if name, options, _ := strings.Cut(f.Tag.Get("json"), ","); name != "" {
			m.names = append(m.names, name)
			m.members = append(m.members, newMember(&f, options != ""))
		}
	}

	models.Store(t, m)
	return m
}

func newMember(f *reflect.StructField, optional bool) member {
	spec := member{
		index:    f.Index,
		tag:      f.Tag,
		readOnly: f.Tag.Get("readOnly") != "",
		isTime:   f.Type == reflect.TypeFor[api.TimeText](),
		nonempty: optional && f.Tag.Get("minLength") == "1", // an empty filter would match everything
	}
	if enum := f.Tag.Get("enum"); enum != "" {
		spec.enum = strings.Split(enum, ",")
	}

	for option := range strings.SplitSeq(f.Tag.Get("decode"), ",") {
		switch option {
		case "nonempty":
			spec.nonempty = true
		case "library":
			spec.checkedByLibrary = true
		case "requiredLast":
			spec.requiredLast = true
		default:
			spec.format = option
		}
	}

	spec.required = !optional && !spec.checkedByLibrary
	return spec
}

// decode fills a pointer to a struct from a request's body, which may be empty.
func (d *decoder) decode(body []byte, into any) error {
	if len(body) > 0 {
		d.decodeObject("body", "", body, reflect.ValueOf(into).Elem())
	}
	return d.err()
}

// decodeQuery fills a pointer to a body's struct from the parameters that are named like its strings.
func decodeQuery(query url.Values, into any) error {
	var d decoder
	target := reflect.ValueOf(into).Elem()
	known := modelOf(target.Type())
	for i, name := range known.names {
		spec := &known.members[i]
		if field := target.FieldByIndex(spec.index); query.Has(name) && field.Kind() == reflect.String {
			field.SetString(d.checkText(name, query.Get(name), spec))
		}
	}
	return d.err()
}

// maxMembers is more than any body type has, so a larger object has unknown members.
const maxMembers = 100

// decodeObject decodes into a struct, and returns the names of the members that it was given. Errors refer to the object as
// field, and put prefix before the names of its members.
func (d *decoder) decodeObject(field, prefix string, object []byte, into reflect.Value) []string {
	if !isObject(object) {
		d.addError(field, "must be an object")
		return nil
	}

	known := modelOf(into.Type())
	given := make([]string, 0, 8)
	errorsBefore := len(d.fieldErrors)

	// Only the first unknown member is reported, so that a small request cannot cause a large response.
	var unknown string
	count := 0
	for name, value := range strictjson.Members(object) {
		count++
		if count > maxMembers {
			break
		}

		i := slices.Index(known.names, name)
		if i < 0 && d.exhaustive {
			d.addError(prefix+name, "is unknown"+didYouMean(name, known.names))
			continue
		}
		if i < 0 {
			if unknown == "" && !d.ignores(prefix+name) {
				unknown = unknownRule("field", name, known.names)
				if !d.unknownLast {
					d.addError(field, unknown)
				}
			}
			continue
		}

		spec := &known.members[i]

		// An optional member that is null counts as absent.
		if spec.readOnly || (!spec.required && isNull(value)) {
			continue
		}

		given = append(given, name)
		d.decodeValue(prefix+name, value, spec, into.FieldByIndex(spec.index))
	}

	if unknown != "" && d.unknownLast {
		d.addError(field, unknown)
	}

	othersValid := len(d.fieldErrors) == errorsBefore
	d.reportMissing(prefix, known, given, othersValid)
	return given
}

// reportMissing records the required members that an object lacks.
func (d *decoder) reportMissing(prefix string, known *model, given []string, othersValid bool) {
	for i, name := range known.names {
		spec := &known.members[i]
		if !spec.required || slices.Contains(given, name) {
			continue
		}
		if othersValid || !spec.requiredLast {
			d.addError(prefix+name, "is required")
		}
	}
}

// ignores reports whether a field belongs to the response. Any response can have a warning, so generated types have that member.
func (d *decoder) ignores(field string) bool {
	return d.response != nil && (field == "warning" || slices.Contains(modelOf(d.response).names, field))
}

func (d *decoder) decodeValue(field string, value []byte, spec *member, into reflect.Value) {
	if spec.format != "" && d.decodeFormatted(field, value, spec, into) {
		return
	}

	switch target := into.Addr().Interface().(type) {
	case *json.RawMessage:
		*target = value
	case *api.Payload:
		target.RawMessage = value
	case *time.Time:
		*target = d.decodeTime(field, value)
	case *api.Time:
		target.Time = d.decodeTime(field, value)
	case *api.TimeText:
		if !d.decodeTime(field, value).IsZero() {
			*target = api.TimeText(strictjson.Unquote(value))
		}
	case *notifyq.Channel:
		name := d.decodeString(field, value)

		// The wildcard is not a real channel, so it is not checked. A member without that tag has "" as its wildcard.
		if name == spec.tag.Get("wildcard") {
			*target = notifyq.Channel(name)
		} else if name != "" {
			*target = d.checkChannel(field, name)
		}
	default:
		d.decodeByKind(field, value, spec, into)
	}
}

func (d *decoder) decodeByKind(field string, value []byte, spec *member, into reflect.Value) {
	switch into.Kind() {
	case reflect.Pointer:
		into.Set(reflect.New(into.Type().Elem()))
		d.decodeValue(field, value, spec, into.Elem())
	case reflect.Struct:
		d.decodeObject(field, field+".", value, into)
	case reflect.Slice:
		d.decodeArray(field, value, spec, into)
	case reflect.Map:
		d.decodeChannelMap(field, value, spec, into)
	case reflect.Bool:
		into.SetBool(d.decodeBool(field, value))
	case reflect.Int:
		number := d.decodeInteger(field, value)
		into.SetInt(max(math.MinInt, min(number, math.MaxInt)))
	case reflect.Int64:
		into.SetInt(d.decodeInteger(field, value))
	case reflect.Float64:
		into.SetFloat(d.decodeNumber(field, value))
	default:
		text := d.decodeString(field, value)
		if isString(value) {
			into.SetString(d.checkText(field, text, spec))
		}
	}
}

// decodeFormatted decodes a value whose format replaces the rules of its type, and reports whether it has such a format.
func (d *decoder) decodeFormatted(field string, value []byte, spec *member, into reflect.Value) bool {
	switch spec.format {
	case "count":
		limit, _ := strconv.Atoi(spec.tag.Get("maximum"))
		into.SetInt(int64(d.decodeCount(field, value, limit)))
	case "overlap":
		into.SetInt(d.decodeOverlap(field, value))
	case "audience":
		into.Set(reflect.ValueOf(d.decodeAudience(field, value, spec)))
	case "strings":
		if d.checkMaxItems(field, value, spec) {
			into.Set(reflect.ValueOf(d.decodeStrings(field, value, "strings")))
		}
	case "topics":
		into.Set(reflect.ValueOf(d.decodeStrings(field, value, "topics")))
	case "days":
		into.Set(reflect.ValueOf(d.decodeDays(field, value, spec)))
	case "exempt":
		into.Set(reflect.ValueOf(d.decodeExemptions(field, value, spec)))
	case "quotas":
		d.decodeQuotas(value, into.Addr().Interface().(*map[string]api.Quota))
	case "categoryLimit":
		// On a slice, the format applies to each element.
		if into.Kind() == reflect.Slice {
			return false
		}
		d.decodeCategoryLimit(field, value, into.Addr().Interface().(*api.CategoryLimit))
	case "time", "eventID", "ruleChannel", "either": // see checkText
		return false
	default:
		panic("httpapi: unknown word in a decode tag: " + spec.format)
	}

	return true
}

// checkText applies a member's rules to a string, and returns its canonical spelling.
func (d *decoder) checkText(field, text string, spec *member) string {
	switch {
	case text == "" && spec.nonempty:
		d.addError(field, "must not be empty")
	case spec.format == "time", spec.isTime:
		if _, ok := parseTime(text); !ok {
			d.addError(field, timeRule)
		}
	case spec.format == "eventID":
		d.checkEventID(field, text)
	case spec.format == "ruleChannel":
		channel, known := d.ruleChannel(text)
		if !known {
			d.addError(field, "must be one of this server's channels")
		}
		return string(channel)
	case spec.enum != nil && !spec.checkedByLibrary:
		return d.checkEnum(field, text, spec)
	}

	return text
}

// checkEnum returns the word of the member's enum that text spells. The format "either" only words the error differently.
func (d *decoder) checkEnum(field, text string, spec *member) string {
	word := normalize(text, spec.enum)
	if slices.Contains(spec.enum, word) {
		return word
	}

	if spec.format == "either" {
		last := len(spec.enum) - 1
		d.addError(field, "must be "+strings.Join(spec.enum[:last], ", ")+" or "+spec.enum[last])
	} else {
		d.addError(field, "must be one of "+strings.Join(spec.enum, ", "))
	}
	return word
}

// checkChannel also accepts the part of a channel's name before a dot. It rejects other names, because a misspelled channel would
// silently reach nobody.
func (d *decoder) checkChannel(field, name string) notifyq.Channel {
	all := slices.Concat(d.api.cfg.Channels, d.channels)
	channel := normalize(name, all)
	covered := func(known notifyq.Channel) bool { return strings.HasPrefix(string(known)+".", string(channel)+".") }
	if !d.api.servesChannel(channel) && !slices.ContainsFunc(all, covered) {
		d.addError(field, "must name only this server's channels: "+d.api.channelNames())
	}
	return channel
}

// decodeArray stops at the first invalid element, so that a request cannot cause a larger response.
func (d *decoder) decodeArray(field string, array []byte, spec *member, into reflect.Value) {
	if !d.expect(isArray(array), field, array, "must be an array") || !d.checkMaxItems(field, array, spec) {
		return
	}

	into.Set(reflect.MakeSlice(into.Type(), 0, 0))
	errorsBefore := len(d.fieldErrors)
	for i, value := range strictjson.Elements(array) {
		into.Set(reflect.Append(into, reflect.Zero(into.Type().Elem())))
		d.decodeValue(fmt.Sprintf("%s[%d]", field, i), value, spec, into.Index(i))
		if len(d.fieldErrors) > errorsBefore && !d.exhaustive {
			return
		}
	}
}

// decodeAudience decodes users' IDs as notify_json does. Null stands for nobody, both as the array and as an element.
func (d *decoder) decodeAudience(field string, array []byte, spec *member) []string {
	if isNull(array) {
		return nil
	}
	if !d.expect(isArray(array), field, array, "must be an array") || !d.checkMaxItems(field, array, spec) {
		return nil
	}

	var ids []string
	for i, value := range strictjson.Elements(array) {
		switch {
		case isString(value):
			ids = append(ids, string(strictjson.Unquote(value)))
		case !isNull(value):
			d.addError(fmt.Sprintf("%s[%d]", field, i), "must be a string")
			return nil
		}
	}
	return ids
}

// checkMaxItems checks an array against the member's maxItems. Call it before allocating the elements.
func (d *decoder) checkMaxItems(field string, array []byte, spec *member) bool {
	maxItems, err := strconv.Atoi(spec.tag.Get("maxItems"))
	if err != nil {
		return true // the member has no limit
	}

	if strictjson.LongerThan(array, maxItems) {
		d.addError(field, "must have at most "+strconv.Itoa(maxItems)+" entries")
		return false
	}
	return true
}

// decodeChannelMap decodes an object whose names are channels. A null value is the same as none.
func (d *decoder) decodeChannelMap(field string, object []byte, spec *member, into reflect.Value) {
	if !d.expect(isObject(object), field, object, "must be an object") {
		return
	}

	into.Set(reflect.MakeMap(into.Type()))
	errorsBefore := len(d.fieldErrors)
	for name, value := range strictjson.Members(object) {
		channel := d.checkChannel(field, name)
		if len(d.fieldErrors) > errorsBefore {
			return
		}
		if isNull(value) {
			continue
		}

		entry := field

		// Errors repeat the name only if it looks like an identifier. Anything else could be an address.
		if identifierForm.MatchString(string(channel)) {
			entry += "." + string(channel)
		}

		key := reflect.ValueOf(channel)
		if into.MapIndex(key).IsValid() {
			d.addError(entry, "must not be repeated in another spelling")
			return
		}
		if !d.checkRoom(field, into.Len(), spec.tag.Get("maxProperties")) {
			return
		}

		element := reflect.New(into.Type().Elem()).Elem()
		d.decodeValue(entry, value, &member{}, element)
		into.SetMapIndex(key, element)
		if len(d.fieldErrors) > errorsBefore {
			return
		}
	}
}

// checkRoom reports whether a collection that has n entries may take another.
func (d *decoder) checkRoom(field string, n int, limit string) bool {
	if strconv.Itoa(n) == limit {
		d.addError(field, "must have at most "+limit+" entries")
		return false
	}
	return true
}
