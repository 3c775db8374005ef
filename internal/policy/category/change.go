package category

import (
	"bytes"
	"encoding/json"
	"maps"
	"reflect"
	"slices"
	"strings"

	"github.com/notifyq/notifyq/internal/base/settingdiff"
)

// members is a JSON object. A later release may have stored members that Rules lacks.
type members map[string]json.RawMessage

func membersOf(object []byte) members {
	var m members
	if err := json.Unmarshal(object, &m); err != nil {
		return members{}
	}
	if m == nil { // JSON null
		return members{}
	}
	return m
}

func (r Rules) members() members {
	text, _ := json.Marshal(r) // it has only strings, numbers and booleans
	return membersOf(text)
}

// unknownMembers returns the stored members that Rules has no field for.
func (p *Policy) unknownMembers() members {
	stored := membersOf([]byte(p.Row.Rules))
	for field := range reflect.TypeFor[Rules]().Fields() {
		name, _, _ := strings.Cut(field.Tag.Get("json"), ",")
		delete(stored, name)
	}
	return stored
}

// Merge returns the JSON to store for next. It keeps p's unknown members, also in the list entries that next has not changed.
func (p *Policy) Merge(next Rules) string {
	stored := membersOf([]byte(p.Row.Rules))
	known := p.members()

	merged := next.members()
	for name, value := range merged {
		merged[name] = mergeList(value, known[name], stored[name])
	}
	maps.Copy(merged, p.unknownMembers())

	text, _ := json.Marshal(merged)
	return string(text)
}

// mergeList replaces each unchanged entry of next with its stored form. known is the stored list without its unknown
// members. If the values are not such lists, it returns next.
func mergeList(next, known, stored json.RawMessage) json.RawMessage {
	var entries, knownEntries, storedEntries []json.RawMessage
	if err := json.Unmarshal(next, &entries); err != nil {
		return next
	}
	if err := json.Unmarshal(known, &knownEntries); err != nil {
		return next
	}
	if err := json.Unmarshal(stored, &storedEntries); err != nil {
		return next
	}
	if len(storedEntries) != len(knownEntries) {
		return next
	}

	for i, entry := range entries {
		at := slices.IndexFunc(knownEntries, func(e json.RawMessage) bool { return bytes.Equal(e, entry) })
		if at >= 0 {
			entries[i] = storedEntries[at]
			knownEntries[at] = nil // each stored entry is used once
		}
	}

	merged, _ := json.Marshal(entries)
	return merged
}

// Lost names the values that are lost if next replaces p. That includes all unknown members.
func (p *Policy) Lost(next Rules, kind settingdiff.Kind) []string {
	lost := settingdiff.Of(p.Rules, next, kind)
	unknown := p.unknownMembers()
	for _, name := range slices.Sorted(maps.Keys(unknown)) {
		lost = append(lost, name+": "+string(unknown[name]))
	}
	return lost
}
