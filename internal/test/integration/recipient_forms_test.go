package integration

import (
	"fmt"
	"slices"
	"testing"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/recipients"
)

// spellings returns, per channel, spellings of one recipient that have different normal forms.
func spellings() map[notifyq.Channel][]string {
	return map[notifyq.Channel][]string{
		notifyq.ChannelEmail: {"ann.lee@example.test", "Ann.Lee@Example.Test", "ANN.LEE@EXAMPLE.TEST", " ann.lee\u200b@Example.test"},
		notifyq.ChannelSMS: {
			"+491711234567", "0171 1234567", "0049 171 123 45 67", "+49 (0)171 1234567", "491711234567", "171-1234567",
		},
	}
}

func (b *bundle) readsRecipients() {
	b.client = b.newClient(b.Pool, notifyq.ClientConfig{RecipientKey: recipients.Keys(recipients.Config{Country: "DE"})})
}

// A service that enables this has jobs with the previous keys, and possibly jobs from the first release.
func TestLegacyRecipientSpellingsAreFound(t *testing.T) {
	t.Parallel()
	for channel, forms := range spellings() {
		t.Run(string(channel), func(t *testing.T) {
			t.Parallel()
			b := newBundle(t)
			var ids []uuid.UUID
			for i, form := range forms {
				ids = slices.Insert(ids, 0, b.storedByTheRelease(to(channel, form, fmt.Sprint("release", i))))
				ids = slices.Insert(ids, 0, b.scheduled(to(channel, form, fmt.Sprint("before", i))).ID)
			}
			b.scheduled(to(channel, forms[0]+"8", "another"))
			elsewhere := b.scheduled(to(notifyq.ChannelPush, "1711234567", "push")).ID

			b.readsRecipients()
			for i, form := range forms {
				scheduled := b.scheduled(to(channel, form, fmt.Sprint("now", i)))
				ids = slices.Insert(ids, 0, scheduled.ID)
				again := b.scheduled(to(channel, form, fmt.Sprint("before", i)))
				require.True(t, again.Replayed, "%q", form)
				require.Equal(t, again.Job.Recipient, scheduled.Job.Recipient, "the provider gets what it got before")
			}
			require.Equal(t, 1, b.count("(select distinct recipient_key from @notifications where idempotency_key like 'now%') t"), "which limits go by")
			for _, form := range forms {
				require.Equal(t, ids, b.idsOf(notifyq.ListParams{Recipient: form}), "%q", form)
				require.Equal(t, ids, b.idsOf(notifyq.ListParams{Recipient: form, Channel: channel, Limit: 5}), "%q", form)
			}
			b.end(notifyq.StatusDeadLettered, notifyq.ReasonExhausted, ids...)
			redriven, err := b.client.RedriveMany(t.Context(), notifyq.RedriveParams{Recipient: forms[1]})
			require.NoError(t, err)
			require.Equal(t, notifyq.Redriven{Retried: len(ids)}, redriven)
			erased, err := b.client.EraseRecipient(t.Context(), forms[0])
			require.NoError(t, err)
			require.Equal(t, notifyq.Erased{Cancelled: len(ids), Erased: len(ids)}, erased)
			require.Equal(t, 2, b.count("@notifications where recipient <> ''"))
			require.True(t, b.job(elsewhere).ErasedAt.IsZero())
		})
	}
}

// Push tokens and IDs are case-sensitive, even where one looks like the other.
func TestIdsThatDifferByCaseStayApart(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	for i, channel := range []notifyq.Channel{notifyq.ChannelPush, notifyq.ChannelEmail, notifyq.ChannelSMS, "letter"} {
		kept := b.scheduled(to(channel, "AbC-1", fmt.Sprint("before", i))).ID
		b.readsRecipients()
		other := b.scheduled(to(channel, "abc-1", fmt.Sprint("now", i))).ID
		require.Equal(t, []uuid.UUID{other}, b.idsOf(notifyq.ListParams{Recipient: "abc-1"}))
		erased, err := b.client.EraseRecipient(t.Context(), "abc-1")
		require.NoError(t, err)
		require.Equal(t, notifyq.Erased{Cancelled: 1, Erased: 1}, erased)
		require.Equal(t, []uuid.UUID{kept}, b.idsOf(notifyq.ListParams{Recipient: "AbC-1", Channel: channel}))
	}
}
