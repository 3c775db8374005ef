package integration

import (
	"context"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/engine/testmode"
	"github.com/notifyq/notifyq/internal/test/dbtest"
)

// A committed claim whose response was lost costs no attempt, and its jobs do not wait for the lease to expire.
func TestJobsWhoseClaimWasLostAreDeliveredAtOnce(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	ids := b.scheduleMany(20, withAttempts(1))
	proxy := dbtest.NewProxy(t, b.URL)
	c := accepting()
	cfg := b.config(c)
	cfg.ID = "the unlucky one"
	proxy.LoseAnswer(cfg.ID) // the first claim contains the worker's name
	b.behind(proxy).start(cfg)
	b.awaitCount(notifyq.StatusSent, len(ids))
	requireOnce(t, c, ids)
	require.EqualValues(t, len(ids), b.logs.await(t, "jobs.disclaimed").attrs["jobs"])
	for _, id := range ids {
		require.Equal(t, 1, b.job(id).AttemptCount)
	}
}

// The same for events.
func TestEventsWhoseClaimWasLostArePublishedAtOnce(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	ids := b.publish(10)
	proxy := dbtest.NewProxy(t, b.URL)
	p := acknowledging()
	proxy.LoseAnswer("the unlucky one")
	b.behind(proxy).relay(p, func(cfg *notifyq.RelayConfig) {
		cfg.ID, cfg.MaxAttempts = "the unlucky one", 1
		tune(cfg, func(o *testmode.Options) { o.DisableHeartbeat = true }) // its registration has the name too
	})
	b.awaitPublished(ids...)
	require.Equal(t, len(ids), p.count())
	require.EqualValues(t, len(ids), b.logs.await(t, "events.disclaimed").attrs["events"])
	require.Zero(t, one[int](b, `select max(failure_count) from @outbox_events`))
}

// pooled returns b connected through PgBouncer, with a proxy between PgBouncer and the server.
func (b *bundle) pooled(t *testing.T, proxy *dbtest.Proxy) *bundle {
	t.Helper()
	return b.through(openPool(t, dbtest.NewPooler(t, proxy.URL(), 2), func(cfg *pgxpool.Config) {
		cfg.ConnConfig.DefaultQueryExecMode = pgx.QueryExecModeCacheDescribe
	}))
}

// PgBouncer reports a lost server connection with its own code (08P01), which looks like an error from the server.
func TestJobsWhoseClaimWasLostBehindPgBouncerAreDeliveredAtOnce(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	ids := b.scheduleMany(20, withAttempts(1))
	proxy := dbtest.NewProxy(t, b.URL)
	c := accepting()
	cfg := b.config(c)
	cfg.ID, cfg.PollOnly = "the unlucky one", true
	proxy.LoseAnswer(cfg.ID)
	b.pooled(t, proxy).start(cfg)
	b.awaitCount(notifyq.StatusSent, len(ids))
	requireOnce(t, c, ids)
	require.Equal(t, "database error 08P01", b.logs.await(t, "worker.poll_failed").attrs["error"])
}

// Losing the response to the write between claim and delivery causes no delay either. That write is the first statement
// that contains the job's ID.
func TestJobWhoseStartWasLostIsDeliveredAtOnce(t *testing.T) {
	t.Parallel()
	for name, limits := range map[string][]notifyq.RateLimit{
		"its mark":      nil,
		"its admission": {{Max: 1, Window: time.Hour}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			b := newBundle(t)
			id := b.schedule(parked, withAttempts(1))
			proxy := dbtest.NewProxy(t, b.URL)
			proxy.LoseAnswer(string(id[:]))
			c := accepting()
			cfg := b.config(c)
			cfg.RateLimits, cfg.BatchSize = limits, 1 // another claim would contain the job's ID as its cursor
			b.behind(proxy).start(cfg)
			require.Equal(t, 1, b.await(id, notifyq.StatusSent).AttemptCount)
			requireOnce(t, c, []uuid.UUID{id})
			b.logs.await(t, "worker.start_failed")
		})
	}
}

// Outcomes that were committed despite a lost response must not count as lost claims.
func TestOutcomeWithALostResponseIsNotALostClaim(t *testing.T) {
	t.Parallel()
	for name, way := range map[string]func(*bundle, *testing.T, *dbtest.Proxy) *bundle{
		"directly":          func(b *bundle, _ *testing.T, proxy *dbtest.Proxy) *bundle { return b.behind(proxy) },
		"through PgBouncer": (*bundle).pooled,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			b := newBundle(t)
			id := b.schedule()
			proxy := dbtest.NewProxy(t, b.URL)
			proxy.LoseAnswer("p-" + id.String()) // the provider ID
			cfg := b.config(accepting())
			cfg.PollOnly = true
			w := way(b, t, proxy).start(cfg)
			b.await(id, notifyq.StatusSent)
			b.logs.await(t, "worker.record_recovered")
			require.NoError(t, w.stop())
			require.Empty(t, b.logs.matching("job.claim_lost", nil))
		})
	}
}

// Jobs released from a lost claim are behind the claim cursor, and are found there without a poll.
func TestJobsOfALostClaimAreFoundBehindTheCursor(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	ids := b.scheduleMany(200)
	proxy := dbtest.NewProxy(t, b.URL)
	var calls atomic.Int64
	c := newCourier(func(context.Context, notifyq.Delivery) error {
		if calls.Add(1) == 60 {
			proxy.LoseAnswer("the unlucky one")
		}
		return nil
	})
	cfg := b.config(c)
	cfg.ID = "the unlucky one"
	cfg.PollInterval = time.Hour
	cfg.BatchSize = 20
	cfg.Concurrency = 2
	b.behind(proxy).start(cfg)
	b.awaitCount(notifyq.StatusSent, len(ids))
	requireOnce(t, c, ids)
}

// Shutdown releases the jobs of a claim that was still running and whose response is lost.
func TestShutdownReleasesOrphanedClaims(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	id := b.schedule()
	turn, err := b.Pool.Begin(t.Context())
	require.NoError(t, err)
	_, err = turn.Exec(t.Context(), `select pg_advisory_xact_lock($1)`, claimTurn(b.Schema, "EMAIL"))
	require.NoError(t, err)
	proxy := dbtest.NewProxy(t, b.URL)
	cfg := b.config(accepting())
	cfg.ID = "the unlucky one"
	proxy.LoseAnswer(cfg.ID)
	w := b.behind(proxy).start(cfg)
	b.awaitWaiterOf(turn.Conn().PgConn().PID())
	w.cancel()
	b.logs.await(t, "worker.draining")
	require.NoError(t, turn.Rollback(t.Context()))
	require.NoError(t, w.stop())
	job := b.job(id)
	require.Equal(t, notifyq.StatusPending, job.Status)
	require.Zero(t, job.AttemptCount)
}
