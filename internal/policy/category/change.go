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
	if json.Unmarshal(object, &m) != nil || m == nil {
		return members{}
	}
	return m
}

func (r Rules) members() members {
	text, _ := json.Marshal(r) // it has only strings, numbers and booleans
	return membersOf(text)
}

// unknown returns the stored members that Rules has no field for.
func (p *Policy) unknown() members {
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
		var entries, knownEntries, storedEntries []json.RawMessage
		if json.Unmarshal(value, &entries) != nil || json.Unmarshal(known[name], &knownEntries) != nil ||
			json.Unmarshal(stored[name], &storedEntries) != nil || len(storedEntries) != len(knownEntries) {
			continue
		}

		for i, entry := range entries {
			if at := slices.IndexFunc(knownEntries, func(e json.RawMessage) bool { return bytes.Equal(e, entry) }); at >= 0 {
				entries[i] = storedEntries[at]
				knownEntries[at] = nil
			}
		}

		merged[name], _ = json.Marshal(entries)
	}

	maps.Copy(merged, p.unknown())
	text, _ := json.Marshal(merged)
	return string(text)
}

// Lost names the values that are lost if next replaces p. That includes all unknown members.
func (p *Policy) Lost(next Rules, kind settingdiff.Kind) []string {
	lost := settingdiff.Of(p.Rules, next, kind)
	unknown := p.unknown()
	for _, name := range slices.Sorted(maps.Keys(unknown)) {
		lost = append(lost, name+": "+string(unknown[name]))
	}
	return lost
}
