package payload

import (
	"bytes"
	"encoding/json"
)

// Merge merges vendor-specific members, from the payload's object called name, into the request. Objects are merged;
// other values replace existing ones. Numbers are kept verbatim.
func Merge(into map[string]any, name string, own json.RawMessage) error {
	if len(own) == 0 || string(own) == "null" {
		return nil
	}

	decoder := json.NewDecoder(bytes.NewReader(own))
	decoder.UseNumber()

	var members map[string]any
	if err := decoder.Decode(&members); err != nil {
		return Invalid(name, "must be an object")
	}

	merge(into, members)
	return nil
}

func merge(into, from map[string]any) {
	for name, value := range from {
		inner, isObject := value.(map[string]any)
		if existing, ok := into[name].(map[string]any); ok && isObject {
			merge(existing, inner)
		} else {
			into[name] = value
		}
	}
}

// MergeFrom is Merge for a whole payload: name is the vendor-specific member.
func MergeFrom(into map[string]any, name string, whole json.RawMessage) error {
	return EachMember(whole, func(member string, value json.RawMessage) error {
		if member != name {
			return nil
		}
		return Merge(into, name, value)
	})
}
