package httpapi

import (
	"encoding/json"
	"fmt"
	"reflect"
	"slices"
	"strconv"
	"strings"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/wire/api"
)

// modelDecoder fills the struct that documents a body, so that the two cannot disagree. See route.Call.Decode.
type modelDecoder struct {
	*decoder
	api      *apiHandler
	channels []notifyq.Channel // the server's, and the route's own
}

func (a *apiHandler) decodeModel(body []byte, channels []notifyq.Channel, into reflect.Value) error {
	d := modelDecoder{&decoder{}, a, slices.Concat(a.cfg.Channels, channels)}
	if len(body) > 0 {
		d.fields("body", "", body, into)
	}
	return d.err()
}

// fields decodes an object into a struct. Errors name its members with prefix.
func (d modelDecoder) fields(whole, prefix string, object []byte, into reflect.Value) {
	own := decoder{whole: whole, model: into.Addr().Interface()}
	defer func() { d.broken = append(d.broken, own.broken...) }()
	if !own.object(object) {
		return
	}
	known := map[string]reflect.StructField{}
	for _, f := range reflect.VisibleFields(into.Type()) {
		if name, options, _ := strings.Cut(f.Tag.Get("json"), ","); name != "" {
			known[name] = f
			if options == "" {
				own.required = append(own.required, name)
			}
		}
	}
	missing := slices.Clone(own.required)
	for name, value := range own.members(object) {
		f, ok := known[string(name)]
		switch {
		case !ok:
			own.unknown(name)
		case f.Tag.Get("readOnly") == "":
			missing = slices.DeleteFunc(missing, func(required string) bool { return required == string(name) })
			d.value(prefix+string(name), value, f.Tag, into.FieldByIndex(f.Index))
		}
	}
	for _, name := range missing {
		own.fault(prefix+name, "is required")
	}
}

func (d modelDecoder) value(field string, value []byte, tag reflect.StructTag, into reflect.Value) {
	switch target := into.Addr().Interface().(type) {
	case *json.RawMessage:
		*target = value
		return
	case *api.Time:
		target.Time = d.time(field, value)
		return
	case *notifyq.Channel:
		if name := d.text(field, value); name == tag.Get("wildcard") { // without that tag, this is the empty name
			*target = notifyq.Channel(name)
		} else if name != "" {
			*target = d.channel(field, name)
		}
		return
	}
	switch into.Kind() {
	case reflect.Pointer:
		into.Set(reflect.New(into.Type().Elem()))
		d.value(field, value, tag, into.Elem())
	case reflect.Struct:
		d.fields(field, field+".", value, into)
	case reflect.Slice:
		d.array(field, value, tag, into)
	case reflect.Map:
		d.byChannel(field, value, tag, into)
	case reflect.Bool:
		into.SetBool(d.boolean(field, value))
	case reflect.Int, reflect.Int64:
		into.SetInt(d.integer(field, value))
	default:
		into.SetString(d.choice(field, value, tag.Get("enum")))
	}
}

// channel also accepts the part of a channel's name before a dot. It rejects other names, because a misspelled channel would
// silently reach nobody.
func (d modelDecoder) channel(field, name string) notifyq.Channel {
	channel := normalize(name, d.channels)
	covered := func(known notifyq.Channel) bool { return strings.HasPrefix(string(known)+".", string(channel)+".") }
	if !d.api.serves(channel) && !slices.ContainsFunc(d.channels, covered) {
		d.fault(field, "must name only this server's channels: "+d.api.channelNames())
	}
	return channel
}

// choice decodes a string, which must be one of the comma-separated words if there are any.
func (d modelDecoder) choice(field string, value []byte, enum string) string {
	text := d.text(field, value)
	if enum == "" || value[0] != '"' {
		return text
	}
	words := strings.Split(enum, ",")
	if text = normalize(text, words); !slices.Contains(words, text) {
		d.fault(field, "must be one of "+strings.Join(words, ", "))
	}
	return text
}

// array stops at the first invalid element, so that a request cannot cause a larger response.
func (d modelDecoder) array(field string, array []byte, tag reflect.StructTag, into reflect.Value) {
	if !d.is(array[0] == '[', field, array, "must be an array") {
		return
	}
	if most, err := strconv.Atoi(tag.Get("maxItems")); err == nil && !d.fits(field, array, most) {
		return
	}
	into.Set(reflect.MakeSlice(into.Type(), 0, 0))
	faults := len(d.broken)
	for value := range elements(array) {
		i := into.Len()
		into.Set(reflect.Append(into, reflect.Zero(into.Type().Elem())))
		d.value(fmt.Sprintf("%s[%d]", field, i), value, tag, into.Index(i))
		if len(d.broken) > faults {
			return
		}
	}
}

// byChannel decodes an object whose names are channels. A null value is the same as none.
func (d modelDecoder) byChannel(field string, object []byte, tag reflect.StructTag, into reflect.Value) {
	if !d.is(object[0] == '{', field, object, "must be an object") {
		return
	}
	into.Set(reflect.MakeMap(into.Type()))
	faults := len(d.broken)
	for name, value := range members(object) {
		channel, member := d.channel(field, string(name)), field
		if identifier.MatchString(string(channel)) { // another name could be an address
			member += "." + string(channel)
		}
		switch key := reflect.ValueOf(channel); {
		case value[0] == 'n', len(d.broken) > faults:
		case into.MapIndex(key).IsValid():
			d.fault(member, "must not be repeated in another spelling")
		case d.hasRoom(field, into.Len(), tag.Get("maxProperties")):
			element := reflect.New(into.Type().Elem()).Elem()
			d.value(member, value, "", element)
			into.SetMapIndex(key, element)
		}
		if len(d.broken) > faults {
			return
		}
	}
}

// hasRoom reports whether a collection that has n entries may take another.
func (d modelDecoder) hasRoom(field string, n int, limit string) bool {
	if strconv.Itoa(n) == limit {
		d.fault(field, "must have at most "+limit+" entries")
		return false
	}
	return true
}
