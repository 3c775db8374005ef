package content

import (
	"bytes"
	"encoding/json"
	"errors"
	"strings"
)

const (
	referenceMember = "$contentRef"
	maxReferences   = 50
	whitespace      = " \t\r\n"
)

// The errors of Parse are phrased as validation rules.
var (
	errMalformed = errors.New(`must use $contentRef as an object's only member, with a content ID or an array of IDs and {"text": ...} objects`)
	errTooMany   = errors.New("must reference at most 50 contents")
)

// HasReference reports whether valid JSON contains a $contentRef member. It does not allocate.
func HasReference(payload []byte) bool { return findReference(payload) >= 0 }

// findReference returns the offset of the brace or comma before the first $contentRef member, or -1. In valid JSON, an
// unescaped quote before a dollar sign can only open a string, so text within a string never matches.
func findReference(payload []byte) int {
	const name = referenceMember + `"`

	from := 0
	for {
		i := bytes.Index(payload[from:], []byte(name))
		if i < 0 {
			return -1
		}

		before, quoted := bytes.CutSuffix(payload[:from+i], []byte(`"`))
		from += i + len(name)
		before = bytes.TrimRight(before, whitespace)
		after := bytes.TrimLeft(payload[from:], whitespace)

		last := len(before) - 1
		startsMember := last >= 0 && (before[last] == '{' || before[last] == ',')
		if quoted && startsMember && bytes.HasPrefix(after, []byte(":")) {
			return last
		}
	}
}

// Parsed is a payload as n+1 texts around n referenced contents.
type Parsed struct {
	texts      [][]byte
	References []string
}

// Parse finds the references in valid JSON. The result may alias payload.
func Parse(payload []byte) (Parsed, error) {
	if !HasReference(payload) {
		return Parsed{texts: [][]byte{payload}}, nil
	}

	var p Parsed
	var text []byte
	for at := findReference(payload); at >= 0; at = findReference(payload) {
		value, size := onlyMember(payload[at:], referenceMember)
		items := referenceItems(value)
		if len(items) == 0 {
			return Parsed{}, errMalformed
		}

		// The reference's object becomes one string.
		text = append(text, payload[:at]...)
		text = append(text, '"')
		for _, item := range items {
			if id, ok := unquote(item); ok && isHash(string(id)) {
				p.texts = append(p.texts, text)
				p.References = append(p.References, string(id))
				text = nil
				continue
			}

			quoted, _ := onlyMember(item, "text")
			literal, ok := unquote(quoted)
			if !ok {
				return Parsed{}, errMalformed
			}

			text = append(text, literal...)
		}

		if len(p.References) > maxReferences {
			return Parsed{}, errTooMany
		}

		text = append(text, '"')
		payload = payload[at+size:]
	}

	text = append(text, payload...)
	p.texts = append(p.texts, text)
	return p, nil
}

// referenceItems returns the elements of an array, or a string as the only item. Any other value has none.
func referenceItems(value json.RawMessage) []json.RawMessage {
	if _, isString := unquote(value); isString {
		return []json.RawMessage{value}
	}

	var items []json.RawMessage
	if err := json.Unmarshal(value, &items); err != nil {
		return nil
	}
	return items
}

// onlyMember reads the object at the start of data, and returns its only member and the object's size. The value is nil
// for any other input.
func onlyMember(data []byte, name string) (value json.RawMessage, size int) {
	var object map[string]json.RawMessage
	decoder := json.NewDecoder(bytes.NewReader(data))
	if err := decoder.Decode(&object); err != nil {
		return nil, 0
	}
	if len(object) != 1 {
		return nil, 0
	}
	return object[name], int(decoder.InputOffset())
}

// unquote strips the quotes of a JSON string and keeps its escapes.
func unquote(value []byte) ([]byte, bool) {
	if len(value) < 2 || value[0] != '"' {
		return nil, false
	}
	return value[1 : len(value)-1], true
}

func isHash(s string) bool { return len(s) == 64 && strings.Trim(s, "0123456789abcdef") == "" }
