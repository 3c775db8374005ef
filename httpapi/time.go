package httpapi

import (
	"cmp"
	"regexp"
	"strings"
	"time"

	"github.com/danielgtaylor/huma/v2"
)

const timeRule = "must be an RFC 3339 timestamp with an offset, such as 2030-01-31T09:30:00Z"

// timeForm matches RFC 3339 and unambiguous ISO 8601 variants: a space for the T, lowercase, a decimal comma, no
// seconds, an offset without colon or minutes, and UTC. Unlike time.Parse, it rejects one-digit hours and offsets like
// 99:80.
var timeForm = regexp.MustCompile(`^(\d{4}-\d\d-\d\d)[Tt ](\d\d:\d\d)(:\d\d(?:[.,]\d{1,9})?)? ?` +
	`(?:Z|z|UTC|([+-](?:[01]\d|2[0-3])):?([0-5]\d)?)$`)

// parseTime rejects the zero time, which means "not set".
func parseTime(text string) (time.Time, bool) {
	parts := timeForm.FindStringSubmatch(strings.TrimSpace(text))
	if parts == nil {
		return time.Time{}, false
	}
	offset := "Z"
	if parts[4] != "" {
		offset = parts[4] + ":" + cmp.Or(parts[5], "00")
	}
	t, err := time.Parse(time.RFC3339Nano, parts[1]+"T"+parts[2]+cmp.Or(parts[3], ":00")+offset)
	return t, err == nil && !t.IsZero()
}

// timestamp is a time in a response: UTC, with the database's microsecond precision. The zero time is null.
type timestamp time.Time

const timestampLayout = `"2006-01-02T15:04:05.000000Z"`

// MarshalJSON implements json.Marshaler.
func (t timestamp) MarshalJSON() ([]byte, error) {
	if time.Time(t).IsZero() {
		return []byte("null"), nil
	}
	return time.Time(t).UTC().AppendFormat(nil, timestampLayout), nil
}

// Schema implements huma.SchemaProvider. Fields that can be null say so in their tags.
func (timestamp) Schema(huma.Registry) *huma.Schema {
	return &huma.Schema{Type: huma.TypeString, Format: "date-time", Examples: []any{"2030-01-31T09:30:00.000000Z"}}
}
