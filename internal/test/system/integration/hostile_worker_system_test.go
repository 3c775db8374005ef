package integration

import (
	"testing"

	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/test/dbtest"
)

// A failover or an administrator makes the server read-only for a while. Outcomes from that period are kept, nothing is
// sent twice, and events resume too.
func TestSystemWorkerSurvivesReadOnlyPeriod(t *testing.T) {
	t.Parallel()
	server := dbtest.NewServer(t)
	b := bundleOn(t, server.New(t))
	c, results := held()
	cfg := b.config(c)
	cfg.Concurrency, cfg.Publisher = 10, acknowledging()
	cfg.Relay.Topics = "*"
	ids := b.scheduleMany(30)
	b.start(cfg)
	for range cfg.Concurrency {
		c.next(t)
	}

	server.Demote(t)
	respondAll(t, results, cfg.Concurrency/2, nil)
	refused := func(e logEntry) bool {
		return e.attrs["error"] == "the server is a standby, which can't write (database error 25006)"
	}
	b.logs.awaitMatch(t, "worker.record_failed", refused)
	require.Equal(t, notifyq.StatusProcessing, b.await(ids[0], notifyq.StatusProcessing).Status, "it can be read")
	late := email("late")
	_, err := b.client.Schedule(t.Context(), late)
	require.Error(t, err)

	server.Promote(t)
	close(results)
	require.Eventually(t, func() bool {
		s, err := b.client.Schedule(t.Context(), late)
		if err == nil && !s.Replayed {
			ids = append(ids, s.ID)
		}
		return err == nil
	}, patience, poll)
	b.awaitCount(notifyq.StatusSent, len(ids))
	requireOnce(t, c, ids)
	require.Eventually(t, func() bool {
		return one[int](b, `select count(*) from @outbox_events where published_at is not null`) == len(ids)
	}, patience, poll)
}

// A worker needs three connections, but only one may be available. It must not use that one for LISTEN.
func TestSystemListenerReleasesTheLastConnection(t *testing.T) {
	t.Parallel()
	server := dbtest.NewServer(t, "max_connections", "25")
	b := bundleOn(t, server.New(t))
	b = b.through(b.newPool(func(cfg *pgxpool.Config) { cfg.MaxConns = 1 })) // otherwise the test would take the worker's connection
	name := "worker of " + b.Schema
	c := accepting()
	cfg := b.config(c)
	cfg.Client = nil
	ids := b.scheduleMany(10)
	worker, err := notifyq.NewWorker(b.newPool(with("application_name", name)), dbtest.WithMargins(cfg))
	require.NoError(t, err)
	b.startRun(worker.Run)
	b.awaitCount(notifyq.StatusSent, len(ids))
	require.Eventually(t, func() bool { return worker.Stats().Listening }, patience, poll)
	listener := b.awaitListener(name)

	server.Occupy(t)
	require.Eventually(t, func() bool { // the worker may reconnect first
		b.exec(`select pg_terminate_backend(pid, 1000) from pg_stat_activity where application_name = $1 and pid <> $2`, name, listener)
		server.Occupy(t)
		// A backend that is still starting has no name yet, and may be the worker's.
		return one[bool](b, `select count(*) = 25 and count(*) filter (where application_name = $1) = 1
			and bool_and(coalesce(state, 'starting') <> 'starting') from pg_stat_activity where backend_type = 'client backend'`, name)
	}, patience, poll)
	ids = append(ids, b.scheduleMany(10)...)
	b.awaitCount(notifyq.StatusSent, len(ids))
	requireOnce(t, c, ids)
	require.Equal(t, "the server has no free connections, so the listener released its own", b.logs.await(t, "listener.lost").attrs["error"])
}
