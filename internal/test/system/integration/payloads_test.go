package integration

import (
	"encoding/json"
	"errors"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/providers/resend"
)

// A payload that the provider would reject fails at scheduling, unless it was stored before the provider was known.
func TestPayloadsAreCheckedByTheProviderOfTheirChannel(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	knows := b.newClient(b.Pool, notifyq.ClientConfig{Payloads: map[notifyq.Channel]func(json.RawMessage) error{
		notifyq.ChannelEmail: resend.Check,
		notifyq.ChannelSMS:   func(json.RawMessage) error { return errors.New("must be shorter") },
	}})
	old := b.scheduled(email("old"))

	again, err := knows.Schedule(t.Context(), email("old"))
	require.NoError(t, err)
	require.True(t, again.Replayed)
	require.Equal(t, old.ID, again.ID)

	_, err = knows.Schedule(t.Context(), email("new"))
	requireInvalid(t, err, "Payload.subject")
	b.inTx(pgx.ReadCommitted, func(tx pgx.Tx) {
		good := email("good")
		sms := email("sms")
		push := email("push")
		good.Payload = []byte(`{"subject":"Hello","text":"there"}`)
		sms.Channel, push.Channel = notifyq.ChannelSMS, notifyq.ChannelPush
		many, err := knows.ScheduleManyTx(t.Context(), tx, []notifyq.Notification{email("new"), good, sms, push, email("old")})
		require.NoError(t, err)
		requireInvalid(t, many[0].Err, "Payload.subject")
		require.NoError(t, many[1].Err)
		require.EqualError(t, many[2].Err, "notifyq: invalid Payload: must be shorter")
		require.NoError(t, many[3].Err, "no provider is registered for PUSH")
		require.True(t, many[4].Replayed)
	})
	require.Equal(t, 3, b.count("@notifications"))
}

// A custom EMAIL provider may accept recipients that are not one address.
func TestPayloadValidatorDoesNotRestrictRecipients(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	client := b.newClient(b.Pool, notifyq.ClientConfig{Payloads: map[notifyq.Channel]func(json.RawMessage) error{
		notifyq.ChannelEmail: func(json.RawMessage) error { return nil },
	}})
	for _, recipient := range []string{"user-42", "user:42@eu_west", "a@example.test, b@example.test", "mailto:a@example.test;"} {
		n := email(recipient)
		n.Recipient = recipient
		s, err := client.Schedule(t.Context(), n)
		require.NoError(t, err, recipient)
		require.Equal(t, recipient, b.job(s.ID).Recipient)
	}
}
