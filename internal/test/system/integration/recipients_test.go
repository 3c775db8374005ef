package integration

import (
	"fmt"
	"slices"
	"testing"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/intake/fingerprint"
	"github.com/notifyq/notifyq/internal/store"
)

// pasted lists forms of one recipient per channel, the normal one first. The first release also accepted the last ones.
func pasted() map[notifyq.Channel][]string {
	return map[notifyq.Channel][]string{
		notifyq.ChannelEmail: {
			"ann@example.test", "ann@example.test\u200e", " ann@example.test", "ann@example.test\u00a0", "\ufeffann@example.test",
			"ann\u00ad@example.test", "ann@exam\u200bple.test", "ann @example.test", "\u2060ann\u200d@example.\u00adtest ",
		},
		notifyq.ChannelSMS: {
			"+4930123456", "\u202d+49 30 123456\u202c", "+49 30 123456", "+49 (30) 123-456", " +49\u00a030\u2011123456", "+493012.34.56",
		},
		notifyq.ChannelPush: {"fcm:Ab-1 2", "fcm:Ab-1 2\u2066", "fcm:Ab-1 2 ", "\ufefffcm:Ab-1 2", "\u3000fcm:Ab-1 2\u200b"},
	}
}

func to(channel notifyq.Channel, recipient, key string) notifyq.Notification {
	n := email(key)
	n.Channel, n.Recipient = channel, recipient
	return n
}

// storedByTheRelease stores a job as the first release did, with the recipient as given.
func (b *bundle) storedByTheRelease(n notifyq.Notification) uuid.UUID {
	b.t.Helper()
	given := n.Recipient
	n.Recipient = "x"
	id := b.scheduled(n).ID
	sum := fingerprint.Of(&store.NewJob{Channel: string(n.Channel), Recipient: given, Payload: n.Payload, Priority: 2, MaxAttempts: fewAttempts})
	b.exec(`update @notifications set recipient = $2, recipient_key = $2, request_fingerprint = $3 where id = $1`, id, given, sum)
	return id
}

func (b *bundle) idsOf(p notifyq.ListParams) (ids []uuid.UUID) {
	b.t.Helper()
	for {
		page, err := b.client.List(b.t.Context(), p)
		require.NoError(b.t, err)
		for _, job := range page.Jobs {
			ids = append(ids, job.ID)
		}
		p.Cursor = page.Next
		if page.Next == "" {
			return ids
		}
	}
}

func TestPastedFormsAreOneRecipient(t *testing.T) {
	t.Parallel()
	for channel, forms := range pasted() {
		t.Run(string(channel), func(t *testing.T) {
			t.Parallel()
			b := newBundle(t)
			var ids []uuid.UUID
			for i, form := range forms {
				scheduled := b.scheduled(to(channel, form, fmt.Sprint(i)))
				require.Equal(t, forms[0], scheduled.Job.Recipient, "%q", form)
				require.Equal(t, scheduled.Job, b.job(scheduled.ID))
				again := b.scheduled(to(channel, forms[len(forms)-1-i], fmt.Sprint(i)))
				require.True(t, again.Replayed, "%q", form)
				ids = slices.Insert(ids, 0, scheduled.ID)
			}
			require.Equal(t, 1, b.count("(select distinct recipient_key from @notifications) t"), "which limits go by")
			for _, form := range forms {
				require.Equal(t, ids, b.idsOf(notifyq.ListParams{Recipient: form}), "%q", form)
				require.Equal(t, ids, b.idsOf(notifyq.ListParams{Recipient: form, Channel: channel}), "%q", form)
			}
			erased, err := b.client.EraseRecipient(t.Context(), forms[1])
			require.NoError(t, err)
			require.Equal(t, notifyq.Erased{Cancelled: len(forms), Erased: len(forms)}, erased)
		})
	}
}

// A recipient that the first release accepted can still be replayed, although new requests with it are rejected.
func TestNowInvalidRecipientsOfEarlierReleaseAreReplayed(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	const recipient = " ann lee@example.test"
	id := b.storedByTheRelease(to(notifyq.ChannelEmail, recipient, "old"))
	for door, schedule := range b.doors() {
		require.NoError(t, schedule(to(notifyq.ChannelEmail, recipient, "old")), door)
		requireInvalid(t, schedule(to(notifyq.ChannelEmail, recipient, "new")), "Recipient")
		requireInvalid(t, schedule(to(notifyq.ChannelEmail, "bob lee@example.test", "old")), "Recipient")
	}
	again := b.scheduled(to(notifyq.ChannelEmail, recipient, "old"))
	require.True(t, again.Replayed)
	require.Equal(t, b.job(id), again.Job)
	require.Equal(t, []uuid.UUID{id}, b.idsOf(notifyq.ListParams{Recipient: recipient}))
	require.Equal(t, []uuid.UUID{id}, b.idsOf(notifyq.ListParams{Recipient: "ann lee@example.test"}))
	erased, err := b.client.EraseRecipient(t.Context(), recipient)
	require.NoError(t, err)
	require.Equal(t, notifyq.Erased{Cancelled: 1, Erased: 1}, erased)
}

// Two IDs can be equal as phone numbers but belong to different people on another channel.
func TestRecipientNormalizationDoesNotCrossChannels(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	kept := b.scheduled(to(notifyq.ChannelPush, "4711815", "push")).ID
	erased, err := b.client.EraseRecipient(t.Context(), "4711-815")
	require.NoError(t, err)
	require.Equal(t, notifyq.Erased{}, erased, "nothing is there")

	phone := b.scheduled(to(notifyq.ChannelSMS, "4711-815", "sms")).ID
	require.Equal(t, []uuid.UUID{phone}, b.idsOf(notifyq.ListParams{Recipient: "4711-815"}))
	b.end(notifyq.StatusDeadLettered, notifyq.ReasonExhausted, kept, phone)
	redriven, err := b.client.RedriveMany(t.Context(), notifyq.RedriveParams{Recipient: "4711-815"})
	require.NoError(t, err)
	require.Equal(t, notifyq.Redriven{Retried: 1}, redriven)
	erased, err = b.client.EraseRecipient(t.Context(), "4711-815")
	require.NoError(t, err)
	require.Equal(t, notifyq.Erased{Cancelled: 1, Erased: 1}, erased)
	require.True(t, b.job(kept).ErasedAt.IsZero())
}

func TestKeysThatDependOnTheChannelAreFoundWithoutIt(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	b.client = b.newClient(b.Pool, notifyq.ClientConfig{
		Channels:     []notifyq.Channel{"letter"},
		RecipientKey: func(channel notifyq.Channel, recipient string) string { return string(channel) + ":" + recipient },
	})
	const recipient = "ann@example.test"
	var ids []uuid.UUID
	for _, channel := range []notifyq.Channel{"EMAIL", "SMS", "PUSH", "fax.2", "letter"} {
		ids = slices.Insert(ids, 0, b.scheduled(to(channel, recipient+" ", string(channel))).ID)
	}
	old := b.storedByTheRelease(to("SMS", "+49 30 1", "old"))
	b.exec(`update @notifications set recipient_key = 'SMS:+49 30 1' where id = $1`, old)
	require.Equal(t, []uuid.UUID{old}, b.idsOf(notifyq.ListParams{Recipient: "+49301"}))

	require.Equal(t, ids, b.idsOf(notifyq.ListParams{Recipient: recipient, Limit: 2}))
	b.end(notifyq.StatusFailed, notifyq.ReasonRefused, ids...)
	redriven, err := b.client.RedriveMany(t.Context(), notifyq.RedriveParams{Recipient: recipient, Status: notifyq.StatusFailed})
	require.NoError(t, err)
	require.Equal(t, notifyq.Redriven{Retried: len(ids)}, redriven)
	erased, err := b.client.EraseRecipient(t.Context(), recipient)
	require.NoError(t, err)
	require.Equal(t, notifyq.Erased{Cancelled: len(ids), Erased: len(ids)}, erased)
	require.Equal(t, []string{"redrive_many 5", "erase 5"}, b.operations())

	_, err = b.newClient(b.Pool, notifyq.ClientConfig{RecipientKey: func(notifyq.Channel, string) string { return "" }}).
		EraseRecipient(t.Context(), recipient)
	requireInvalid(t, err, "RecipientKey")
	_, err = notifyq.NewClient(b.Pool, notifyq.ClientConfig{Channels: []notifyq.Channel{"a b"}})
	requireInvalid(t, err, "Channels[0]")
}
