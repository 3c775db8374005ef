package integration

import (
	"fmt"
	"slices"
	"testing"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
)

// Both lock the job and recheck it, so it is either redriven or erased, never both. The invariant check at the end of
// the test verifies this.
func TestSystemErasureAgainstRedriveHasOneWinner(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	const rounds = 40
	for round := range rounds {
		id := b.scheduleSecret(fmt.Sprint(round), nil)
		b.end(notifyq.StatusDeadLettered, notifyq.ReasonExhausted, id)
		together(3, func(i int) {
			var err error
			switch i {
			case 0:
				_, err = b.client.EraseRecipient(t.Context(), secret)
			case 1:
				_, err = b.client.Redrive(t.Context(), id, notifyq.Operation{})
			case 2:
				_, err = b.client.RedriveMany(t.Context(), notifyq.RedriveParams{})
			}
			if err != nil && i != 1 {
				t.Errorf("call %d: %v", i, err)
			}
		})
		b.DB.CheckInvariants(t)
		_, err := b.client.EraseRecipient(t.Context(), secret)
		require.NoError(t, err)
		require.False(t, b.job(id).ErasedAt.IsZero())
	}
}

func TestSystemUnnormalizedRecipientsOfEarlierReleaseAreFound(t *testing.T) {
	t.Parallel()
	for channel, forms := range pasted() {
		t.Run(string(channel), func(t *testing.T) {
			t.Parallel()
			b := newBundle(t)
			var ids []uuid.UUID
			for round := range 3 {
				for i, form := range forms[2:] {
					ids = slices.Insert(ids, 0, b.storedByTheRelease(to(channel, form, fmt.Sprint(round, i))))
					ids = slices.Insert(ids, 0, b.scheduled(to(channel, form, fmt.Sprint("new", round, i))).ID)
				}
			}
			b.scheduled(to(channel, forms[0]+"x", "another"))
			for _, form := range forms {
				again := b.scheduled(to(channel, form, "0 0"))
				require.True(t, again.Replayed, "%q", form)
				require.Equal(t, ids[len(ids)-1], again.ID)
				for _, limit := range []int{3, 1000} {
					require.Equal(t, ids, b.idsOf(notifyq.ListParams{Recipient: form, Limit: limit}), "%q", form)
				}
				require.Equal(t, ids, b.idsOf(notifyq.ListParams{Recipient: form, Channel: channel, Limit: 5}), "%q", form)
			}
			_, err := b.client.Schedule(t.Context(), to(channel, "other"+forms[0], "0 0"))
			require.ErrorIs(t, err, notifyq.ErrKeyReused)

			b.end(notifyq.StatusDeadLettered, notifyq.ReasonExhausted, ids...)
			redriven, err := b.client.RedriveMany(t.Context(), notifyq.RedriveParams{Recipient: forms[1]})
			require.NoError(t, err)
			require.Equal(t, notifyq.Redriven{Retried: len(ids)}, redriven)
			erased, err := b.client.EraseRecipient(t.Context(), forms[0])
			require.NoError(t, err)
			require.Equal(t, notifyq.Erased{Cancelled: len(ids), Erased: len(ids)}, erased)
			require.Equal(t, 1, b.count("@notifications where recipient <> ''"))
		})
	}
}

func TestSystemSearchAndErasureMatchTheSameSpellings(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		channel      notifyq.Channel
		same, others []string
	}{
		{
			notifyq.ChannelEmail,
			[]string{"billing@example.test", "Billing@example.test", "bILLing@EXAMPLE.test ", `"Lee, Ann" <BILLING@example.test>`},
			[]string{"bil.ling@example.test", "billing+a@example.test", "billing@example.test.de", "Bob <xbilling@example.test>"},
		},
		{"newsletter", []string{"jörg@example.test", "JÖRG@example.test"}, []string{"jorg@example.test"}},
		{
			notifyq.ChannelSMS,
			[]string{"0171 1234567", "+491711234567", "0049 171 1234567", "+49 (0)171 1234567", "491711234567", "0171/1234567"},
			[]string{"+4917112345678", "+49711234567", "1234567"},
		},
		{notifyq.ChannelSMS, []string{"(415) 555-0123", "+14155550123", "1-415-555-0123"}, []string{"+12125550123"}},
		{notifyq.ChannelPush, []string{"Token-A"}, []string{"token-a", "TokenA"}},
	} {
		t.Run(c.same[0], func(t *testing.T) {
			t.Parallel()
			b := newBundle(t)
			var ids []uuid.UUID
			for i, recipient := range c.same {
				ids = append(ids, b.storedByTheRelease(to(c.channel, recipient, fmt.Sprint("old", i))))
				ids = append(ids, b.scheduled(to(c.channel, recipient, fmt.Sprint("new", i))).ID)
			}
			slices.Reverse(ids)
			for i, recipient := range c.others {
				b.storedByTheRelease(to(c.channel, recipient, fmt.Sprint("other", i)))
			}
			want := notifyq.Erased{Cancelled: len(ids), Erased: len(ids)}
			for _, typed := range c.same {
				require.Equal(t, ids, b.idsOf(notifyq.ListParams{Search: typed, Limit: 7}), typed)
				require.Equal(t, want, b.erased(notifyq.EraseParams{Recipient: typed, DryRun: true}), typed)
			}
			require.Empty(t, b.operations())
			require.Equal(t, want, b.erased(notifyq.EraseParams{Recipient: c.same[0]}))
			require.Equal(t, len(c.others), b.count("@notifications where erased_at is null"))
		})
	}
}

// A service that enables this has jobs with the previous keys, and possibly jobs from the first release.
func TestSystemLegacyRecipientSpellingsAreFound(t *testing.T) {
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
