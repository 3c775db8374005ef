package requesthead

import (
	"encoding/json"
	"testing"
	"unicode/utf8"

	"github.com/stretchr/testify/require"
)

func TestReadTakesOnlyTheNotificationsOwnMembers(t *testing.T) {
	t.Parallel()
	for body, want := range map[string]Head{
		`{"tenant":"t","notification":{"idempotencyKey":"k","recipient":"r","payload":{"te`:         {"k", "r"},
		` { "notification" : { "payload" : { "idempotencyKey" : "p" } , "idempotencyKey" : "k" } }`: {"k", ""},
		`{"notification":{"idempotencyKey":"k","fallback":{"recipient":"f"}},"recipient":"o"}`:      {"k", ""},
		`{"idempotencyKey":"o","other":{"notification":{"idempotencyKey":"o"}}}`:                    {},
		`{"notification":{"idempotencyKey":{"text":"secret"}}}`:                                     {},
		`{"notification":{"idempotencyKey":"cut`:                                                    {},
		`{"notification":["idempotencyKey","k"]}`:                                                   {},
		`["notification",{"idempotencyKey":"k"}]`:                                                   {},
		"\xff\x00": {},
		"":         {},
	} {
		require.Equal(t, want, Read([]byte(body)), body)
	}
}

// FuzzRead checks that a body can be cut anywhere without giving a wrong value.
func FuzzRead(f *testing.F) {
	f.Add(`a"<\`, "ann@example.com", uint(50))
	f.Add(`{"notification":{"recipient":1e999,`, "", uint(0))
	f.Fuzz(func(t *testing.T, key, recipient string, cut uint) {
		Read([]byte(key))
		if !utf8.ValidString(key) || !utf8.ValidString(recipient) {
			return
		}

		body, err := json.Marshal(map[string]map[string]string{"notification": {"idempotencyKey": key, "recipient": recipient}})
		require.NoError(t, err)
		require.Equal(t, Head{key, recipient}, Read(body))
		require.Contains(t, []Head{{}, {key, ""}, {key, recipient}}, Read(body[:cut%uint(len(body))]))
	})
}
