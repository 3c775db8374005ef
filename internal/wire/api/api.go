// Package api declares the JSON bodies that the HTTP API, the CLI and archive files share: the responses, and the
// requests that the CLI sends. Requests that only the server needs are declared in httpapi.
//
// A type's name is its schema name in the OpenAPI document, and its tags document its members. Generated clients use
// those names, so a type must not be renamed. The tags of a request also tell package decode what to check.
//
// The root package and the CLI import this package, so it imports neither the root package nor huma.
package api

import (
	"bytes"
	"encoding/json"
	"math"
	"time"

	"github.com/google/uuid"
)

// Text is a string in a response that is null if it is empty.
type Text string

// OptionalID returns id as Text that is null for uuid.Nil.
func OptionalID(id uuid.UUID) Text {
	if id == uuid.Nil {
		return ""
	}
	return Text(id.String())
}

// MarshalJSON implements json.Marshaler. The calling encoder decides whether to escape HTML.
func (t Text) MarshalJSON() ([]byte, error) {
	if t == "" {
		return []byte("null"), nil
	}

	var quoted bytes.Buffer
	encoder := json.NewEncoder(&quoted)
	encoder.SetEscapeHTML(false)
	if err := encoder.Encode(string(t)); err != nil {
		return nil, err
	}
	return bytes.TrimSpace(quoted.Bytes()), nil
}

// Time is a time in a response: UTC, with the database's microsecond precision. The zero time is null.
type Time struct{ time.Time }

// At returns t as a Time.
func At(t time.Time) Time { return Time{Time: t} }

// MarshalJSON implements json.Marshaler.
func (t Time) MarshalJSON() ([]byte, error) {
	if t.IsZero() {
		return []byte("null"), nil
	}
	return t.UTC().AppendFormat(nil, `"2006-01-02T15:04:05.000000Z"`), nil
}

// TimeText is a time in a request. It stays text, because the server accepts more spellings than time.Time does.
type TimeText string

// Payload is the message in a request.
type Payload struct{ json.RawMessage }

// Duration converts seconds, and clamps them to the range of a Duration. The library enforces a much lower limit.
func Duration[N int | int64](n N) time.Duration {
	const maxSeconds = int64(math.MaxInt64 / time.Second)
	clamped := max(-maxSeconds, min(int64(n), maxSeconds))
	return time.Duration(clamped) * time.Second
}
