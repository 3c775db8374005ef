package store

import (
	"strings"
	"testing"
	"time"
	"unicode/utf8"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/notifyqtype"
)

// No text of a receiver or a sender can change another field, or exceed the limit.
func FuzzAttemptEncoding(f *testing.F) {
	f.Add(204, "", "")
	f.Add(422, "rejected: 422", "{\n\"title\": \"is required\"\n}")
	f.Add(0, "two\nlines", "")
	f.Add(500, "x"+strings.Repeat("é", 600), "x"+strings.Repeat("é", 600))

	f.Fuzz(func(t *testing.T, status int, failure, response string) {
		_, _ = decodeAttempt(response)
		if !utf8.ValidString(failure) || !utf8.ValidString(response) {
			return
		}

		at := time.UnixMilli(1767323045678).UTC()
		sent := notifyqtype.WebhookAttempt{At: at, Status: status, Duration: time.Second, Error: failure, Response: response}
		got, err := decodeAttempt(encodeAttempt(&sent).String)
		require.NoError(t, err)
		require.Equal(t, []any{at, status, time.Second}, []any{got.At, got.Status, got.Duration})

		if failure == "" {
			response = ""
		}
		for text, want := range map[*string]string{&got.Error: strings.ReplaceAll(failure, "\n", " "), &got.Response: response} {
			require.True(t, utf8.ValidString(*text) && strings.HasPrefix(want, *text))
			require.LessOrEqual(t, len(*text), 1024)
			require.GreaterOrEqual(t, len(*text), min(len(want), 1021))
		}
	})
}
