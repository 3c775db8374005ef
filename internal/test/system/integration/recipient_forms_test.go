package integration

import (
	"fmt"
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
