package integration

import (
	"encoding/json"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
)

func TestSystemRequestLivesWhileItsFallbackAwaitsAReport(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	require.NoError(t, b.client.Policies().Set(t.Context(), "codes", notifyq.Policy{FallbackOnUndelivered: time.Hour}, operator))
	id, fallback := b.scheduleWithFallback(func(n *notifyq.Notification) { n.Category = "codes" })
	b.start(b.requestConfig())
	b.await(id, notifyq.StatusSent)
	b.awaitReportRows("@finished_jobs", 0)
	require.Zero(t, b.count(requestEventsSQL))
	b.recordReports(reportOf(id, notifyq.ReportBounced))
	require.Equal(t, fallback, b.requireOutcomes(id, "sent/").DecidedBy)
}

func TestSystemRequestEventSeesAPairThatEndsConcurrently(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	b.startRequestEvents()
	primary, fallback := b.scheduleWithFallback()
	b.inTx(pgx.ReadCommitted, func(tx pgx.Tx) {
		_, err := tx.Exec(t.Context(), b.sql(`select from @cancel_jobs($1, 'fallback_unused')`), []uuid.UUID{fallback})
		require.NoError(t, err)
		b.exec(`select from @cancel_jobs($1, 'replaced')`, []uuid.UUID{primary})
		require.Zero(t, b.publishRequests(10))
	})

	fix := b.sabotage("finished_jobs", "delete", "true", "57P01")
	_, err := b.store.PublishRequestEvents(t.Context(), b.Pool, uuid.Nil, 10, true)
	require.Error(t, err)
	fix()
	together(4, func(int) { b.publishRequests(10) })
	b.requireOutcomes(primary, "cancelled/replaced")
}

func TestSystemRequestEventReachesOnlyItsTenantsSubscribers(t *testing.T) {
	t.Parallel()
	h := newHookFixture(t)
	h.create("acme", "crm", "request.*")
	h.create("acme", "jobs", "notification.*")
	h.create("other", "foreign")
	h.startRequestEvents()
	id := h.schedule(tomorrow, func(n *notifyq.Notification) { n.Tenant = "acme" })
	_, err := h.client.Cancel(t.Context(), id, notifyq.Operation{Reason: "suspected fraud"})
	require.NoError(t, err)
	h.worker(func(cfg *notifyq.WorkerConfig) { cfg.RequestEvents = true })

	var got requestEvent
	body := h.awaitRequests("crm", 1)[0].body
	require.NoError(t, json.Unmarshal([]byte(body), &got))
	require.Equal(t, requestEvent{id, id, "cancelled", "cancel_requested", h.bundle.job(id).IdempotencyKey, 1}, got)
	require.NotContains(t, body, "fraud")
	require.Equal(t, 1, h.count("@webhook_deliveries"))
	require.Zero(t, h.count("@outbox_events"), "no relay would read it")
}

func TestSystemRequestEventsOutlastWorkersWithoutTheOption(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	const marks = `@worker_options where name like 'request_events overdue%'`
	on, off := b.requestConfig(), b.requestConfig()
	off.RequestEvents, off.RecoveryInterval = false, 100*time.Millisecond
	b.start(off)
	b.await(b.schedule(), notifyq.StatusSent)
	require.Zero(t, b.count("@finished_jobs"))
	first := b.start(on)
	b.awaitReportRows(`@worker_options where name = 'request_events'`, 1)
	require.NoError(t, first.drain())

	// leaveOverdue has the other worker send a job, whose event then waits.
	leaveOverdue := func() uuid.UUID {
		id := b.await(b.schedule(), notifyq.StatusSent).ID
		b.exec(`update @finished_jobs set finished_at = now() - interval '2 days'`)
		require.Eventually(t, func() bool { return b.count(marks) > 0 }, patience, poll)
		return id
	}
	kept := leaveOverdue()
	second := b.start(on)
	b.requireOutcomes(kept, "sent/")
	require.NoError(t, second.drain())

	leaveOverdue()
	b.exec(`insert into @worker_options select 'request_events overdue ' || i from generate_series(1, 60) i`)
	b.logs.await(t, "worker.request_events_stopped")
	b.awaitReportRows("@finished_jobs", 0)
	b.await(b.schedule(), notifyq.StatusSent)
	require.Equal(t, []int{0, 0, 1}, []int{b.count("@finished_jobs"), b.count(`@worker_options where name like 'request%'`), b.count("@outbox_events")})
}
