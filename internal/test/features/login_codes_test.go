package features

import (
	"bytes"
	"errors"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
)

func loginCode(n notifyq.Notification) notifyq.Notification {
	n.Priority = notifyq.PriorityHigh
	n.Sensitive = true
	return n
}

func withFallbackTo(address string, n notifyq.Notification) notifyq.Notification {
	n.Fallback = &notifyq.Fallback{Channel: notifyq.ChannelEmail, Recipient: address, Payload: payload("fallback")}
	return n
}

func (f *fixture) suppress(s notifyq.Suppression) {
	f.t.Helper()
	_, err := f.client.Suppressions().Add(f.t.Context(), s, byOperator)
	require.NoError(f.t, err)
}

func (f *fixture) awaitEnd(id uuid.UUID) (job notifyq.Job) {
	f.t.Helper()
	f.eventually(func(c *assert.CollectT) {
		var err error
		job, err = f.client.Get(f.t.Context(), id)
		require.NoError(c, err)
		require.NotContains(c, []notifyq.Status{notifyq.StatusPending, notifyq.StatusProcessing}, job.Status)
	})
	return job
}

func TestLoginCodePassesWhatDoesNotNameIt(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	require.NoError(t, f.client.Policies().Set(t.Context(), "offers", notifyq.Policy{Unsubscribe: true}, byOperator))

	code := loginCode(email("", "code"))
	onlySensitive := email("", "secret")
	onlySensitive.Sensitive = true

	cases := []struct {
		name     string
		job      notifyq.Notification
		reason   notifyq.SuppressionReason
		category string // of the entry
		want     notifyq.Status
	}{
		{"all-off", code, notifyq.SuppressionUnsubscribe, "", notifyq.StatusSent},
		{"all-off-in-category", inCategory("login", code), notifyq.SuppressionUnsubscribe, "", notifyq.StatusSent},
		{"complaint", code, notifyq.SuppressionComplaint, "", notifyq.StatusSent},
		{"bounce", code, notifyq.SuppressionBounce, "", notifyq.StatusSent},
		{"invalid", code, notifyq.SuppressionInvalid, "", notifyq.StatusSent},
		{"manual", code, notifyq.SuppressionManual, "", notifyq.StatusCancelled},
		{"stop", code, notifyq.SuppressionStop, "", notifyq.StatusCancelled},
		{"own-opt-out", inCategory("login", code), notifyq.SuppressionUnsubscribe, "LOGIN", notifyq.StatusCancelled},
		{"own-complaint", inCategory("login", code), notifyq.SuppressionComplaint, "login", notifyq.StatusCancelled},
		{"links", inCategory("offers", code), notifyq.SuppressionUnsubscribe, "", notifyq.StatusCancelled},
		{"links-in-other-case", inCategory("Offers", code), notifyq.SuppressionBounce, "", notifyq.StatusCancelled},
		{"only-high", withPriority(notifyq.PriorityHigh, email("", "sale")), notifyq.SuppressionUnsubscribe, "", notifyq.StatusCancelled},
		{"only-sensitive", onlySensitive, notifyq.SuppressionComplaint, "", notifyq.StatusCancelled},
	}

	ids := make([]uuid.UUID, len(cases))
	for i, c := range cases {
		c.job.IdempotencyKey = c.name
		c.job.Recipient = c.name + "@example.com"
		f.suppress(notifyq.Suppression{Channel: notifyq.ChannelEmail, Address: c.job.Recipient, Reason: c.reason, Category: c.category})
		ids[i] = f.schedule(c.job)
	}

	cfg := f.workerConfig()
	cfg.UnsubscribeURL = "https://shop.example/unsubscribe"
	f.startWorker(cfg)
	for i, c := range cases {
		assert.Equal(t, c.want, f.awaitEnd(ids[i]).Status, c.name)
	}

	// A reported complaint names the category of its job.
	f.report(notifyq.Report{Kind: notifyq.ReportComplained, JobID: f.send(inCategory("news", email(ann, "news"))).ID})
	sent := f.send(inCategory("login", loginCode(email(ann, "code"))))
	f.report(notifyq.Report{Kind: notifyq.ReportComplained, JobID: sent.ID})
	f.requireSuppressed(inCategory("login", loginCode(email(ann, "code"))), notifyq.SuppressionComplaint)
}

func TestLoginCodeFallsBackUnlessItsOwnCategoryIsBlocked(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	require.NoError(t, f.client.Policies().Set(t.Context(), "offers", notifyq.Policy{Unsubscribe: true}, byOperator))

	const replied, optedOut = "+12025550181", "+12025550182"
	f.suppress(notifyq.Suppression{Channel: notifyq.ChannelSMS, Address: replied, Reason: notifyq.SuppressionStop})
	f.suppress(notifyq.Suppression{Channel: notifyq.ChannelSMS, Address: optedOut, Reason: notifyq.SuppressionUnsubscribe, Category: "login"})
	f.suppress(notifyq.Suppression{Channel: notifyq.ChannelEmail, Address: ann, Reason: notifyq.SuppressionUnsubscribe})
	f.failFor(annPhone, notifyq.Suppress(errors.New("STOP"), notifyq.SuppressionStop))

	cfg := f.workerConfig()
	cfg.UnsubscribeURL = "https://shop.example/unsubscribe"
	f.startWorker(cfg)

	fallbackOf := func(category, phone, address string) notifyq.Status {
		primary := f.awaitEnd(f.schedule(inCategory(category, loginCode(withFallbackTo(address, sms(phone, "code"))))))
		return f.awaitEnd(primary.FallbackID).Status
	}
	assert.Equal(t, notifyq.StatusCancelled, fallbackOf("offers", annPhone, bob))
	assert.Equal(t, notifyq.StatusSent, fallbackOf("", annPhone, ann))
	assert.Equal(t, notifyq.StatusSent, fallbackOf("login", replied, ann))
	assert.Equal(t, notifyq.StatusCancelled, fallbackOf("login", optedOut, bob))
}

func TestRefusedStopBlocksNoLoginCodeUntilItIsReported(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	require.NoError(t, f.client.Policies().Set(t.Context(), "resets", notifyq.Policy{Essential: true}, byOperator))

	start := f.failFor(annPhone, notifyq.Suppress(errors.New("STOP"), notifyq.SuppressionStop))
	f.startWorker(f.workerConfig())
	f.await(f.schedule(sms(annPhone, "refused")), notifyq.StatusFailed)
	f.await(f.schedule(loginCode(sms(annPhone, "refused again"))), notifyq.StatusFailed)

	start()
	f.requireSuppressed(sms(annPhone, "news"), notifyq.SuppressionStop)
	f.send(loginCode(sms(annPhone, "code")))
	f.send(inCategory("resets", sms(annPhone, "reset")))

	f.report(notifyq.Report{Kind: notifyq.ReportStopped, Channel: notifyq.ChannelSMS, Address: annPhone, At: time.Now()})
	f.requireSuppressed(loginCode(sms(annPhone, "code")), notifyq.SuppressionStop)
	f.requireSuppressed(inCategory("resets", sms(annPhone, "reset")), notifyq.SuppressionStop)
}

func TestReplayedRefusalBlocksNoLoginCode(t *testing.T) {
	t.Parallel()
	f := newFixture(t)

	start := f.failFor(annPhone, notifyq.Suppress(errors.New("STOP"), notifyq.SuppressionStop))
	cfg := f.workerConfig()
	cfg.Publisher = f.publisher
	cfg.Relay.Topics = "*"
	f.startWorker(cfg)
	f.await(f.schedule(sms(annPhone, "refused")), notifyq.StatusFailed)
	event := f.awaitEvents(notifyq.TopicSuppressionAdded, 1)[0]

	_, err := f.pool.Exec(t.Context(), "delete from "+f.schema+".suppressions") // the backup has no entry
	require.NoError(t, err)
	_, err = f.client.Replay(t.Context(), notifyq.ReplayParams{Events: bytes.NewReader(event.Body), Operation: byOperator})
	require.NoError(t, err)

	start()
	f.requireSuppressed(sms(annPhone, "news"), notifyq.SuppressionStop)
	f.send(loginCode(sms(annPhone, "code")))
}
