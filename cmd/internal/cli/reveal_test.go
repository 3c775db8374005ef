package cli

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	testlevel "github.com/notifyq/notifyq/internal/test/level"
)

func TestRevealPrintsTheMessageOnlyOnRequest(t *testing.T) {
	testlevel.Slow(t)
	t.Parallel()
	l := newLive(t)
	reveal := func(payload string, flags ...string) output {
		job, err := l.client.Schedule(t.Context(), notifyq.Notification{IdempotencyKey: payload, Recipient: "ann@example.com", Channel: "EMAIL", Payload: []byte(payload)})
		require.NoError(t, err)
		return l.run(t, append([]string{"reveal", job.ID.String(), "-reason", "ticket"}, flags...)...)
	}
	const templated = `{"$notifyqTemplate":{"name":"news"}}`
	got := reveal(templated)
	require.JSONEq(t, templated, got.out)
	require.Empty(t, got.err)
	require.NotContains(t, reveal(templated, "-o", "json").out, `"message"`)

	got = reveal(templated, "-message")
	require.NotEqual(t, exitDone, got.code)
	require.Empty(t, got.out)
	require.Contains(t, got.err, "does not have the templates")

	got = reveal(`{"text":"hi"}`, "-message")
	require.JSONEq(t, `{"text":"hi"}`, got.out)
	require.Equal(t, "This message has not been sent.\n", got.err)
}

func TestRevealKeepsTheMessageValidJSON(t *testing.T) {
	t.Parallel()
	const message = "{\"text\":\"a\x7fb\"}"
	api := newFake(t, map[string]string{
		"POST /notifications/" + jobID + "/reveal": `{"payload":{},"message":{"payload":` + message + `,"templateState":"unchanged","notes":[]}}`,
	})
	got := api.run(t, "reveal", jobID, "-message", "-reason", "ticket")
	require.JSONEq(t, message, got.out)
	require.Contains(t, got.err, "has not changed")
}
