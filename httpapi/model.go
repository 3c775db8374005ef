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
	api         *apiHandler
	channels    []notifyq.Channel // that the body may name, in addition to the server's
	response    reflect.Type      // if set, the resource's GET response, whose other members are ignored
	unknownLast bool              // an unknown member is reported after the invalid ones, instead of in its place
	broken      []httpserver.FieldError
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
// Any other word is a format; see decoder.formatted and decoder.checkText.
type member struct {
	index        []int
	tag          reflect.StructTag
	enum         []string
	format       string
	required     bool
	readOnly     bool
	isTime       bool
	nonempty     bool
	library      bool
	requiredLast bool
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
	m := member{
		index:    f.Index,
		tag:      f.Tag,
		readOnly: f.Tag.Get("readOnly") != "",
		isTime:   f.Type == reflect.TypeFor[api.TimeText](),
		nonempty: optional && f.Tag.Get("minLength") == "1", // an empty filter would match everything
	}
	if enum := f.Tag.Get("enum"); enum != "" {
		m.enum = strings.Split(enum, ",")
	}

	for option := range strings.SplitSeq(f.Tag.Get("decode"), ",") {
		switch option {
		case "nonempty":
			m.nonempty = true
		case "library":
			m.library = true
		case "requiredLast":
			m.requiredLast = true
		default:
			m.format = option
		}
	}

	m.required = !optional && !m.library
	return m
}

// decode fills a pointer to a struct from a request's body, which may be empty.
func (d *decoder) decode(body []byte, into any) error {
	if len(body) > 0 {
		d.object("body", "", body, reflect.ValueOf(into).Elem())
	}
	return d.err()
}

// decodeQuery fills a pointer to a body's struct from the parameters that are named like its strings.
func decodeQuery(query url.Values, into any) error {
	var d decoder
	target := reflect.ValueOf(into).Elem()
	known := modelOf(target.Type())
	for i, name := range known.names {
		m := &known.members[i]
		if field := target.FieldByIndex(m.index); query.Has(name) && field.Kind() == reflect.String {
			field.SetString(d.checkText(name, query.Get(name), m))
		}
	}
	return d.err()
}

// maxMembers is more than any body type has, so a larger object has unknown members.
const maxMembers = 100

// object decodes into a struct, and returns the names of the members that it was given. Errors refer to the object as
// field, and put prefix before the names of its members.
func (d *decoder) object(field, prefix string, object []byte, into reflect.Value) []string {
	if !isObject(object) {
		d.fault(field, "must be an object")
		return nil
	}

	known := modelOf(into.Type())
	given := make([]string, 0, 8)
	faults := len(d.broken)

	// Only the first unknown member is reported, so that a small request cannot cause a large response.
	var unknown string
	count := 0
	for name, value := range strictjson.Members(object) {
		count++
		if count > maxMembers {
			break
		}

		i := slices.Index(known.names, name)
		if i < 0 {
			if unknown == "" && !d.ignores(prefix+name) {
				unknown = unknownRule("field", name, known.names)
				if !d.unknownLast {
					d.fault(field, unknown)
				}
			}
			continue
		}

		m := &known.members[i]
		if m.readOnly || (!m.required && isNull(value)) {
			continue
		}

		given = append(given, name)
		d.value(prefix+name, value, m, into.FieldByIndex(m.index))
	}

	if unknown != "" && d.unknownLast {
		d.fault(field, unknown)
	}

	othersValid := len(d.broken) == faults
	d.reportMissing(prefix, known, given, othersValid)
	return given
}

// reportMissing records the required members that an object lacks.
func (d *decoder) reportMissing(prefix string, known *model, given []string, othersValid bool) {
	for i, name := range known.names {
		m := &known.members[i]
		if !m.required || slices.Contains(given, name) {
			continue
		}
		if othersValid || !m.requiredLast {
			d.fault(prefix+name, "is required")
		}
	}
}

// ignores reports whether a field belongs to the response. Any response can have a warning, so generated types have that member.
func (d *decoder) ignores(field string) bool {
	return d.response != nil && (field == "warning" || slices.Contains(modelOf(d.response).names, field))
}

func (d *decoder) value(field string, value []byte, m *member, into reflect.Value) {
	if m.format != "" && d.formatted(field, value, m, into) {
		return
	}

	switch target := into.Addr().Interface().(type) {
	case *json.RawMessage:
		*target = value
	case *api.Payload:
		target.RawMessage = value
	case *time.Time:
		*target = d.time(field, value)
	case *api.Time:
		target.Time = d.time(field, value)
	case *api.TimeText:
		if !d.time(field, value).IsZero() {
			*target = api.TimeText(strictjson.Unquote(value))
		}
	case *notifyq.Channel:
		name := d.text(field, value)
		if name == m.tag.Get("wildcard") { // without that tag, this is the empty name
			*target = notifyq.Channel(name)
		} else if name != "" {
			*target = d.channel(field, name)
		}
	default:
		d.byKind(field, value, m, into)
	}
}

func (d *decoder) byKind(field string, value []byte, m *member, into reflect.Value) {
	switch into.Kind() {
	case reflect.Pointer:
		into.Set(reflect.New(into.Type().Elem()))
		d.value(field, value, m, into.Elem())
	case reflect.Struct:
		d.object(field, field+".", value, into)
	case reflect.Slice:
		d.array(field, value, m, into)
	case reflect.Map:
		d.byChannel(field, value, m, into)
	case reflect.Bool:
		into.SetBool(d.boolean(field, value))
	case reflect.Int:
		number := d.integer(field, value)
		into.SetInt(max(math.MinInt, min(number, math.MaxInt)))
	case reflect.Int64:
		into.SetInt(d.integer(field, value))
	case reflect.Float64:
		into.SetFloat(d.number(field, value))
	default:
		text := d.text(field, value)
		if isString(value) {
			into.SetString(d.checkText(field, text, m))
		}
	}
}

// formatted decodes a value whose format replaces the rules of its type, and reports whether it has such a format.
func (d *decoder) formatted(field string, value []byte, m *member, into reflect.Value) bool {
	switch m.format {
	case "count":
		limit, _ := strconv.Atoi(m.tag.Get("maximum"))
		into.SetInt(int64(d.count(field, value, limit)))
	case "overlap":
		into.SetInt(d.overlap(field, value))
	case "strings":
		if d.fits(field, value, m) {
			into.Set(reflect.ValueOf(d.texts(field, value, "strings")))
		}
	case "topics":
		into.Set(reflect.ValueOf(d.texts(field, value, "topics")))
	case "days":
		into.Set(reflect.ValueOf(d.days(field, value, m)))
	case "exempt":
		into.Set(reflect.ValueOf(d.exempt(field, value, m)))
	case "quotas":
		d.quotas(value, into.Addr().Interface().(*map[string]api.Quota))
	case "categoryLimit":
		if into.Kind() == reflect.Slice { // the format is that of its elements
			return false
		}
		d.categoryLimit(field, value, into.Addr().Interface().(*api.CategoryLimit))
	case "time", "eventID", "ruleChannel", "either": // see checkText
		return false
	default:
		panic("httpapi: unknown word in a decode tag: " + m.format)
	}

	return true
}

// checkText applies a member's rules to a string, and returns its canonical spelling.
func (d *decoder) checkText(field, text string, m *member) string {
	switch {
	case text == "" && m.nonempty:
		d.fault(field, "must not be empty")
	case m.format == "time", m.isTime:
		if _, ok := parseTime(text); !ok {
			d.fault(field, timeRule)
		}
	case m.format == "eventID":
		d.checkEventID(field, text)
	case m.format == "ruleChannel":
		channel, known := d.ruleChannel(text)
		if !known {
			d.fault(field, "must be one of this server's channels")
		}
		return string(channel)
	case m.enum != nil && !m.library:
		return d.choice(field, text, m)
	}

	return text
}

// choice returns the word of the member's enum that text spells. The format "either" only words the error differently.
func (d *decoder) choice(field, text string, m *member) string {
	word := normalize(text, m.enum)
	if slices.Contains(m.enum, word) {
		return word
	}

	if m.format == "either" {
		last := len(m.enum) - 1
		d.fault(field, "must be "+strings.Join(m.enum[:last], ", ")+" or "+m.enum[last])
	} else {
		d.fault(field, "must be one of "+strings.Join(m.enum, ", "))
	}
	return word
}

// channel also accepts the part of a channel's name before a dot. It rejects other names, because a misspelled channel would
// silently reach nobody.
func (d *decoder) channel(field, name string) notifyq.Channel {
	all := slices.Concat(d.api.cfg.Channels, d.channels)
	channel := normalize(name, all)
	covered := func(known notifyq.Channel) bool { return strings.HasPrefix(string(known)+".", string(channel)+".") }
	if !d.api.serves(channel) && !slices.ContainsFunc(all, covered) {
		d.fault(field, "must name only this server's channels: "+d.api.channelNames())
	}
	return channel
}

// array stops at the first invalid element, so that a request cannot cause a larger response.
func (d *decoder) array(field string, array []byte, m *member, into reflect.Value) {
	if !d.expect(isArray(array), field, array, "must be an array") || !d.fits(field, array, m) {
		return
	}

	into.Set(reflect.MakeSlice(into.Type(), 0, 0))
	faults := len(d.broken)
	for i, value := range strictjson.Elements(array) {
		into.Set(reflect.Append(into, reflect.Zero(into.Type().Elem())))
		d.value(fmt.Sprintf("%s[%d]", field, i), value, m, into.Index(i))
		if len(d.broken) > faults {
			return
		}
	}
}

// fits checks an array against the member's maxItems. Call it before allocating the elements.
func (d *decoder) fits(field string, array []byte, m *member) bool {
	maxItems, err := strconv.Atoi(m.tag.Get("maxItems"))
	if err != nil {
		return true // the member has no limit
	}

	if strictjson.LongerThan(array, maxItems) {
		d.fault(field, "must have at most "+strconv.Itoa(maxItems)+" entries")
		return false
	}
	return true
}

// byChannel decodes an object whose names are channels. A null value is the same as none.
func (d *decoder) byChannel(field string, object []byte, m *member, into reflect.Value) {
	if !d.expect(isObject(object), field, object, "must be an object") {
		return
	}

	into.Set(reflect.MakeMap(into.Type()))
	faults := len(d.broken)
	for name, value := range strictjson.Members(object) {
		channel := d.channel(field, name)
		if len(d.broken) > faults {
			return
		}
		if isNull(value) {
			continue
		}

		entry := field
		if identifier.MatchString(string(channel)) { // another name could be an address
			entry += "." + string(channel)
		}

		key := reflect.ValueOf(channel)
		if into.MapIndex(key).IsValid() {
			d.fault(entry, "must not be repeated in another spelling")
			return
		}
		if !d.hasRoom(field, into.Len(), m.tag.Get("maxProperties")) {
			return
		}

		element := reflect.New(into.Type().Elem()).Elem()
		d.value(entry, value, &member{}, element)
		into.SetMapIndex(key, element)
		if len(d.broken) > faults {
			return
		}
	}
}

// hasRoom reports whether a collection that has n entries may take another.
func (d *decoder) hasRoom(field string, n int, limit string) bool {
	if strconv.Itoa(n) == limit {
		d.fault(field, "must have at most "+limit+" entries")
		return false
	}
	return true
}
