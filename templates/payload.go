package templates

import (
	"bytes"
	"encoding/json"
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/base/lazyregexp"
	"github.com/notifyq/notifyq/internal/policy/erasure"
	"github.com/notifyq/notifyq/internal/wire/content"
	"github.com/notifyq/notifyq/internal/wire/strictjson"
)

var (
	validName   = regexp.MustCompile(`^[\w-][\w.-]*(/[\w-][\w.-]*)*$`)
	validLocale = lazyregexp.New(`^[\w-]{0,64}$`)

	zeroNumber = regexp.MustCompile(`^-?0(\.0+)?([eE]|$)`)
)

const (
	maxNameBytes = 255
	nameRule     = "must be 1 to 255 letters, digits, '_', '-' and '.', with '/' between directories"
	localeRule   = `must be a language tag of at most 64 bytes, such as "de-CH"`
)

// Payload returns the payload of a job that is rendered from the named template. The locale may be empty. data must encode
// as a JSON object, or be nil; templates see its JSON names.
//
// The result is {"$notifyqTemplate":{"name":…,"locale":…,"data":…}}. Other top-level members that you add to it, such as
// attachments, are kept when it is rendered.
func Payload(name, locale string, data any) (json.RawMessage, error) {
	variables, err := marshal(data)
	if err != nil {
		return nil, invalidMember("data", "cannot be encoded as JSON: "+err.Error())
	}

	reference := members{"name": quote(name), "data": variables}
	if locale != "" {
		reference["locale"] = quote(locale)
	}

	payload := members{content.TemplateMember: reference.encode()}.encode()
	if _, err := parsePayload(payload); err != nil {
		return nil, err
	}
	return payload, nil
}

type user struct {
	ID   string
	Name string
}

// parsedPayload is a parsed payload.
type parsedPayload struct {
	name     string
	locale   string
	data     []byte // a JSON object, or nil
	user     user
	lenient  bool     // see content.User
	kept     members  // the payload's other members
	erased   []string // see erasure.Member
	userJSON []byte
	shared   *sharedPayload // may be nil
}

func invalidMember(member, rule string) error {
	return &notifyq.InvalidError{Field: "Payload." + content.TemplateMember + "." + member, Rule: rule}
}

// parsePayload accepts any bytes, because SQL can schedule a job without validation.
func parsePayload(payload []byte) (parsedPayload, error) {
	var parsed parsedPayload
	if strictjson.Valid(payload) {
		parsed.kept = membersOf(payload)
	}

	reference := parsed.kept[content.TemplateMember]
	if !isObject(reference) {
		return parsed, &notifyq.InvalidError{Field: "Payload." + content.TemplateMember, Rule: "must be a JSON object with a name"}
	}

	delete(parsed.kept, content.TemplateMember)
	for name, value := range strictjson.Members(reference) {
		if err := parsed.parseMember(name, value); err != nil {
			return parsed, err
		}
	}

	switch {
	case len(parsed.name) > maxNameBytes || !validName.MatchString(parsed.name):
		return parsed, invalidMember("name", nameRule)
	case !validLocale.MatchString(parsed.locale):
		return parsed, invalidMember("locale", localeRule)
	}
	return parsed, nil
}

func (m *parsedPayload) parseMember(name string, value []byte) error {
	if string(value) == "null" {
		return nil
	}
	isString := value[0] == '"'

	switch name {
	case "name":
		if !isString {
			return invalidMember(name, "must be a string")
		}
		m.name = stringOf(value)

	case "locale":
		if !isString {
			return invalidMember(name, "must be a string")
		}
		m.locale = stringOf(value)

	case "data":
		if string(value) == "[]" { // PHP encodes an empty map as []
			return nil
		}
		if !isObject(value) {
			return invalidMember(name, "must be a JSON object")
		}
		m.data = value

	case "dataJSON":
		if isString {
			m.data = []byte(strings.TrimSpace(stringOf(value)))
		}
		limits := strictjson.Limits{MaxBytes: len(m.data), MaxDepth: notifyq.MaxPayloadDepth}
		if !isObject(m.data) || strictjson.Check(m.data, limits) != nil {
			return invalidMember(name, "must be a string that contains a JSON object")
		}

	case "user":
		var u content.User
		if err := json.Unmarshal(value, &u); err != nil {
			return invalidMember(name, "must be a JSON object with the strings id and name")
		}
		m.user = user{ID: u.ID, Name: u.Name}
		m.lenient = u.Lenient
		m.userJSON = value

	case erasure.Member:
		if err := json.Unmarshal(value, &m.erased); err != nil {
			return invalidMember(name, "must be an array of strings")
		}

	default:
		return &notifyq.InvalidError{
			Field: "Payload." + content.TemplateMember,
			Rule:  "must contain only name, locale, data, dataJSON and user",
		}
	}

	return nil
}

// decodeVariables decodes a valid JSON value. Unlike encoding/json, it never rounds a number.
func decodeVariables(value []byte) any {
	switch value[0] {
	case '{':
		object := map[string]any{}
		for name, member := range strictjson.Members(value) {
			object[name] = decodeVariables(member)
		}
		return object
	case '[':
		list := []any{}
		for _, element := range strictjson.Elements(value) {
			list = append(list, decodeVariables(element))
		}
		return list
	case '"':
		return stringOf(value)
	case 't', 'f':
		return value[0] == 't'
	case 'n':
		return nil
	default:
		return decodeNumber(value)
	}
}

// decodeNumber returns an int or a json.Number. It is the same whether or not the number has passed through jsonb.
func decodeNumber(value []byte) any {
	if zeroNumber.Match(value) { // a condition would take 0.0 for true
		return 0
	}

	plain := strictjson.PlainNumber(string(value)) // Java writes ten million as 1.0E7
	if n, err := strconv.Atoi(plain); err == nil {
		return n
	}
	return json.Number(plain)
}

// members is a JSON object whose values are valid JSON.
type members map[string][]byte

// membersOf returns no members for valid JSON that is not an object.
func membersOf(object []byte) members { return maps.Collect(strictjson.Members(object)) }

func isObject(value []byte) bool { return len(value) > 0 && value[0] == '{' }

// stringOf returns the content of a JSON string, or "" for any other value.
func stringOf(value []byte) string {
	if len(value) == 0 || value[0] != '"' {
		return ""
	}
	return strictjson.UnquoteString(value)
}

// with returns m and the members of other, which take precedence. Objects that both have, such as headers, are merged.
func (m members) with(other members) members {
	all := make(members, len(m)+len(other))
	maps.Copy(all, m)

	for name, value := range other {
		switch {
		case isObject(value) && isObject(m[name]):
			all[name] = membersOf(m[name]).with(membersOf(value)).encode()
		case string(value) != "null" || m[name] == nil:
			all[name] = value
		}
	}
	return all
}

// encode sorts the members, so that every attempt has the same payload.
func (m members) encode() []byte {
	size := len(`{}`)
	for name, value := range m {
		size += len(name) + len(`"":,`) + len(value)
	}

	object := append(make([]byte, 0, size), '{')
	for i, name := range slices.Sorted(maps.Keys(m)) {
		if i > 0 {
			object = append(object, ',')
		}
		object = append(object, quote(name)...)
		object = append(object, ':')
		object = append(object, m[name]...)
	}

	return append(object, '}')
}

// payload is the last step of rendering. It is the only one that writes the unsubscribe placeholder.
func (m members) payload() json.RawMessage {
	const placeholder = "{{unsubscribe_url}}"

	payload := replace(m.encode(), noLink, placeholder)
	return replace(payload, unfilledLink, placeholder)
}

// replace is bytes.ReplaceAll without a copy if nothing changes.
func replace(b []byte, old, with string) []byte {
	if !bytes.Contains(b, []byte(old)) {
		return b
	}
	return bytes.ReplaceAll(b, []byte(old), []byte(with))
}

// hidePlaceholder respells JSON without changing its meaning, so that the worker finds no unsubscribe placeholder in it.
func hidePlaceholder(value []byte) []byte {
	if !bytes.Contains(value, []byte("_url")) { // a rare first byte is found much faster
		return value
	}
	return replace(value, "unsubscribe_url", `unsubscribe\u005furl`)
}

func quote(s string) []byte { return hidePlaceholder(strictjson.Quote(s)) }

func marshal(value any) ([]byte, error) {
	var out bytes.Buffer
	encoder := json.NewEncoder(&out)
	encoder.SetEscapeHTML(false)
	if err := encoder.Encode(value); err != nil {
		return nil, err
	}
	return bytes.TrimSpace(out.Bytes()), nil
}
