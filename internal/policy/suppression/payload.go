package suppression

import (
	"bytes"
	"encoding/json"
	"iter"
	"strings"

	"github.com/notifyq/notifyq/internal/wire/addresslist"
	"github.com/notifyq/notifyq/internal/wire/strictjson"
)

// maxCopies bounds the lookups for one job. The email providers accept far fewer.
const maxCopies = 1000

// MayHaveAddresses is a fast test that is true for every payload with a cc, bcc or subscription member, even if its name
// is escaped.
func MayHaveAddresses(payload []byte) bool {
	// Search for quotes, because they are rare in an attachment, and letters are not.
	rest := payload
	for {
		before, after, found := bytes.Cut(rest, []byte(`"`))
		if !found {
			return bytes.Contains(payload, []byte(`\u006`)) || bytes.Contains(payload, []byte(`\u007`))
		}
		if bytes.HasSuffix(before, []byte("cc")) || bytes.HasSuffix(before, []byte("subscription")) {
			return true
		}
		rest = after
	}
}

// payloadAddresses returns the addresses in a payload. Prepare may have produced anything, so it need not be valid.
func payloadAddresses(payload []byte) (endpoint string, copies []string) {
	if !MayHaveAddresses(payload) || !strictjson.Valid(payload) {
		return "", nil
	}
	return addressesIn(payload)
}

func addressesIn(payload []byte) (endpoint string, copies []string) {
	for name, value := range strictjson.Members(payload) {
		switch name {
		case "subscription":
			var s struct {
				Endpoint string
				Keys     json.RawMessage
			}

			if err := json.Unmarshal(value, &s); err != nil {
				continue
			}
			if s.Keys != nil {
				endpoint = s.Endpoint
			}
		case "cc", "bcc":
			for address := range listedAddresses(value) {
				if address != "" && len(copies) < maxCopies {
					copies = append(copies, address)
				}
			}
		}
	}

	return endpoint, copies
}

// Copies returns a payload's cc and bcc addresses as they are written.
func Copies(payload []byte) []string {
	_, copies := payloadAddresses(payload)
	return copies
}

// Endpoint returns the endpoint of a payload's Web Push subscription, or "". The job's recipient is then a person who may
// have other browsers.
func Endpoint(payload []byte) string {
	endpoint, _ := payloadAddresses(payload)
	return endpoint
}

// listedAddresses yields the address and the source of each item of a cc or bcc value: JSON, or plain text if value is a
// string.
func listedAddresses(value []byte) iter.Seq2[string, string] {
	return func(yield func(address, source string) bool) {
		switch value[0] {
		case '[':
			for _, element := range strictjson.Elements(value) {
				if !yield(addressOf(element), string(element)) {
					return
				}
			}
		case '"':
			for item := range addresslist.Split(string(strictjson.Unquote(value))) {
				item = strings.TrimSpace(item)
				if !yield(item, item) {
					return
				}
			}
		default:
			yield(addressOf(value), string(value))
		}
	}
}

// addressOf returns the address in a JSON string or object, or "".
func addressOf(value []byte) string {
	if value[0] == '"' {
		return string(strictjson.Unquote(value))
	}

	for name, member := range strictjson.Members(value) {
		if (name == "email" || name == "address") && member[0] == '"' && len(member) > len(`""`) {
			return string(strictjson.Unquote(member))
		}
	}
	return ""
}

// WithoutCopies returns a copy of a valid payload without the cc and bcc addresses that drop selects. A list keeps its JSON
// type, and is left out if it becomes empty.
func WithoutCopies(payload []byte, drop func(member string, index int, address string) bool) []byte {
	out := make([]byte, 0, len(payload))
	out = append(out, '{')

	for name, value := range strictjson.Members(payload) {
		if name == "cc" || name == "bcc" {
			value = filterCopies(name, value, drop)
			if value == nil {
				continue
			}
		}

		quoted, _ := json.Marshal(name)
		out = append(out, quoted...)
		out = append(out, ':')
		out = append(out, value...)
		out = append(out, ',')
	}

	out = bytes.TrimSuffix(out, []byte(","))
	return append(out, '}')
}

// filterCopies returns the value of a cc or bcc member without the addresses that drop selects, or nil if that empties it.
func filterCopies(member string, value []byte, drop func(member string, index int, address string) bool) []byte {
	var kept []string
	count := 0
	for address, source := range listedAddresses(value) {
		if !drop(member, count, address) {
			kept = append(kept, source)
		}
		count++
	}

	switch {
	case len(kept) == count:
		return value
	case len(kept) == 0:
		return nil
	case value[0] == '"':
		quoted, _ := json.Marshal(strings.Join(kept, ", "))
		return quoted
	default:
		return []byte("[" + strings.Join(kept, ",") + "]")
	}
}
