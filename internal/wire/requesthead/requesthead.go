// Package requesthead identifies a request of package forward from the start of its body.
package requesthead

import (
	"bytes"
	"encoding/json"
)

// MaxBytes is enough for every body that package forward writes. The key and the recipient follow only the time and the tenant,
// and escaping makes each byte at most six.
const MaxBytes = 4096

// Head holds the first members of a request's notification.
type Head struct {
	IdempotencyKey string
	Recipient      string
}

// Read returns the members that precede the end of start, or its first error. The others are empty.
func Read(start []byte) Head {
	var head Head
	d := json.NewDecoder(bytes.NewReader(start))
	skip := func() bool { return d.Decode(new(json.RawMessage)) == nil }

	readMember := func(name string) bool {
		switch name {
		case "idempotencyKey":
			return d.Decode(&head.IdempotencyKey) == nil
		case "recipient":
			return d.Decode(&head.Recipient) == nil
		default:
			return skip()
		}
	}

	readObject(d, func(name string) bool {
		if name != "notification" {
			return skip()
		}

		readObject(d, readMember)
		return false
	})
	return head
}

// readObject calls readValue for each member of the object at d, until it returns false.
func readObject(d *json.Decoder, readValue func(name string) bool) {
	opening, err := d.Token()
	if err != nil {
		return
	}
	if opening != json.Delim('{') {
		return
	}

	for {
		token, err := d.Token()
		if err != nil {
			return
		}

		name, isName := token.(string)
		if !isName || !readValue(name) {
			return
		}
	}
}
