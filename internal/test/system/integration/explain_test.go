package integration

import (
	"errors"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/notifyqtype"
)

// causes returns the codes of a job's explanation, once the first is want.
func (b *bundle) causes(id uuid.UUID, want notifyq.CauseCode) (codes []notifyq.CauseCode, first notifyq.Cause) {
	b.t.Helper()
	require.Eventually(b.t, func() bool {
		why, err := b.client.Explain(b.t.Context(), id)
		require.NoError(b.t, err)
		require.NotEmpty(b.t, why.Causes)
		codes, first = nil, why.Causes[0]
		for _, c := range why.Causes {
			require.NotEmpty(b.t, c.Text)
			codes = append(codes, c.Code)
		}
		return first.Code == want
	}, patience, poll, "%s: %v", want, &codes)
	return codes, first
}

var operator = notifyq.Operation{Actor: "ann", Reason: "the provider moves"}

func TestExplainReportsWhatDelaysAJob(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	id := b.schedule()
	codes, _ := b.causes(id, notifyq.CauseNoWorker)
	require.Equal(t, []notifyq.CauseCode{notifyq.CauseNoWorker}, codes)

	require.NoError(t, b.client.PauseChannel(t.Context(), notifyq.ChannelEmail, operator))
	b.run(accepting())
	b.schedule()
	last := b.schedule()
	require.Eventually(t, func() bool {
		codes, _ = b.causes(last, notifyq.CauseChannelPaused)
		return len(codes) == 2
	}, patience, poll)
	require.Equal(t, []notifyq.CauseCode{notifyq.CauseChannelPaused, notifyqtype.CauseBehind}, codes)
	_, paused := b.causes(last, notifyq.CauseChannelPaused)
	require.Equal(t, "ann", paused.By)
	require.Equal(t, "the provider moves", paused.Reason)
	why, err := b.client.Explain(t.Context(), last)
	require.NoError(t, err)
	require.Contains(t, why.Causes[1].Text, "2 others")

	require.NoError(t, b.client.ResumeChannel(t.Context(), notifyq.ChannelEmail, operator))
	b.causes(last, notifyq.CauseSent)

	codes, later := b.causes(b.schedule(func(n *notifyq.Notification) { n.Delay = time.Hour }), notifyqtype.CauseNotDue)
	require.Len(t, codes, 1)
	require.WithinDuration(t, time.Now().Add(time.Hour), later.Until, time.Minute)
	b.CheckInvariants(t)
}

func TestExplainReportsTheOwningWorkerAndItsLiveness(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	slow, results := held()
	cfg := b.config(slow)
	cfg.ID = "slowpoke"
	b.start(cfg)
	id := b.schedule()
	slow.next(t)
	_, has := b.causes(id, notifyqtype.CauseDelivering)
	require.Equal(t, "slowpoke", has.By)
	respondAll(t, results, 1, nil)
	b.causes(id, notifyq.CauseSent)

	// Another worker crashes while it holds claims.
	b.exec(`insert into @workers (id, lock_key, beats, draining, name, version, channels, left_alone, left_until, left_for)
		values (gen_random_uuid(), 1, false, false, 'w', '', '{EMAIL}', '{}', '{}', '{}')`)
	lost := b.schedule(onChannel("OTHER"))
	b.hold(lost)
	_, gone := b.causes(lost, notifyqtype.CauseWorkerGone)
	require.Equal(t, "w", gone.By)
	require.WithinDuration(t, time.Now().Add(time.Hour), gone.Until, time.Minute)
}

func TestExplainReportsTheProviderTheLimitAndTheNextAttempt(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	cfg := b.config(failing(notifyq.Misconfigured(errors.New("535 wrong password"))))
	b.start(cfg)
	id := b.schedule(patiently)
	var circuitOpen notifyq.Cause
	require.Eventually(t, func() bool {
		why, err := b.client.Explain(t.Context(), id)
		require.NoError(t, err)
		for _, c := range why.Causes {
			if c.Code == notifyq.CauseProviderLeftAlone {
				circuitOpen = c
			}
		}
		return circuitOpen.JobID == id
	}, patience, poll)
	failed := b.awaitJob(id, func(j notifyq.Job) bool { return j.LastError != "" }) // the circuit may be stored first
	require.Equal(t, "535 wrong password", failed.LastError)

	sms := notifyq.WorkerConfig{
		Schema: b.Schema, Logger: b.logs.logger(), PollInterval: 20 * time.Millisecond, RateLimits: []notifyq.RateLimit{{Max: 1, Window: time.Hour}},
		Providers: map[notifyq.Channel]notifyq.ProviderConfig{notifyq.ChannelSMS: {Provider: accepting()}, "CALL": {Provider: failing(errors.New("busy"))}},
		Retry:     notifyq.RetryPolicy{BaseDelay: time.Hour, MaxDelay: time.Hour},
	}
	b.start(sms)
	one, two := b.schedule(onChannel(notifyq.ChannelSMS)), b.schedule(onChannel(notifyq.ChannelSMS))
	b.await(one, notifyq.StatusSent)
	_, limited := b.causes(two, notifyqtype.CauseRateLimited)
	states, err := b.client.ChannelStates(t.Context())
	require.NoError(t, err)
	for _, s := range states {
		require.Equal(t, s.Channel == notifyq.ChannelSMS, s.Limited == 1, s.Channel)
	}
	require.WithinDuration(t, time.Now().Add(time.Hour), limited.Until, 2*time.Minute)
	_, retry := b.causes(b.schedule(onChannel("CALL"), withAttempts(3), func(n *notifyq.Notification) { n.Recipient = "another" }), notifyqtype.CauseRetry)
	require.Contains(t, retry.Text, "1 of 3 attempts failed")
}

func TestExplainReportsWhatEndedAJob(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	cancelled := b.schedule()
	_, err := b.client.Cancel(t.Context(), cancelled, operator)
	require.NoError(t, err)
	_, c := b.causes(cancelled, notifyqtype.CauseCancelled)
	require.Equal(t, "ann", c.By)
	for id, want := range map[uuid.UUID]notifyq.CauseCode{
		b.endedAs(notifyq.StatusFailed, notifyq.ReasonExpired):         notifyqtype.CauseFailed,
		b.endedAs(notifyq.StatusFailed, notifyq.ReasonRefused):         notifyqtype.CauseFailed,
		b.endedAs(notifyq.StatusDeadLettered, notifyq.ReasonExhausted): notifyqtype.CauseDeadLettered,
		b.endedAs(notifyq.StatusDeadLettered, notifyq.ReasonAmbiguous): notifyqtype.CauseDeadLettered,
	} {
		b.causes(id, want)
	}
	_, err = b.client.Explain(t.Context(), uuid.New())
	require.ErrorIs(t, err, notifyq.ErrNotFound)
}

func (b *bundle) endedAs(status notifyq.Status, reason string) uuid.UUID {
	id := b.schedule()
	b.end(status, reason, id)
	return id
}

// A tenant sees no names and nothing about other tenants.
func TestExplainShowsATenantOnlyItsOwnData(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	of := func(tenant string) func(n *notifyq.Notification) {
		return func(n *notifyq.Notification) { n.Tenant = tenant }
	}
	b.scheduleMany(20, of("others")) // not ahead, because tenants take turns
	b.scheduleMany(5, func(n *notifyq.Notification) { n.Tenant, n.Priority = "others", notifyq.PriorityHigh })
	b.schedule(of("shop"))
	id := b.schedule(of("shop"))
	require.NoError(t, b.client.PauseChannel(t.Context(), notifyq.ChannelEmail, operator))
	whole, err := b.client.Explain(t.Context(), id)
	require.NoError(t, err)
	require.Contains(t, whole.Causes[len(whole.Causes)-1].Text, "6 others")
	why, err := b.client.ForTenant("shop").Explain(t.Context(), id)
	require.NoError(t, err)
	require.Contains(t, why.Causes[len(why.Causes)-1].Text, "1 other ")
	for _, c := range why.Causes {
		require.Empty(t, c.By+c.Reason)
		require.Equal(t, "If this takes too long, contact your notifyq operator.", c.Do)
	}
	b.hold(id)
	why, err = b.client.ForTenant("shop").Explain(t.Context(), id)
	require.NoError(t, err)
	require.Equal(t, notifyq.StatusProcessing, why.Job.Status)
	require.Empty(t, why.Job.LockedBy)
	_, err = b.client.ForTenant("others").Explain(t.Context(), id)
	require.ErrorIs(t, err, notifyq.ErrNotFound)
	_, err = b.client.ForTenant("shop").Workers(t.Context())
	requireInvalid(t, err, "Tenant")
}

func TestExplainReportsARateLimitThatOutlastsTheJob(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	cfg := b.config(accepting())
	cfg.RateLimits = []notifyq.RateLimit{{Max: 1, Window: time.Hour}}
	b.start(cfg)
	b.await(b.schedule(), notifyq.StatusSent)
	id := b.schedule(func(n *notifyq.Notification) { n.ExpiresAt = time.Now().Add(10 * time.Minute) })
	_, limited := b.causes(id, notifyqtype.CauseRateLimited)
	require.Contains(t, limited.Text, "but the job expires before that")
	require.Equal(t, b.job(id).ExpiresAt, limited.Until)
}
