package integration

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/store"
	"github.com/notifyq/notifyq/notifyqtype"
)

// onlyCause requires that a job has one cause, with the given code.
func (b *bundle) onlyCause(c *notifyq.Client, id uuid.UUID, want notifyq.CauseCode) notifyq.Cause {
	b.t.Helper()
	why, err := c.Explain(b.t.Context(), id)
	require.NoError(b.t, err)
	require.Len(b.t, why.Causes, 1)
	require.Equal(b.t, want, why.Causes[0].Code)
	return why.Causes[0]
}

// currentIdleWorker is idleWorker for this release.
func (b *bundle) currentIdleWorker() {
	b.t.Helper()
	require.NoError(b.t, b.store.WriteWorker(b.t.Context(), b.Pool, &store.WorkerRow{ID: uuid.New(), Beats: true, Name: "idle", Channels: []string{"EMAIL"}}))
}

func TestDiagnosisAdvisesNoResendAfterAFallback(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	primary, fallback := b.scheduleWithFallback(ownedBy("acme"))
	b.start(b.fallbackConfig(func(context.Context, notifyq.Delivery) (notifyq.Receipt, error) {
		return notifyq.Receipt{}, notifyq.Permanent(errors.New("no such user"))
	}))
	b.await(fallback, notifyq.StatusSent)
	b.workers(func(w notifyq.KnownWorker) bool { return w.Alive }) // a worker registers in the background
	for _, c := range []*notifyq.Client{b.client, b.client.ForTenant("acme")} {
		cause := b.onlyCause(c, primary, notifyqtype.CauseFailed)
		require.Contains(t, cause.Text, "took its place and was sent.")
		require.Equal(t, "notifyq explain "+fallback.String(), cause.Command)
		b.health(c)
	}
}

func TestHealthCountsEachFailedRequestOnce(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	b.currentIdleWorker()
	channelOfFailure := func() notifyq.Channel {
		p := b.health(b.client, "warning jobs_failed").Problems[0]
		require.Equal(t, 1, p.Count)
		return p.Channel
	}
	primary, fallback := b.scheduleWithFallback()
	b.end(notifyq.StatusFailed, notifyq.ReasonRefused, primary)
	b.health(b.client) // the fallback may still be sent

	b.end(notifyq.StatusFailed, notifyq.ReasonExpired, fallback)
	require.Equal(t, notifyq.ChannelEmail, channelOfFailure(), "the fallback never started")

	b.exec(`update @notifications set fallback_state = 'started'`)
	require.Equal(t, notifyq.ChannelSMS, channelOfFailure())

	b.exec(`update @notification_outcomes set status = 2, attempt_count = 1, reason = 'reported' where id = $1`, primary)
	b.health(b.client)
	b.exec(`update @notifications set delivery_state = 'bounced', delivery_state_at = now() where id = $1`, primary)
	require.Equal(t, notifyq.ChannelSMS, channelOfFailure())
}

func TestHealthBlamesNoChannelForUnusedFallbacks(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	b.currentIdleWorker()
	clients := []*notifyq.Client{b.client, b.client.ForTenant("acme")}
	var primaries, fallbacks []uuid.UUID
	for range 4 {
		primary, fallback := b.scheduleWithFallback(ownedBy("acme"))
		primaries, fallbacks = append(primaries, primary), append(fallbacks, fallback)
	}
	b.onlyCause(b.client, fallbacks[0], notifyqtype.CauseFallback) // although SMS has no worker

	b.exec(`update @notification_queue set next_attempt_at = now() + interval '1 hour' * case channel when 'SMS' then -1 else 1 end`)
	b.end(notifyq.StatusFailed, notifyq.ReasonExpired, fallbacks[1:]...)
	for _, c := range clients {
		b.health(c)
	}

	b.end(notifyq.StatusFailed, notifyq.ReasonExpired, primaries[0])
	for _, c := range clients {
		require.Equal(t, 1, b.health(c, "critical no_worker").Problems[0].Count, "that fallback is needed now")
	}
}

func TestHealthSeesALateJobBehindWaitingFallbacks(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	b.currentIdleWorker()
	b.exec(`update @workers set channels = '{EMAIL,SMS}'`)
	_, fallback := b.scheduleWithFallback(ownedBy("acme"))
	late := b.schedule(ownedBy("acme"), onChannel(notifyq.ChannelSMS))
	b.exec(`update @notification_queue set next_attempt_at = now() - interval '1 hour' where id = $1`, fallback)
	b.exec(`update @notification_queue set next_attempt_at = now() - interval '2 minutes' where id = $1`, late)
	for _, c := range []*notifyq.Client{b.client, b.client.ForTenant("acme")} {
		require.Equal(t, 1, b.health(c, "warning channel_lagging").Problems[0].Count)
	}
}

func TestHealthAndRedrivesAgreeOnWithdrawnJobs(t *testing.T) {
	t.Parallel()
	b, ctx := newBundle(t), t.Context()
	b.currentIdleWorker()
	campaign := b.scheduleMany(12, func(n *notifyq.Notification) { n.Group = "sale" })
	invoice := b.schedule()
	b.end(notifyq.StatusDeadLettered, notifyq.ReasonExhausted, append(campaign, invoice)...)
	require.Equal(t, 13, b.health(b.client, "critical channel_failing", "warning jobs_failed").Problems[1].Count)

	_, err := b.client.Group("sale").Cancel(ctx, operator)
	require.NoError(t, err)
	p := b.health(b.client, "warning jobs_failed").Problems[0]
	require.Equal(t, []any{1, invoice}, []any{p.Count, p.JobID})
	cause := b.onlyCause(b.client, campaign[0], notifyqtype.CauseDeadLettered)
	require.Contains(t, cause.Text, "its group was cancelled")
	require.Empty(t, cause.Do+cause.Command)

	redrive, err := b.client.StartRedrive(ctx, notifyq.StartRedriveParams{Status: p.Status, Channel: p.Channel, Since: p.Since, Error: p.Error})
	require.NoError(t, err)
	require.Equal(t, 1, redrive.Total)
	step, err := b.store.StepRedrive(ctx, b.Pool, redrive.ID, 100, storedRecipient)
	require.NoError(t, err)
	require.Equal(t, 1, step.Redriven)
	require.Equal(t, notifyq.StatusPending, b.job(invoice).Status)
}

func TestExplainFollowsTheEvidenceOnACancelledJob(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	cfg := b.config(failing(notifyq.Ambiguous(errors.New("504"))))
	cfg.Retry = notifyq.RetryPolicy{BaseDelay: 3 * time.Hour, MaxDelay: 3 * time.Hour}
	b.start(cfg)
	id := b.schedule(withAttempts(3), func(n *notifyq.Notification) { n.OnAmbiguous = notifyq.AmbiguousRetry })
	b.awaitJob(id, func(j notifyq.Job) bool { return j.Status == notifyq.StatusPending && j.AttemptCount == 1 })
	_, err := b.client.Cancel(t.Context(), id, operator)
	require.NoError(t, err)
	require.Contains(t, b.onlyCause(b.client, id, notifyqtype.CauseCancelled).Text, "An attempt may have sent")

	b.exec(`update @notification_attempts set effect = 'sent'`)
	require.Contains(t, b.onlyCause(b.client, id, notifyqtype.CauseCancelled).Text, "A delivery report shows that an attempt sent")
}

func TestExplainShowsTheOutcomeOfADigest(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	item := b.schedule(ownedBy("acme"), func(n *notifyq.Notification) {
		n.Digest, n.Payload = &notifyq.Digest{Window: time.Hour}, []byte(`{"subject":"hi","text":"hello"}`)
	})
	b.exec(`update @notification_queue set next_attempt_at = now()`)
	b.start(b.config(accepting()))
	b.await(b.await(item, notifyq.StatusCancelled).DigestID, notifyq.StatusSent)
	require.Contains(t, b.onlyCause(b.client.ForTenant("acme"), item, notifyqtype.CauseDigested).Text, "The digest was sent.")
}

func TestTenantSeesOnlyTheOutagesOfItsProviders(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	b.currentIdleWorker()
	pending := map[string]uuid.UUID{}
	for tenant, provider := range map[string]string{"acme": "acme_resend", "zeta": "ses"} {
		sent := b.schedule(ownedBy(tenant))
		b.end(notifyq.StatusSent, "", sent)
		b.exec(`update @notification_outcomes set provider = $2 where id = $1`, sent, provider)
		pending[tenant] = b.schedule(ownedBy(tenant))
	}
	pending["new"] = b.schedule(ownedBy("new"))
	b.HoldTenant(t, "", uuid.New())
	for _, c := range []struct {
		provider, affected, spared string
		wide                       bool
	}{{"ses", "zeta", "acme", true}, {"acme_resend", "acme", "zeta", false}, {"acme_resend", "acme", "zeta", true}} {
		b.exec(`update @holds set kind = 5, provider = $1, wide = $2`, c.provider, c.wide)
		affected, spared := b.client.ForTenant(c.affected), b.client.ForTenant(c.spared)
		b.health(affected, "warning jobs_held")
		b.onlyCause(affected, pending[c.affected], notifyq.CauseProviderLeftAlone)
		b.health(spared)
		b.onlyCause(spared, pending[c.spared], notifyqtype.CauseNext)
		b.onlyCause(b.client, pending[c.spared], notifyqtype.CauseNext)
	}
	unknown := b.onlyCause(b.client.ForTenant("new"), pending["new"], notifyq.CauseProviderLeftAlone)
	require.NotContains(t, fmt.Sprint(unknown), "acme")
}

func TestHealthReportsOverdueRequestEvents(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	b.currentIdleWorker()
	b.exec(`insert into @worker_options (name) values ('request_events')`)
	_, err := b.client.Cancel(t.Context(), b.schedule(), operator)
	require.NoError(t, err)
	b.exec(`update @finished_jobs set finished_at = now() + interval '1 hour'`)
	b.health(b.client)
	b.exec(`update @finished_jobs set finished_at = now() - interval '2 minutes'`)
	require.Contains(t, b.health(b.client, "warning events_lagging").Problems[0].Do, "RequestEvents")
}
