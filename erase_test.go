package notifyq_test

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
)

func TestEraseFindsCopiesThatAnEncoderEscaped(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	for address, written := range map[string]string{
		"ann+shop@example.com": `ann\u002Bshop@example.com`,
		"bo+shop@example.com":  `bo+shop@example.com`,
		"o'neil@example.com":   `o\u0027neil@example.com`,
		"r&d@example.com":      `r\u0026d@example.com`,
		"josé@example.com":     `jos\u00e9@example.com`,
		"+14155550123":         `Call \u002B14155550123.`,
	} {
		id := b.schedule(1, func(n *notifyq.Notification) { n.Payload = []byte(`{"text":"` + written + `"}`) })[0]
		erased, err := b.client.EraseRecipient(t.Context(), address)
		require.NoError(t, err)
		require.Contains(t, erased.Warning, ": "+id.String()+".", address)
	}
}

func TestErasuresInALargeQueueAreLoggedOnce(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	batch := make([]notifyq.Notification, 10_000)
	for i := range batch {
		batch[i] = notifyq.Notification{IdempotencyKey: fmt.Sprint(i), Channel: notifyq.ChannelEmail, Recipient: "u@example.test", Payload: []byte(`{}`)}
	}
	_, err := b.client.ScheduleMany(t.Context(), batch)
	require.NoError(t, err)
	for _, address := range []string{"ann@example.com", "ben@example.com"} {
		erased, err := b.client.EraseRecipient(t.Context(), address)
		require.NoError(t, err)
		require.NotEmpty(t, erased.Warning)
	}
	require.Len(t, b.logged("operation.warning"), 1)
}
