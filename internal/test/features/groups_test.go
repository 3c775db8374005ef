package features

import (
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/notifyqtype"
)

func TestCampaignIsPausedResumedAndCancelledAsAWhole(t *testing.T) {
	t.Parallel()
	f := newFixture(t)

	sale := f.client.Group("sale")
	opening := f.schedule(inGroup("sale", email(ann, "sale opens")))
	closing := f.schedule(inGroup("sale", tomorrow(email(ann, "sale closes"))))
	require.NoError(t, sale.Pause(t.Context(), byOperator))

	f.startWorker(f.workerConfig())
	f.send(email(bob, "receipt"))
	f.awaitCause(opening, notifyqtype.CauseGroupPaused)

	require.NoError(t, sale.Resume(t.Context(), byOperator))
	f.await(opening, notifyq.StatusSent)
	require.Equal(t, []string{"receipt", "sale opens"}, f.texts())

	_, err := sale.Cancel(t.Context(), byOperator)
	require.NoError(t, err)
	require.Equal(t, notifyq.ReasonGroupCancelled, f.await(closing, notifyq.StatusCancelled).Reason)

	progress, err := sale.Progress(t.Context())
	require.NoError(t, err)
	require.Equal(t, 1, progress.Sent)
	require.Equal(t, 1, progress.Cancelled)
}

func TestNewReminderReplacesTheOutdatedOne(t *testing.T) {
	t.Parallel()
	f := newFixture(t)

	outdated := f.schedule(inGroup("booking-7", email(ann, "see you at 9")))
	n := inGroup("booking-7", email(ann, "see you at 11"))
	n.Replace = true
	current := f.schedule(n)

	f.startWorker(f.workerConfig())
	f.await(current, notifyq.StatusSent)
	require.Equal(t, notifyq.ReasonReplaced, f.await(outdated, notifyq.StatusCancelled).Reason)
	require.Equal(t, []string{"see you at 11"}, f.texts())
}

func TestRecipientGetsOneSummaryOfTheirOwnItems(t *testing.T) {
	t.Parallel()
	f := newFixture(t)

	comment := func(to, text string) uuid.UUID {
		n := email(to, text)
		n.Digest = &notifyq.Digest{Key: "post-42", Window: time.Hour}
		return f.schedule(n)
	}
	first := comment(ann, "first comment")
	second := comment(ann, "second comment")
	other := comment(bob, "for Bob")

	_, err := f.client.SendNow(t.Context(), first, byOperator) // ends Ann's window
	require.NoError(t, err)
	f.startWorker(f.workerConfig())

	item := f.await(second, notifyq.StatusCancelled)
	require.Equal(t, notifyq.ReasonDigested, item.Reason)
	require.Equal(t, 2, f.await(item.DigestID, notifyq.StatusSent).DigestSize)
	f.awaitCause(other, notifyqtype.CauseDigestWindow)
	require.Equal(t, []string{"- first comment\n- second comment"}, f.texts())
}

func TestSMSFallbackIsSentOnlyIfTheEmailFails(t *testing.T) {
	t.Parallel()
	f := newFixture(t)

	alert := func(address, phone string) uuid.UUID {
		n := email(address, "by email")
		n.Fallback = &notifyq.Fallback{Channel: notifyq.ChannelSMS, Recipient: phone, Payload: payload("by SMS")}
		return f.schedule(n)
	}
	f.failFor(bob, errRefused)
	f.startWorker(f.workerConfig())

	sent := f.await(alert(ann, annPhone), notifyq.StatusSent)
	require.Equal(t, notifyq.ReasonFallbackUnused, f.await(sent.FallbackID, notifyq.StatusCancelled).Reason)

	failed := f.await(alert(bob, bobPhone), notifyq.StatusFailed)
	f.await(failed.FallbackID, notifyq.StatusSent)
	require.Equal(t, []string{"by email", "by email", "by SMS"}, f.texts())
	require.Len(t, f.provider.To(bobPhone), 1)
}
