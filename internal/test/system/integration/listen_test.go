package integration

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/engine/testmode"
	"github.com/notifyq/notifyq/internal/postgres/listen"
	"github.com/notifyq/notifyq/internal/test/dbtest"
)

// elsewhere returns the schema as another process sees it, with its own pool and client and no shared memory.
func (b *bundle) elsewhere() *bundle {
	b.t.Helper()
	return b.through(b.newPool())
}

// listening runs a worker that polls once an hour, and waits until it is listening.
func (b *bundle) listening(p notifyq.Provider, edit ...func(*notifyq.WorkerConfig)) *notifyq.Worker {
	b.t.Helper()
	cfg := b.config(p)
	cfg.PollInterval, cfg.RecoveryInterval = time.Hour, time.Hour
	for _, e := range edit {
		e(&cfg)
	}
	worker, err := notifyq.NewWorker(b.Pool, dbtest.WithMargins(cfg))
	require.NoError(b.t, err)
	b.startRun(worker.Run)
	require.Eventually(b.t, func() bool { return worker.Stats().Listening }, patience, poll)
	return worker
}

// listeningRelay is like listening, for a relay.
func (b *bundle) listeningRelay(p notifyq.Publisher) *runningRelay {
	b.t.Helper()
	r := b.relay(p, func(cfg *notifyq.RelayConfig) { cfg.PollInterval = time.Hour })
	require.Eventually(b.t, func() bool { return r.relay.Stats().Listening }, patience, poll)
	return r
}

// awaitListener returns the process ID of an application's only LISTEN session. It must wait, because a new session runs
// other statements after it reports that it is listening.
func (b *bundle) awaitListener(application string) int32 {
	b.t.Helper()
	const sql = `select array(select pid from pg_stat_activity where application_name = $1 and query ~ '^(listen |-- ping)')`
	var pids []int32
	require.Eventually(b.t, func() bool {
		pids = one[[]int32](b, sql, application)
		return len(pids) == 1
	}, patience, poll)
	return pids[0]
}

// mute returns a client that can schedule only in its callers' transactions, and so cannot wake anyone.
func (b *bundle) mute() *notifyq.Client {
	b.t.Helper()
	pool := b.newPool()
	pool.Close()
	return b.newClient(pool, notifyq.ClientConfig{})
}

// scheduleQuietly commits a job without notifying any worker.
func (b *bundle) scheduleQuietly() (id uuid.UUID) {
	b.t.Helper()
	require.NoError(b.t, pgx.BeginFunc(b.t.Context(), b.Pool, func(tx pgx.Tx) error {
		scheduled, err := b.mute().ScheduleTx(b.t.Context(), tx, email(uuid.NewString()))
		id = scheduled.ID
		return err
	}))
	return id
}

func TestJobOfAnotherProcessStartsWithoutWaitingForAPoll(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	there := b.elsewhere()
	c := accepting()
	b.listening(c)
	for range 3 {
		b.await(there.schedule(), notifyq.StatusSent)
	}
	refused := newBundle(t) // a worker of another schema does not count
	id := refused.scheduleQuietly()
	b.await(there.schedule(), notifyq.StatusSent)
	require.Equal(t, notifyq.StatusPending, refused.job(id).Status)
}

func TestWakeReachesOtherProcessesAfterACommitOfTheCaller(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	there := b.elsewhere()
	b.listening(accepting())
	for range 3 {
		id := there.scheduleQuietly()
		there.client.Wake()
		b.await(id, notifyq.StatusSent)
	}
}

func TestRedriveOfAnotherProcessStartsWithoutWaitingForAPoll(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	there := b.elsewhere()
	var healthy atomic.Bool
	b.listening(newCourier(func(context.Context, notifyq.Delivery) error {
		if healthy.Load() {
			return nil
		}
		return notifyq.Permanent(errNo)
	}))
	id := there.schedule()
	b.await(id, notifyq.StatusFailed)
	healthy.Store(true)
	_, err := there.client.Redrive(t.Context(), id, notifyq.Operation{})
	require.NoError(t, err)
	b.await(id, notifyq.StatusSent)
}

func TestEventOfAnotherProcessIsPublishedWithoutWaitingForAPoll(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	there := b.elsewhere()
	p := acknowledging()
	b.listeningRelay(p)
	for range 3 {
		var id uuid.UUID
		require.NoError(t, pgx.BeginFunc(t.Context(), there.Pool, func(tx pgx.Tx) (err error) {
			if id, err = there.client.PublishTx(t.Context(), tx, notifyq.Event{Topic: "t", Body: []byte("x")}); err != nil {
				return err
			}
			return there.client.WakeTx(t.Context(), tx)
		}))
		b.awaitPublished(id)
		ids := there.publish(1)
		there.client.Wake()
		b.awaitPublished(ids...)

		b.awaitPublished(there.publish(1)...)
		b.awaitPublished(there.publish(2, orderedBy("a"))...)

		b.inTx(pgx.ReadCommitted, func(tx pgx.Tx) {
			require.NoError(t, tx.QueryRow(t.Context(), b.sql(`select @publish('t', 'x'), @wake()`)).Scan(&id, nil))
		})
		b.awaitPublished(id)
	}
}

func TestEventsOfAWorkerReachARelayElsewhereWithoutWaitingForAPoll(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	there := b.elsewhere()
	p := acknowledging()
	b.listeningRelay(p)
	there.listening(failing(notifyq.Permanent(errNo)), func(cfg *notifyq.WorkerConfig) { cfg.RecordEvents = true })
	for range 3 {
		id := there.schedule()
		e := b.next(p)
		require.Equal(t, id.String(), e.Key)
		b.awaitPublished(e.ID)
	}
}

func TestListenerOfAWorkerServesItsRelayToo(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	there := b.elsewhere()
	p := acknowledging()
	worker := b.listening(accepting(), func(cfg *notifyq.WorkerConfig) {
		cfg.Publisher, cfg.Relay.PollInterval = p, time.Hour
		cfg.Relay.Topics = "*"
	})
	require.True(t, worker.Stats().Relay.Listening)
	b.logs.await(t, "relay.started")
	for range 3 {
		ids := there.publish(1)
		there.client.Wake()
		b.awaitPublished(ids...)
	}
}

func TestCommitWakesWorkersWithoutWake(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	b.listening(accepting())
	cfg := b.Pool.Config()
	cfg.MaxConns = 1 // the caller must not need a second connection
	pool, err := pgxpool.NewWithConfig(t.Context(), cfg)
	require.NoError(t, err)
	defer pool.Close()
	client := b.newClient(pool, notifyq.ClientConfig{})
	for _, tenant := range []string{"", "acme", ""} {
		var scheduled notifyq.Scheduled
		require.NoError(t, pgx.BeginFunc(t.Context(), pool, func(tx pgx.Tx) (err error) {
			scheduled, err = client.ForTenant(tenant).ScheduleTx(t.Context(), tx, email(uuid.NewString()))
			return err
		}))
		b.await(scheduled.ID, notifyq.StatusSent)
	}
}

func TestRolledBackTransactionWakesNoWorker(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	conn, err := pgx.Connect(t.Context(), b.URL)
	require.NoError(t, err)
	defer conn.Close(context.Background())
	_, err = conn.Exec(t.Context(), `listen notifyq; listen notifyq_events`)
	require.NoError(t, err)
	wakeAnd := func(end error) error {
		return pgx.BeginFunc(t.Context(), b.Pool, func(tx pgx.Tx) error {
			_, err := b.mute().ScheduleTx(t.Context(), tx, email("k"))
			return errors.Join(err, b.client.WakeTx(t.Context(), tx), b.client.WakeTx(t.Context(), tx), end)
		})
	}
	rollback := errors.New("roll it back")
	require.ErrorIs(t, wakeAnd(rollback), rollback)
	b.exec(`select pg_notify('notifyq', $1)`, b.Schema+" fence")
	require.NoError(t, wakeAnd(nil))
	b.exec(`select pg_notify('notifyq', $1)`, b.Schema+" end")
	require.Equal(t, []string{"fence", "jobs", "events", "end"}, b.heard(conn, "end"))
	tx, err := b.Pool.Begin(t.Context())
	require.NoError(t, err)
	require.NoError(t, tx.Rollback(t.Context()))
	require.ErrorIs(t, b.client.WakeTx(t.Context(), tx), pgx.ErrTxClosed)
}

// heard returns the kinds of notification received for the bundle's schema, up to and including last.
func (b *bundle) heard(conn *pgx.Conn, last string) (kinds []string) {
	b.t.Helper()
	ctx, cancel := context.WithTimeout(b.t.Context(), patience)
	defer cancel()
	for {
		n, err := conn.WaitForNotification(ctx)
		require.NoError(b.t, err)
		if kind, ours := strings.CutPrefix(n.Payload, b.Schema+" "); ours {
			kinds = append(kinds, kind)
			if kind == last {
				return kinds
			}
		}
	}
}

func TestJobScheduledDuringListenerOutageIsFoundOnReconnect(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	name := "lost-" + b.Schema
	here := b.through(b.newPool(with("application_name", name)))
	there := b.elsewhere()
	worker := here.listening(accepting())
	b.await(there.schedule(), notifyq.StatusSent) // its initial polls are done
	for outages := 1; outages <= 3; outages++ {
		listener := b.awaitListener(name)
		id := there.scheduleQuietly()
		require.True(t, one[bool](b, `select pg_terminate_backend($1::int, $2::bigint)`, listener, patience.Milliseconds()))
		b.await(id, notifyq.StatusSent)
		// Listening can still be true of the terminated session.
		require.Eventually(t, func() bool { return len(b.logs.matching("listener.back", nil)) == outages }, patience, poll)
		require.True(t, worker.Stats().Listening)
		b.await(there.schedule(), notifyq.StatusSent)
	}
	require.Len(t, b.logs.matching("listener.lost", nil), 3)
	require.Equal(t, "database error 57P01", b.logs.await(t, "listener.lost").attrs["error"])
}

// muffled simulates a pooler that passes the server's notifications to another client.
type muffled struct {
	net.Conn
	part, whole []byte // of messages
}

func (m *muffled) Read(p []byte) (int, error) {
	for len(m.whole) == 0 {
		chunk := make([]byte, 8192)
		n, err := m.Conn.Read(chunk)
		m.part = append(m.part, chunk[:n]...)
		if err != nil {
			return 0, err
		}
		for len(m.part) >= 5 {
			size := 1 + int(binary.BigEndian.Uint32(m.part[1:]))
			if len(m.part) < size {
				break
			}
			if m.part[0] != 'A' {
				m.whole = append(m.whole, m.part[:size]...)
			}
			m.part = bytes.Clone(m.part[size:])
		}
	}
	n := copy(p, m.whole)
	m.whole = m.whole[n:]
	return n, nil
}

func TestWorkerPollsWhenNotificationsAreLost(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	name := "deaf-" + b.Schema
	pool := b.newPool(func(cfg *pgxpool.Config) {
		cfg.ConnConfig.RuntimeParams["application_name"] = name
		cfg.ConnConfig.TLSConfig, cfg.ConnConfig.Fallbacks = nil, nil // muffled parses protocol messages, so no TLS negotiation may precede them
		dial := cfg.ConnConfig.DialFunc
		cfg.ConnConfig.DialFunc = func(ctx context.Context, network, address string) (net.Conn, error) {
			conn, err := dial(ctx, network, address)
			return &muffled{Conn: conn}, err
		}
	})
	cfg := b.through(pool).config(accepting())
	cfg.Client = nil
	tune(&cfg, func(o *testmode.Options) { o.Listener = listen.Times{Timeout: beyondStall} })
	worker, err := notifyq.NewWorker(pool, dbtest.WithMargins(cfg))
	require.NoError(t, err)
	b.startRun(worker.Run)
	b.await(b.schedule(), notifyq.StatusSent)
	b.logs.await(t, "listener.deaf")
	require.False(t, worker.Stats().Listening)
	require.Eventually(t, func() bool {
		return one[int](b, `select count(*)::int from pg_stat_activity where application_name = $1 and query like '%listen %'`, name) == 0
	}, patience, poll, "it keeps a connection that serves nothing")
	b.await(b.schedule(), notifyq.StatusSent)
	require.Len(t, b.logs.matching("listener.deaf", nil), 1)
	require.Empty(t, b.logs.matching("listener.lost", nil))
}

// claims counts the claims that go through a pool.
type claims struct{ n atomic.Int64 }

func (c *claims) TraceQueryStart(ctx context.Context, _ *pgx.Conn, _ pgx.TraceQueryStartData) context.Context {
	return ctx
}
func (c *claims) TraceQueryEnd(context.Context, *pgx.Conn, pgx.TraceQueryEndData) {}
func (c *claims) TraceBatchStart(ctx context.Context, _ *pgx.Conn, _ pgx.TraceBatchStartData) context.Context {
	return ctx
}
func (c *claims) TraceBatchEnd(context.Context, *pgx.Conn, pgx.TraceBatchEndData) {}
func (c *claims) TraceBatchQuery(_ context.Context, _ *pgx.Conn, data pgx.TraceBatchQueryData) {
	if strings.Contains(data.SQL, "skip locked") && strings.Contains(data.SQL, "next_attempt_at") {
		c.n.Add(1)
	}
}

func TestStormOfNotificationsLeadsToFewClaims(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	var counted claims
	here := b.through(b.newPool(func(cfg *pgxpool.Config) { cfg.ConnConfig.Tracer = &counted }))
	here.listening(accepting())
	there := b.elsewhere()
	b.await(there.schedule(), notifyq.StatusSent)
	before, began := counted.n.Load(), time.Now()
	require.Positive(t, before)
	b.exec(`do $$ begin for i in 1..10000 loop perform pg_notify('notifyq', '` + b.Schema + ` jobs'); commit; end loop; end $$`)
	b.await(there.schedule(), notifyq.StatusSent) // the job is not missed among the notifications
	made := counted.n.Load() - before
	t.Logf("%d claims in %v", made, time.Since(began))
	require.Positive(t, made)
	require.LessOrEqual(t, made, int64(time.Since(began)/(10*time.Millisecond))+5)
}

// The listener connects through the pool's hooks, which supply credentials and settings.
func TestListenerConnectsAsThePoolDoes(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	name := "hooks-" + b.Schema
	var before, after atomic.Int64
	pool := b.newPool(func(cfg *pgxpool.Config) {
		good := cfg.ConnConfig.User
		cfg.ConnConfig.User = "nobody_of_this_name"
		cfg.BeforeConnect = func(_ context.Context, c *pgx.ConnConfig) error {
			before.Add(1)
			c.User = good
			return nil
		}
		cfg.AfterConnect = func(ctx context.Context, conn *pgx.Conn) error {
			after.Add(1)
			_, err := conn.Exec(ctx, `set application_name = '`+name+`'`)
			return err
		}
		cfg.ConnConfig.OnNotification = func(*pgconn.PgConn, *pgconn.Notification) { t.Error("it is not the pool's") }
	})
	here := b.through(pool)
	here.listening(accepting())
	b.awaitListener(name)
	require.Eventually(t, func() bool { return before.Load() == after.Load() }, patience, poll) // the pool may be connecting
	b.await(b.elsewhere().schedule(), notifyq.StatusSent)
}

// A pool hook that hangs must not keep Run from returning.
func TestShutdownDoesNotWaitForListenerToConnect(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	var left atomic.Int64
	left.Store(1)
	connecting, release := make(chan bool, 100), make(chan bool)
	pool := b.newPool(func(cfg *pgxpool.Config) {
		cfg.BeforeConnect = func(context.Context, *pgx.ConnConfig) error {
			if left.Add(-1) < 0 {
				connecting <- true
				<-release
			}
			return nil
		}
	})
	cfg := b.relayConfig(acknowledging())
	cfg.Client = nil
	r, err := notifyq.NewRelay(pool, dbtest.WithMargins(cfg))
	require.NoError(t, err)
	w := b.startRun(r.Run)
	select {
	case <-connecting:
	case <-time.After(patience):
		require.FailNow(t, "nothing connects")
	}
	_ = w.drain() // fails the test unless Run returns while the connection attempt is still blocked
	close(release)
}

func TestPollOnlyOpensNoConnectionToListenOn(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	name := "poll-" + b.Schema
	here := b.through(b.newPool(with("application_name", name)))
	listeners := func() int {
		return one[int](b, `select count(*)::int from pg_stat_activity where application_name = $1 and query like '%listen %'`, name)
	}
	cfg := here.config(accepting())
	cfg.Client = nil
	cfg.PollOnly = true
	cfg.Publisher = acknowledging()
	cfg.Relay.Topics = "*"
	worker, err := notifyq.NewWorker(here.Pool, dbtest.WithMargins(cfg))
	require.NoError(t, err)
	b.startRun(worker.Run)
	r := here.relay(acknowledging(), func(cfg *notifyq.RelayConfig) { cfg.PollOnly = true })
	there := b.elsewhere()
	for range 5 { // in the other tests, the listener has connected by the first claim
		b.await(there.schedule(), notifyq.StatusSent)
		require.Zero(t, listeners())
	}
	require.False(t, worker.Stats().Listening)
	require.False(t, worker.Stats().Relay.Listening)
	require.False(t, r.relay.Stats().Listening)
	cfg.Relay.PollOnly = true
	_, err = notifyq.NewWorker(b.Pool, cfg)
	requireInvalid(t, err, "Relay")
}
