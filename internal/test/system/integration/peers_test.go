package integration

import (
	"context"
	"errors"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/test/level"
)

// jobClaims counts the claims of a pool's workers, and can freeze those workers before their next claim.
type jobClaims struct {
	count  *atomic.Int64
	frozen atomic.Bool
	thawed <-chan struct{}
}

func (c *jobClaims) TraceBatchStart(ctx context.Context, _ *pgx.Conn, data pgx.TraceBatchStartData) context.Context {
	for _, query := range data.Batch.QueuedQueries {
		if !strings.Contains(query.SQL, "waits_for = null, first_attempt_at =") {
			continue
		}

		c.count.Add(1)
		if c.frozen.Load() {
			<-c.thawed
		}
	}
	return ctx
}

func (*jobClaims) TraceQueryStart(ctx context.Context, _ *pgx.Conn, _ pgx.TraceQueryStartData) context.Context {
	return ctx
}
func (*jobClaims) TraceQueryEnd(context.Context, *pgx.Conn, pgx.TraceQueryEndData)     {}
func (*jobClaims) TraceBatchQuery(context.Context, *pgx.Conn, pgx.TraceBatchQueryData) {}
func (*jobClaims) TraceBatchEnd(context.Context, *pgx.Conn, pgx.TraceBatchEndData)     {}

// peerWorkers are processes that each have a client and a worker, which polls once an hour.
type peerWorkers struct {
	processes []*bundle
	tracers   []*jobClaims
	claims    atomic.Int64
	last      atomic.Int64 // the index of the one that made the latest call
}

func (b *bundle) startPeerWorkers(n int, p notifyq.Provider, edit ...func(*notifyq.WorkerConfig)) *peerWorkers {
	w := &peerWorkers{}
	for i := range n {
		tracer := &jobClaims{count: &w.claims, thawed: b.t.Context().Done()}
		process := b.through(b.newPool(func(cfg *pgxpool.Config) { cfg.ConnConfig.Tracer = tracer }))
		process.listening(newCourier(func(ctx context.Context, d notifyq.Delivery) error {
			w.last.Store(int64(i))
			return errorOf(p.Deliver(ctx, d))
		}), edit...)

		w.processes = append(w.processes, process)
		w.tracers = append(w.tracers, tracer)
	}
	return w
}

// commitJob schedules in a caller's transaction, which rules out a handoff.
func (b *bundle) commitJob() uuid.UUID {
	n := email(uuid.NewString())
	n.Tenant = "acme"

	var id uuid.UUID
	b.inTx(pgx.ReadCommitted, func(tx pgx.Tx) {
		scheduled, err := b.client.ScheduleTx(b.t.Context(), tx, n)
		require.NoError(b.t, err)
		id = scheduled.ID
	})
	return id
}

// awaitCheapJobs sends jobs until three in a row take at most limit claims. A stall makes all workers claim, by design.
func (w *peerWorkers) awaitCheapJobs(producer *bundle, limit int64) {
	const settle = 250 * time.Millisecond // for later claims, which have no signal

	deadline := time.Now().Add(patience)
	for cheap := 0; cheap < 3; {
		w.claims.Store(0)
		producer.await(producer.commitJob(), notifyq.StatusSent)
		time.Sleep(settle)

		claims := w.claims.Load()
		require.True(producer.t, time.Now().Before(deadline), "a job still takes %d claims", claims)

		cheap++
		if claims == 0 || claims > limit {
			cheap = 0
		}
	}
}

func TestLoneJobTakesOneClaim(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	b := newBundle(t)
	workers := b.startPeerWorkers(3, accepting())

	workers.awaitCheapJobs(workers.processes[0], 1)
	workers.awaitCheapJobs(b, 1)

	// A paused tenant's backlog does not make the other workers claim.
	b.limitTenant("paused", notifyq.TenantLimits{Paused: true})
	b.scheduleMany(20, ownedBy("paused"))
	workers.awaitCheapJobs(b, 2)
}

func TestWorkersWithARateAndAccountsShareWakeUps(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	b := newBundle(t)
	workers := b.startPeerWorkers(3, accepting(), func(cfg *notifyq.WorkerConfig) {
		account := cfg.Providers["EMAIL"].Provider
		cfg.Providers["EMAIL"] = notifyq.ProviderConfig{
			RatePerSecond: 14,
			Route:         &notifyq.Route{LookUp: func(context.Context, string) (notifyq.Provider, error) { return account, nil }},
		}
	})
	workers.awaitCheapJobs(b, 2)
}

func TestJobsReachEveryFreeSlotWithoutAPoll(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	var hang atomic.Bool
	var hanging atomic.Int64
	slow := provider(func(notifyq.Delivery) error {
		if hang.Load() {
			hanging.Add(1)
			<-t.Context().Done()
		}
		return nil
	})

	workers := b.startPeerWorkers(3, slow, func(cfg *notifyq.WorkerConfig) {
		cfg.Concurrency = 2
		cfg.BatchSize = 2
	})
	workers.awaitCheapJobs(b, 1)

	hang.Store(true)
	b.scheduleMany(6)
	require.Eventually(t, func() bool { return hanging.Load() == 6 }, patience, poll)
}

func TestWorkerWhoseCallsFailDoesNotGetEveryJob(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	var broken atomic.Int64
	var workers *peerWorkers
	broken.Store(-1)
	workers = b.startPeerWorkers(2, provider(func(notifyq.Delivery) error {
		if index := broken.Load(); index >= 0 && index == workers.last.Load() {
			return notifyq.Permanent(errors.New("refused"))
		}
		return nil
	}))
	workers.awaitCheapJobs(b, 1)

	broken.Store(workers.last.Load())
	for range 20 {
		if b.awaitJob(b.commitJob(), func(j notifyq.Job) bool { return j.Status == notifyq.StatusSent || j.Reason != "" }).Status == notifyq.StatusSent {
			return
		}
	}
	t.Fatal("the healthy worker got no job")
}

func TestFrozenWorkersJobsGoToItsPeerWithoutAPoll(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	workers := b.startPeerWorkers(2, accepting())
	workers.awaitCheapJobs(b, 1)

	onCall := workers.last.Load()
	workers.tracers[onCall].frozen.Store(true)
	b.await(b.commitJob(), notifyq.StatusSent)
	b.await(workers.processes[onCall].commitJob(), notifyq.StatusSent)
}
