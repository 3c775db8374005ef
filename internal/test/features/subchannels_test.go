package features

import (
	"path"
	"strings"
	"testing"

	"github.com/google/uuid"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/notifyqtype"
)

const (
	emailNews    notifyq.Channel = "EMAIL.news"
	smsMarketing notifyq.Channel = "SMS.marketing"
)

func onChannel(channel notifyq.Channel, n notifyq.Notification) notifyq.Notification {
	n.Channel = channel
	return n
}

func (f *fixture) startSubchannelWorker() {
	cfg := f.workerConfig()
	cfg.UnsubscribeURL = "https://example.com/unsubscribe"
	for _, channel := range []notifyq.Channel{emailNews, smsMarketing, "EMAIL2"} {
		cfg.Providers[channel] = cfg.Providers[notifyq.ChannelEmail]
	}
	f.startWorker(cfg)
}

func TestOptOutCoversSubchannels(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	f.suppress(notifyq.Suppression{Channel: notifyq.ChannelEmail, Address: ann, Reason: notifyq.SuppressionUnsubscribe})
	f.suppress(notifyq.Suppression{Channel: notifyq.ChannelEmail, Address: bob, Reason: notifyq.SuppressionComplaint})
	f.suppress(notifyq.Suppression{Channel: notifyq.ChannelSMS, Address: annPhone, Reason: notifyq.SuppressionManual})
	f.startSubchannelWorker()

	for _, n := range []notifyq.Notification{
		onChannel(emailNews, withFallbackTo(cleo, email(ann, "opted out"))),
		onChannel(emailNews, email(bob, "complained")),
		onChannel(smsMarketing, sms(annPhone, "blocked")),
		onChannel(smsMarketing, sms("1 (555) 010-0001", "in another spelling")),
	} {
		job := f.awaitEnd(f.schedule(n))
		require.Equal(t, notifyq.ReasonSuppressed, job.Reason, n.Recipient)
		f.awaitCause(job.ID, notifyqtype.CauseSuppressed)
	}
	f.eventually(func(c *assert.CollectT) {
		assert.Len(c, f.list(notifyq.ListParams{Status: notifyq.StatusCancelled}), 5, "with the fallback")
	})

	withCopy := onChannel(emailNews, email(cleo, ""))
	withCopy.Payload = []byte(`{"text":"copy","cc":["ann@example.com"]}`)
	require.Contains(t, f.send(withCopy).Warning, "cc[0] was dropped")
	require.Equal(t, []string{"copy"}, f.texts())
}

func TestOptOutCoversANationalNumberOnASubchannel(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	convert := func(number string) (string, error) { return strings.Replace(number, "0171", "+49171", 1), nil }
	f.client = f.newClient(notifyq.ClientConfig{Recipients: map[notifyq.Channel]func(string) (string, error){notifyq.ChannelSMS: convert}})

	f.suppress(notifyq.Suppression{Channel: notifyq.ChannelSMS, Address: "01712345678", Reason: notifyq.SuppressionUnsubscribe})
	f.startSubchannelWorker()
	require.Equal(t, notifyq.ReasonSuppressed, f.awaitEnd(f.schedule(onChannel(smsMarketing, sms("01712345678", "sale")))).Reason)
}

func TestSubchannelPassesWhatDoesNotCoverIt(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	require.NoError(t, f.client.Policies().Set(t.Context(), "receipts", notifyq.Policy{Essential: true}, byOperator))

	for _, reason := range []notifyq.SuppressionReason{notifyq.SuppressionBounce, notifyq.SuppressionInvalid, notifyq.SuppressionStop} {
		f.suppress(notifyq.Suppression{Channel: notifyq.ChannelEmail, Address: ann, Reason: reason})
	}
	f.suppress(notifyq.Suppression{Channel: notifyq.ChannelEmail, Address: bob, Reason: notifyq.SuppressionUnsubscribe})
	f.suppress(notifyq.Suppression{Channel: emailNews, Address: cleo, Reason: notifyq.SuppressionManual})

	ids := []uuid.UUID{
		f.schedule(onChannel(emailNews, email(ann, "another provider"))),
		f.schedule(onChannel(emailNews, inCategory("receipts", email(bob, "essential")))),
		f.schedule(onChannel(emailNews, loginCode(email(bob, "code")))),
		f.schedule(onChannel("EMAIL2", email(bob, "no subchannel"))),
		f.schedule(email(cleo, "the parent channel")),
	}
	f.startSubchannelWorker()
	for _, id := range ids {
		require.Equal(t, notifyq.StatusSent, f.awaitEnd(id).Status)
	}
}

func TestSubchannelShowsButKeepsItsParentsOptOut(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	list := f.client.Suppressions()
	require.NoError(t, f.client.Policies().Set(t.Context(), "news", notifyq.Policy{Unsubscribe: true}, byOperator))
	f.startSubchannelWorker()
	f.send(onChannel(emailNews, inCategory("news", email(ann, "first"))))
	token := path.Base(f.provider.Deliveries()[0].UnsubscribeURL)

	f.suppress(notifyq.Suppression{Channel: notifyq.ChannelEmail, Address: ann, Reason: notifyq.SuppressionBounce})
	f.suppress(notifyq.Suppression{Channel: notifyq.ChannelEmail, Address: ann, Reason: notifyq.SuppressionUnsubscribe, Category: "news"})

	filter := notifyq.SuppressionFilter{Channel: emailNews, Address: ann}
	entries, _, err := list.List(t.Context(), filter, 0, "")
	require.NoError(t, err)
	require.Len(t, entries, 1)
	require.Equal(t, notifyq.SuppressionUnsubscribe, entries[0].Reason)

	subscription, err := list.Subscription(t.Context(), token)
	require.NoError(t, err)
	require.True(t, subscription.Unsubscribed)

	subscription, err = list.Resubscribe(t.Context(), token)
	require.NoError(t, err)
	require.True(t, subscription.Unsubscribed)

	filter.Reason = notifyq.SuppressionUnsubscribe
	_, err = list.Remove(t.Context(), filter, byOperator)
	require.ErrorIs(t, err, notifyq.ErrInvalid)
	require.ErrorContains(t, err, "must be EMAIL")

	filter.Channel = notifyq.ChannelEmail
	removed, err := list.Remove(t.Context(), filter, byOperator)
	require.NoError(t, err)
	require.Equal(t, 1, removed)
	f.send(onChannel(emailNews, inCategory("news", email(ann, "second"))))
}
