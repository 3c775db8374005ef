package integration

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/store"
	"github.com/notifyq/notifyq/internal/test/dbtest"
)

// errNo is a generic provider error.
var errNo = errors.New("no")

func TestTenWorkersDeliverEachJobOnce(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	c := accepting()
	ids := b.scheduleMany(400)
	for i := range 10 {
		cfg := b.config(c)
		cfg.ID = fmt.Sprintf("worker-%d", i)
		cfg.BatchSize = 40
		b.start(cfg)
	}
	b.awaitCount(notifyq.StatusSent, len(ids))
	requireOnce(t, c, ids)
}

func TestProviderGetsScheduledContentUnderOneKey(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	id := b.schedule(func(n *notifyq.Notification) {
		n.Recipient = "someone@example.test"
		n.Tenant = "acme"
		n.Payload = []byte(`{"x": 1.10, "n": 12345678901234567890}`)
		n.MaxAttempts = 2
	})
	c := failing(errNo)
	b.run(c)
	first, second := c.next(t), c.next(t)
	require.Equal(t, notifyq.Delivery{
		Key: id, Attempt: 1, FirstAttemptAt: first.FirstAttemptAt, Tenant: "acme", Recipient: "someone@example.test",
		Channel: notifyq.ChannelEmail, Payload: []byte(`{"x": 1.10, "n": 12345678901234567890}`), Priority: notifyq.PriorityNormal,
	}, first)
	require.WithinDuration(t, b.job(id).CreatedAt, first.FirstAttemptAt, patience)
	again := first
	again.Attempt = 2
	require.Equal(t, again, second, "the key and the first attempt's time stay")

	b.await(id, notifyq.StatusDeadLettered)
	_, err := b.client.Redrive(t.Context(), id, notifyq.Operation{})
	require.NoError(t, err)
	require.Equal(t, first, c.next(t), "a redrive counts attempts from one, under the same key")
	b.awaitJob(id, func(j notifyq.Job) bool { return j.Status == notifyq.StatusDeadLettered && j.RedriveCount == 1 })
}

func TestSentJobHasItsProviderID(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	id := b.schedule()
	b.run(accepting())
	job := b.await(id, notifyq.StatusSent)
	require.Equal(t, "p-"+id.String(), job.ProviderID)
	require.Equal(t, 1, job.AttemptCount)
	require.False(t, job.SentAt.IsZero())
	require.Empty(t, b.failedAttempts(id))
	require.Zero(t, job.LockedBy)
}

// The provider reads the database's clock.
func TestNoJobIsDeliveredOrHeldBeforeItIsDue(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	var early atomic.Int64
	c := newCourier(func(ctx context.Context, d notifyq.Delivery) error {
		var due bool
		err := b.Pool.QueryRow(context.WithoutCancel(ctx), b.sql(`select now() >= scheduled_at from @notifications where id = $1`), d.Key).Scan(&due)
		if assert.NoError(t, err) && !due {
			early.Add(1)
		}
		return nil
	})
	for range 3 {
		b.run(c)
	}
	ids := b.scheduleMany(30, func(n *notifyq.Notification) { n.Delay = 400 * time.Millisecond })
	held := one[int64](b, `select count(*) from @notification_queue q join @notifications n using (id)
		where q.status = 1 and n.scheduled_at > clock_timestamp()`)
	require.Zero(t, held)
	b.awaitCount(notifyq.StatusSent, len(ids))
	require.Zero(t, early.Load())
	requireOnce(t, c, ids)
}

func TestWorkerLeavesChannelsItDoesNotServeToOthers(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	sms := b.schedule(onChannel("SMS"))
	email := b.schedule()
	b.run(accepting())
	b.await(email, notifyq.StatusSent)
	require.Equal(t, notifyq.StatusPending, b.job(sms).Status)
	cfg := b.config(nil)
	cfg.Providers = map[notifyq.Channel]notifyq.ProviderConfig{"SMS": {Provider: accepting()}}
	b.start(cfg)
	b.await(sms, notifyq.StatusSent)
}

func TestSchedulingWakesAWorkerThatWouldPollMuchLater(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	cfg := b.config(accepting())
	cfg.PollInterval, cfg.PollOnly = time.Hour, true // the client wakes it directly
	b.start(cfg)
	b.logs.await(t, "worker.started")
	b.await(b.schedule(), notifyq.StatusSent) // may still be found by the first poll
	b.await(b.schedule(), notifyq.StatusSent)
}

func TestJobWithoutAWakeIsFoundByPolling(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	cfg := b.config(accepting())
	cfg.Client, cfg.PollOnly = nil, true
	b.start(cfg)
	b.await(b.schedule(), notifyq.StatusSent)
	b.await(b.schedule(), notifyq.StatusSent)
}

func TestJobThatIsBeingDeliveredIsNotCancelled(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	id := b.schedule(withAttempts(2))
	c, results := held()
	b.run(c)
	c.next(t)
	job, err := b.client.Cancel(t.Context(), id, notifyq.Operation{})
	require.ErrorIs(t, err, notifyq.ErrNotCancellable)
	require.Equal(t, notifyq.StatusProcessing, job.Status)
	respondAll(t, results, 1, errNo) // the attempt's outcome still applies
	c.next(t)
	respondAll(t, results, 1, nil)
	b.await(id, notifyq.StatusSent)
}

// The worker must have connections for leases and outcomes, whatever the service does with its pool.
func TestExhaustedServicePoolDoesNotBlockTheWorker(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	c, results := held()
	cfg := b.config(c)
	cfg.Concurrency, cfg.BatchSize = 1, 4
	cfg.Lease = renewableLease
	cfg.Providers["EMAIL"] = notifyq.ProviderConfig{Provider: c, Timeout: time.Minute}
	ids := b.scheduleMany(4)
	b.start(cfg)
	c.next(t)
	// Observe from a connection outside the pool.
	conn, err := pgx.Connect(t.Context(), b.URL)
	require.NoError(t, err)
	defer conn.Close(context.Background())
	for range b.Pool.Config().MaxConns {
		held, err := b.Pool.Acquire(t.Context())
		require.NoError(t, err)
		defer held.Release()
	}
	leases := func() (earliest time.Time) {
		require.NoError(t, conn.QueryRow(t.Context(), b.sql(`select min(leased_until) from @notification_queue where id = any($1) and status = 1`),
			ids[1:]).Scan(&earliest))
		return earliest
	}
	before := leases()
	require.Eventually(t, func() bool { return leases().After(before) }, patience, poll, "waiting jobs' leases are renewed")
	close(results)
	require.Eventually(t, func() bool {
		var n int
		err := conn.QueryRow(t.Context(), b.sql(`select count(*) from @notification_outcomes where status = 2`)).Scan(&n)
		return err == nil && n == len(ids)
	}, patience, poll)
}

// While the queue is locked, each of the worker's concurrent activities needs a connection.
func TestWorkerOpensNoMoreConnectionsThanPromised(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		promised int
		edit     func(cfg *notifyq.WorkerConfig)
	}{
		"alone": {3, func(*notifyq.WorkerConfig) {}},
		"with a publisher": {5, func(cfg *notifyq.WorkerConfig) {
			cfg.Publisher = acknowledging()
			cfg.Relay.Topics = "*"
		}},
		"with a limit":    {4, func(cfg *notifyq.WorkerConfig) { cfg.RateLimits = []notifyq.RateLimit{{Max: 1000, Window: time.Hour}} }},
		"that only polls": {2, func(cfg *notifyq.WorkerConfig) { cfg.PollOnly = true }},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			newBundle(t).spendConnections(c.promised, c.edit)
		})
	}
}

// connectionCounter tracks the connections that are opened with a pool's settings.
type connectionCounter struct {
	mu             sync.Mutex
	conns, givenUp []*pgconn.PgConn
	peak           int
}

func (c *connectionCounter) opened(_ context.Context, conn *pgconn.PgConn) error {
	c.mu.Lock()
	c.conns = append(c.conns, conn)
	c.mu.Unlock()
	c.count()
	return nil
}

// closing notes that a pool has given up a connection. A pool may replace it before it has closed, for example after a timeout.
func (c *connectionCounter) closing(conn *pgx.Conn) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.givenUp = append(c.givenUp, conn.PgConn())
}

// count returns the number of open connections, and the highest number that were in use together.
func (c *connectionCounter) count() (open, peak int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	inUse := 0
	for _, conn := range c.conns {
		select {
		case <-conn.CleanupDone():
		default:
			open++
			if !slices.Contains(c.givenUp, conn) {
				inUse++
			}
		}
	}
	c.peak = max(c.peak, inUse)
	return open, c.peak
}

// spendConnections runs a worker that needs exactly its maximum number of connections.
func (b *bundle) spendConnections(promised int, edit func(cfg *notifyq.WorkerConfig)) {
	t := b.t
	t.Helper()
	var counter connectionCounter
	counted := b.through(b.newPool(func(cfg *pgxpool.Config) {
		cfg.ConnConfig.AfterConnect, cfg.BeforeClose = counter.opened, counter.closing
	}))
	c, results := held()
	cfg := counted.config(c)
	cfg.Client = nil
	cfg.Concurrency = 2
	cfg.BatchSize = 20
	cfg.Providers["EMAIL"] = notifyq.ProviderConfig{Provider: c, Timeout: patience}
	edit(&cfg)
	ids := b.scheduleMany(8, parked)
	worker, err := notifyq.NewWorker(counted.Pool, dbtest.WithMargins(cfg))
	require.NoError(t, err)
	w := b.startRun(worker.Run)
	c.next(t)
	b.inTx(pgx.ReadCommitted, func(tx pgx.Tx) {
		_, err := tx.Exec(t.Context(), b.sql(`lock table @notification_queue, @outbox_events in access exclusive mode`))
		require.NoError(t, err)
		close(results)
		require.Eventually(t, func() bool { _, peak := counter.count(); return peak >= promised }, patience, poll)
		time.Sleep(2 * cfg.RecoveryInterval) // lets the other activities ask for a connection too
	})
	b.awaitCount(notifyq.StatusSent, len(ids))
	require.NoError(t, w.stop())
	_, peak := counter.count()
	require.Equal(t, promised, peak)
	require.Eventually(t, func() bool { open, _ := counter.count(); return open == 0 }, patience, poll, "a stopped worker holds no connection")
}

func TestWorkerRunsOnlyOnce(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	worker, err := notifyq.NewWorker(b.Pool, dbtest.WithMargins(b.config(accepting())))
	require.NoError(t, err)
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	require.NoError(t, worker.Run(ctx))
	require.ErrorIs(t, worker.Run(t.Context()), notifyq.ErrInvalid)
}

func TestRunWithAnEndedContextTouchesNothing(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	id := b.schedule()
	before := b.job(id)
	c := accepting()
	worker, err := notifyq.NewWorker(b.Pool, dbtest.WithMargins(b.config(c)))
	require.NoError(t, err)
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	require.NoError(t, worker.Run(ctx))
	require.Empty(t, c.all())
	require.Equal(t, before, b.job(id))
}

func TestRunRefusesADatabaseWithoutTheSchema(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	cfg := b.config(accepting())
	cfg.Schema, cfg.Client = "nothing_here", nil
	worker, err := notifyq.NewWorker(b.Pool, dbtest.WithMargins(cfg))
	require.NoError(t, err)
	require.ErrorIs(t, worker.Run(t.Context()), notifyq.ErrSchema)
}

func TestWorkerRejectsInvalidConfig(t *testing.T) {
	t.Parallel()
	pool, err := pgxpool.New(t.Context(), "postgres://nobody@127.0.0.1:1/none")
	require.NoError(t, err)
	t.Cleanup(pool.Close)
	elsewhere, err := notifyq.NewClient(pool, dbtest.WithMargins(notifyq.ClientConfig{Schema: "elsewhere"}))
	require.NoError(t, err)
	email := func(edit func(*notifyq.ProviderConfig)) func(*notifyq.WorkerConfig) {
		return func(cfg *notifyq.WorkerConfig) {
			p := cfg.Providers["EMAIL"]
			edit(&p)
			cfg.Providers["EMAIL"] = p
		}
	}
	for field, edit := range map[string]func(*notifyq.WorkerConfig){
		"Schema": func(c *notifyq.WorkerConfig) { c.Schema = "no;pe" },
		"ID":     func(c *notifyq.WorkerConfig) { c.ID = "a\nb" },
		"Client": func(c *notifyq.WorkerConfig) {
			c.Client = elsewhere
			c.Schema = "notifyq"
		},
		"Concurrency":       func(c *notifyq.WorkerConfig) { c.Concurrency = 10_001 },
		"BatchSize":         func(c *notifyq.WorkerConfig) { c.BatchSize = -1 },
		"PollInterval":      func(c *notifyq.WorkerConfig) { c.PollInterval = time.Millisecond },
		"Lease":             func(c *notifyq.WorkerConfig) { c.Lease = 999 * time.Millisecond },
		"RecoveryInterval":  func(c *notifyq.WorkerConfig) { c.RecoveryInterval = time.Millisecond },
		"ShutdownTimeout":   func(c *notifyq.WorkerConfig) { c.ShutdownTimeout = -1 },
		"Retry.BaseDelay":   func(c *notifyq.WorkerConfig) { c.Retry.BaseDelay = time.Microsecond },
		"Retry.MaxDelay":    func(c *notifyq.WorkerConfig) { c.Retry.MaxDelay = 25 * time.Hour },
		"RateLimits[0].Max": func(c *notifyq.WorkerConfig) { c.RateLimits = []notifyq.RateLimit{{Window: time.Minute}} },
		"LowPriorityShare":  func(c *notifyq.WorkerConfig) { c.LowPriorityShare = 0.91 },
		"Retention":         func(c *notifyq.WorkerConfig) { c.Retention = time.Second },
		"AuditRetention":    func(c *notifyq.WorkerConfig) { c.AuditRetention = time.Hour },
		"ParkedRetention":   func(c *notifyq.WorkerConfig) { c.ParkedRetention = time.Second },
		"Archive":           func(c *notifyq.WorkerConfig) { c.Archive = notifyq.JSONLines(io.Discard) },
		"EventRetention":    func(c *notifyq.WorkerConfig) { c.EventRetention = time.Second },
		"Providers":         func(c *notifyq.WorkerConfig) { c.Providers = nil },
		// The limit does not depend on Lease, which is renewed.
		"Providers[EMAIL].Timeout":       email(func(p *notifyq.ProviderConfig) { p.Timeout = time.Hour + 1 }),
		"Providers[EMAIL].Provider":      email(func(p *notifyq.ProviderConfig) { p.Provider = nil }),
		"Providers[EMAIL].Concurrency":   email(func(p *notifyq.ProviderConfig) { p.Concurrency = 11 }),
		"Providers[EMAIL].RatePerSecond": email(func(p *notifyq.ProviderConfig) { p.RatePerSecond = -1 }),
	} {
		cfg := notifyq.WorkerConfig{Providers: map[notifyq.Channel]notifyq.ProviderConfig{"EMAIL": {Provider: accepting()}}}
		_, err := notifyq.NewWorker(pool, cfg)
		require.NoError(t, err)
		edit(&cfg)
		_, err = notifyq.NewWorker(pool, cfg)
		var invalid *notifyq.InvalidError
		require.ErrorAs(t, err, &invalid, field)
		require.Equal(t, field, invalid.Field)
	}
	_, err = notifyq.NewWorker(nil, notifyq.WorkerConfig{})
	require.ErrorIs(t, err, notifyq.ErrInvalid)
}

// Control for the claim: reading and then updating without a lock gives one job to several workers. The test below
// drives the real statement in the same way.
func TestNaiveClaimHandsOneJobToSeveralWorkers(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	b.scheduleMany(5)
	claims := make(map[uuid.UUID]int)
	var read, wrote sync.WaitGroup
	var mu sync.Mutex
	read.Add(3)
	for range 3 {
		wrote.Go(func() {
			rows, err := b.Pool.Query(t.Context(), b.sql(`select id from @notification_queue where status = 0 limit 5`))
			ids, collectErr := pgx.CollectRows(rows, pgx.RowTo[uuid.UUID])
			read.Done()
			read.Wait() // all reads finish before the first write
			if err != nil || collectErr != nil {
				return
			}
			_, _ = b.Pool.Exec(t.Context(), b.sql(`update @notification_queue
				   set status = 1, attempt_count = 1, claim_token = $2, locked_by = 'w', locked_at = now(),
				       leased_until = now() + interval '1 minute', first_attempt_at = now() where id = any($1)`), ids, uuid.New())
			mu.Lock()
			defer mu.Unlock()
			for _, id := range ids {
				claims[id]++
			}
		})
	}
	wrote.Wait()
	for id, n := range claims {
		require.Equal(t, 3, n, "job %s", id)
	}
	require.Len(t, claims, 5)
}

func TestClaimHandsEachJobToOneWorker(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	const jobs, workers = 300, 8
	b.scheduleMany(jobs)
	claims := make(map[uuid.UUID]int)
	var mu sync.Mutex
	var ready, done sync.WaitGroup
	ready.Add(workers)
	for range workers {
		done.Go(func() {
			ready.Done()
			ready.Wait()
			for {
				got, _, err := b.store.Claim(t.Context(), b.Pool, store.Claimant{Worker: "w", Token: uuid.New(), Lease: time.Minute},
					store.Lane{Channel: "EMAIL", Limit: 5, Ranges: []store.Range{{Priority: 2, Limit: 5}}})
				if err != nil {
					t.Errorf("claim: %v", err)
					return
				}
				mu.Lock()
				for _, j := range got {
					claims[j.ID]++
				}
				left := jobs - len(claims)
				mu.Unlock()
				if left <= 0 {
					return
				}
			}
		})
	}
	done.Wait()
	require.Len(t, claims, jobs)
	for id, n := range claims {
		require.Equal(t, 1, n, "job %s", id)
	}
}

// Without SKIP LOCKED the claim waits for the other transaction, which never ends here.
func TestClaimSkipsLockedJobs(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	ids := b.scheduleMany(4)
	tx, err := b.Pool.Begin(t.Context())
	require.NoError(t, err)
	defer func() { _ = tx.Rollback(context.Background()) }()
	_, err = tx.Exec(t.Context(), b.sql(`select from @notification_queue where id = any($1) for update`), ids[:2])
	require.NoError(t, err)
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	got, _, err := b.store.Claim(ctx, b.Pool, store.Claimant{Worker: "w", Token: uuid.New(), Lease: time.Minute},
		store.Lane{Channel: "EMAIL", Limit: 10, Ranges: []store.Range{{Priority: 2, Limit: 10}}})
	require.NoError(t, err)
	var claimed []uuid.UUID
	for _, j := range got {
		claimed = append(claimed, j.ID)
	}
	require.ElementsMatch(t, ids[2:], claimed)
}

// A pod that restarts under the same name does not renew its predecessor's leases.
func TestWorkerDoesNotRenewLeasesOfEarlierWorkerWithSameName(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	id := b.schedule()
	token := uuid.New()
	_, _, err := b.store.Claim(t.Context(), b.Pool, store.Claimant{Worker: "W1", Token: token, Lease: time.Minute},
		store.Lane{Channel: "EMAIL", Limit: 1, Ranges: []store.Range{{Priority: 2, Limit: 1}}})
	require.NoError(t, err)
	c := accepting()
	cfg := b.config(c)
	cfg.ID = "W1"
	b.start(cfg)
	b.await(b.schedule(), notifyq.StatusSent)
	require.Equal(t, notifyq.StatusProcessing, b.job(id).Status, "the lease still runs")
	b.expireLeases(id)
	job := b.await(id, notifyq.StatusSent)
	require.Equal(t, 2, job.AttemptCount)
}

// Two live processes of one name neither renew nor complete each other's claims.
func TestWorkersOfOneNameDoNotShareClaims(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	first, late := ignoringContext()
	second, ownerResults := ignoringContext()
	id := b.schedule()
	for _, c := range []*courier{first, second} {
		cfg := b.config(c)
		cfg.ID = "W1"
		cfg.Concurrency = 1
		cfg.BatchSize = 1
		b.start(cfg)
		if c == second {
			b.expireLeases(id)
		}
		c.next(t)
	}
	respondAll(t, late, 1, notifyq.Permanent(errNo))
	b.logs.awaitJob(t, "job.claim_lost", id)
	require.Equal(t, notifyq.StatusProcessing, b.job(id).Status)
	respondAll(t, ownerResults, 1, nil)
	b.await(id, notifyq.StatusSent)
	require.Len(t, b.failedAttempts(id), 1, "the one that expired")
}

// A host can vanish at any moment, and a statement without a deadline would then wait until TCP gives up.
func TestEveryStatementOfAWorkerHasADeadline(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	tracer := &deadlineTracer{t: t}
	pool := b.newPool(func(cfg *pgxpool.Config) { cfg.ConnConfig.Tracer = tracer })
	cfg := b.config(accepting())
	cfg.Publisher = acknowledging()
	cfg.Relay.Topics = "*"
	cfg.Retention = time.Hour
	cfg.RateLimits = []notifyq.RateLimit{{Max: 5, Window: time.Hour}}
	worker, err := notifyq.NewWorker(pool, dbtest.WithMargins(cfg))
	require.NoError(t, err)
	running := b.startRun(worker.Run)
	b.await(b.schedule(), notifyq.StatusSent)
	require.Eventually(t, func() bool { return b.count(`@outbox_events where published_at is not null`) == 1 }, patience, poll)
	require.NoError(t, running.stop())
	require.Positive(t, tracer.statements.Load())
}

// deadlineTracer fails the test for each statement whose context has no deadline.
type deadlineTracer struct {
	t          *testing.T
	statements atomic.Int64
}

func (d *deadlineTracer) check(ctx context.Context, sql string) context.Context {
	d.statements.Add(1)
	if _, ok := ctx.Deadline(); !ok {
		d.t.Errorf("no deadline: %.200s", sql)
	}
	return ctx
}

func (d *deadlineTracer) TraceQueryStart(ctx context.Context, _ *pgx.Conn, data pgx.TraceQueryStartData) context.Context {
	return d.check(ctx, data.SQL)
}

func (d *deadlineTracer) TraceBatchQuery(ctx context.Context, _ *pgx.Conn, data pgx.TraceBatchQueryData) {
	d.check(ctx, data.SQL)
}

func (*deadlineTracer) TraceBatchStart(ctx context.Context, _ *pgx.Conn, _ pgx.TraceBatchStartData) context.Context {
	return ctx
}

func (*deadlineTracer) TraceQueryEnd(context.Context, *pgx.Conn, pgx.TraceQueryEndData) {}
func (*deadlineTracer) TraceBatchEnd(context.Context, *pgx.Conn, pgx.TraceBatchEndData) {}
