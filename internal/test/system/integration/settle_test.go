package integration

import (
	"context"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/notifyqtype"
)

// unansweredConfig has a provider whose every call has an unknown outcome. during, if set, runs in each call.
func (b *bundle) unansweredConfig(calls *atomic.Int64, during func(id uuid.UUID)) notifyq.WorkerConfig {
	cfg := b.config(notifyq.ProviderFunc(func(_ context.Context, d notifyq.Delivery) (notifyq.Receipt, error) {
		calls.Add(1)
		if during != nil {
			during(d.Key)
		}
		return notifyq.Receipt{}, notifyq.Ambiguous(errNo)
	}))
	cfg.RecordEvents = true
	return cfg
}

// prove reports a delivery. It can run on any goroutine.
func (b *bundle) prove(id uuid.UUID) {
	r := reportOf(id, notifyq.ReportDelivered)
	r.ProviderID = "m-1"
	_, err := b.client.RecordReports(b.t.Context(), []notifyq.Report{r})
	assert.NoError(b.t, err)
}

func (b *bundle) awaitReportRows(from string, n int) {
	b.t.Helper()
	require.Eventually(b.t, func() bool { return b.count(from) == n }, patience, poll, from)
}

func (b *bundle) requireSettled(id uuid.UUID, topics ...string) {
	b.t.Helper()
	job := b.await(id, notifyq.StatusSent)
	require.Equal(b.t, []any{1, "m-1", notifyq.DeliveryDelivered}, []any{job.AttemptCount, job.ProviderID, job.DeliveryState})
	require.Len(b.t, b.attempts(id), 1)
	events, err := b.client.JobEvents(b.t.Context(), id)
	require.NoError(b.t, err)
	var written []string
	for _, e := range events {
		written = append(written, e.Topic)
	}
	require.Equal(b.t, append(topics, notifyq.TopicSent), written)
	require.Equal(b.t, 1, one[int](b, `select sum(sent)::int from (select sent from @tenant_usage_log union all select sent from @tenant_usage) u`))
	require.Zero(b.t, b.count("@check_invariants()"))
}

func parkedForTenant(n *notifyq.Notification) { n.Tenant, n.OnAmbiguous = "t", notifyq.AmbiguousPark }

func TestReportSettlesAWaitingRetry(t *testing.T) {
	t.Parallel()
	b, calls := newBundle(t), new(atomic.Int64)
	cfg := b.unansweredConfig(calls, nil)
	cfg.ReportWait = time.Hour
	b.start(cfg)
	id, fallback := b.scheduleWithFallback(annWithCopies, func(n *notifyq.Notification) { n.Sensitive = true })
	b.awaitPolicyCause(id, notifyqtype.CauseAwaitingReport)
	b.awaitReportRows("@worker_options", 1)

	forged := reportAbout(id, notifyq.ReportDelivered, "ann@example.test")
	forged.Unauthenticated = true
	require.Equal(t, notifyq.RecordedReports{Stored: 4}, b.recordReports(forged, reportOf(id, notifyq.ReportAccepted),
		reportOf(id, notifyq.ReportDropped), reportOf(fallback, notifyq.ReportDelivered)))
	_, err := b.client.ForTenant("u").RecordReports(t.Context(), []notifyq.Report{reportOf(id, notifyq.ReportDelivered)})
	require.NoError(t, err)
	require.Equal(t, notifyq.StatusPending, b.job(id).Status)

	b.prove(id)
	b.requireSettled(id)
	require.Equal(t, notifyq.ReasonReported, b.job(id).Reason)
	require.Zero(t, b.count("@notification_queue"), "the fallback and the sensitive payload are gone")
	require.EqualValues(t, 1, calls.Load())
}

func TestReportDuringTheCallPreventsADeadLetter(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	b.start(b.unansweredConfig(new(atomic.Int64), b.prove))
	b.requireSettled(b.schedule(parkedForTenant))
}

// The report cannot apply to the attempt until the worker has recorded it.
func TestDropDuringTheCallClearsItsAttempt(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	b.start(b.unansweredConfig(new(atomic.Int64), func(id uuid.UUID) {
		_, err := b.client.RecordReports(t.Context(), []notifyq.Report{reportOf(id, notifyq.ReportDropped)})
		assert.NoError(t, err)
	}))
	b.schedule(parkedForTenant)
	b.awaitReportRows("@notification_attempts where effect = 'dropped'", 1)
}

// An attempt's stored start is computed when it is recorded, so a slow connection makes it late.
func TestDropClearsAFirstAttemptThatWasRecordedSlowly(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	id := b.schedule()
	b.end(notifyq.StatusDeadLettered, notifyq.ReasonExhausted, id)
	b.exec(`update @notification_outcomes set attempt_count = 1`)
	b.exec(`insert into @notification_attempts (id, redrive_count, number, started_at, ended_at, class, worker)
		values ($1, 0, 1, now() + interval '1 hour', now() + interval '1 hour', 'ambiguous', 'w')`, id)
	b.recordReports(reportOf(id, notifyq.ReportDropped))
	require.Equal(t, 1, b.count("@notification_attempts where effect = 'dropped'"))
}

func TestReportSettlesAClaimedRetry(t *testing.T) {
	t.Parallel()
	b, calls := newBundle(t), new(atomic.Int64)
	cfg := b.unansweredConfig(calls, nil)
	cfg.ReportWait = -1
	cfg.Prepare = func(_ context.Context, d *notifyq.Delivery) error {
		if d.Attempt == 2 {
			b.prove(d.Key)
		}
		return nil
	}
	b.start(cfg)
	b.awaitReportRows("@worker_options", 1)
	b.requireSettled(b.schedule(annWithCopies))
	require.EqualValues(t, 1, calls.Load())
}

func TestReportSettlesADeadLetter(t *testing.T) {
	t.Parallel()
	for name, prove := range map[string]func(b *bundle, id uuid.UUID){
		"directly": (*bundle).prove,
		"after a redrive": func(b *bundle, id uuid.UUID) {
			require.NoError(b.t, b.client.PauseChannel(b.t.Context(), notifyq.ChannelEmail, notifyq.Operation{}))
			_, err := b.client.Redrive(b.t.Context(), id, notifyq.Operation{})
			require.NoError(b.t, err)
			b.prove(id)
		},
		"in a recheck": func(b *bundle, id uuid.UUID) {
			b.inTx(pgx.ReadCommitted, func(tx pgx.Tx) {
				_, err := tx.Exec(b.t.Context(), b.sql(`select from @notification_outcomes for update`))
				require.NoError(b.t, err)
				b.prove(id)
			})
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			b := newBundle(t)
			b.start(b.unansweredConfig(new(atomic.Int64), nil))
			id := b.schedule(parkedForTenant)
			b.await(id, notifyq.StatusDeadLettered)
			b.awaitReportRows("@worker_options", 1)
			prove(b, id)
			b.requireSettled(id, notifyq.TopicDeadLettered)
			require.Zero(t, b.count("@delivery_reports where recheck_at is not null"))
		})
	}
}

func TestRetryWaitsOnlyIfReportsAreExpected(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	require.NoError(t, b.client.ExpectReports(t.Context(), notifyq.ChannelSMS))
	b.start(b.unansweredConfig(new(atomic.Int64), nil))
	id := b.schedule(func(n *notifyq.Notification) { n.MaxAttempts = 2 })
	b.await(id, notifyq.StatusDeadLettered)
	require.WithinDuration(t, b.attempts(id)[0].EndedAt, b.attempts(id)[1].StartedAt, 14*time.Second)

	require.NoError(t, b.client.ExpectReports(t.Context(), notifyq.ChannelEmail))
	id = b.schedule()
	due := b.awaitPolicyCause(id, notifyqtype.CauseAwaitingReport).NextAttemptAt
	require.WithinDuration(t, b.attempts(id)[0].EndedAt.Add(15*time.Second), due, 5*time.Second)
}

func TestReportWaitEndsBeforeExpiry(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	cfg := b.unansweredConfig(new(atomic.Int64), nil)
	cfg.ReportWait = time.Hour
	b.start(cfg)
	id := b.schedule(func(n *notifyq.Notification) { n.ExpiresAt = time.Now().Add(20 * time.Minute) })
	job := b.awaitPolicyCause(id, notifyqtype.CauseAwaitingReport)
	require.WithinDuration(t, job.ExpiresAt.Add(-10*time.Minute), job.NextAttemptAt, time.Minute)
}

func TestEarlyReportIsMatchedByProviderID(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	early, late := reportAbout(uuid.Nil, notifyq.ReportBounced, "ann@example.test"), reportOf(uuid.Nil, notifyq.ReportComplained)
	early.ProviderID, late.ProviderID = "m-1", "m-1"
	b.run(notifyq.ProviderFunc(func(ctx context.Context, _ notifyq.Delivery) (notifyq.Receipt, error) {
		_, err := b.client.RecordReports(ctx, []notifyq.Report{early})
		return notifyq.Receipt{ProviderID: "m-1"}, err
	}))
	id := b.schedule(annWithCopies)
	b.awaitJob(id, func(j notifyq.Job) bool { return j.DeliveryState == notifyq.DeliveryBounced })
	require.Equal(t, []string{"t bounce ann@example.test"}, b.suppressedByReports())
	require.Equal(t, notifyq.RecordedReports{Stored: 1, Duplicates: 1}, b.recordReports(early, late))
	require.Equal(t, notifyq.DeliveryComplained, b.job(id).DeliveryState)
	require.Equal(t, 2, b.count("@delivery_reports"))
	require.Equal(t, 1, one[int](b, `select sum(bounced)::int from @report_counts`))
}
