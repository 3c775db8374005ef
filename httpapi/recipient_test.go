package httpapi_test

import (
	"net/http"
	"strconv"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestPastedRecipientsAreCleaned(t *testing.T) {
	t.Parallel()
	s := serve(t, nil)
	for pasted, want := range map[string]struct{ channel, recipient string }{
		`"\ufeff ann@example.test\u00a0"`:       {"EMAIL", "ann@example.test"},
		`"bob\u00ad@\u200bexample.test"`:        {"EMAIL", "bob@example.test"},
		`"Cleo Lee <cleo@example.test>\u200b"`:  {"EMAIL", "Cleo Lee <cleo@example.test>"},
		`"\u202d+1 (555) 010\u2011\u202f0199 "`: {"SMS", "+15550100199"},
	} {
		request := body("idempotencyKey", strconv.Quote(want.recipient), "recipient", pasted, "channel", strconv.Quote(want.channel))
		require.Equal(t, want.recipient, s.schedule(t, request)["recipient"])
		require.Equal(t, http.StatusOK, s.post(t, "/notifications", request).status, "it is a replay")
		require.Len(t, s.list(t, "recipient", " "+want.recipient).Items, 1)
	}
}

func TestRecipientsInvalidForTheirChannelAreRejected(t *testing.T) {
	t.Parallel()
	s := serve(t, nil)
	for recipient, channel := range map[string]string{
		`"ann lee@example.test"`: "EMAIL", `"a@example.test\u00a0b@example.test"`: "EMAIL", `"ann@ "`: "EMAIL",
		`"+15550100 +15550199"`: "SMS", `"\u200b "`: "PUSH", `"a\nb"`: "PUSH",
	} {
		broken := body("recipient", recipient, "channel", strconv.Quote(channel))
		s.post(t, "/notifications", broken).requireFault(t, "recipient")
		batch := s.post(t, "/notifications/batch", `{"notifications":[`+broken+`]}`)
		require.Equal(t, http.StatusOK, batch.status)
		require.Contains(t, batch.body, `"field":"recipient"`)
	}
	require.Zero(t, s.stored(t))
}
