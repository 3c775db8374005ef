package listen_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/internal/postgres/listen"
	"github.com/notifyq/notifyq/internal/store"
	"github.com/notifyq/notifyq/internal/test/dbtest"
)

// fixture is a listener under test, with its log events and wake-ups.
type fixture struct {
	*dbtest.DB
	t     *testing.T
	cfg   listen.Config
	l     *listen.Listener
	store *store.Store
	jobs  chan bool // one value per wake-up
	wakes atomic.Int64
	stop  func()

	mu     sync.Mutex
	events []string
}

func newFixture(t *testing.T) *fixture {
	t.Helper()
	e := &fixture{DB: dbtest.New(t), t: t, jobs: make(chan bool, 100_000)}
	e.store = store.New(e.Schema, store.Guards{})
	e.cfg = listen.Config{
		Store: e.store, Logger: slog.New(e), Connect: e.connect,
		Send:   func(ctx context.Context, kind string) error { return e.store.Notify(ctx, e.Pool, kind) },
		Wake:   map[string]func(){store.KindJobs: func() { e.wakes.Add(1); e.jobs <- true }},
		Random: func() float64 { return 0.5 },
		Times:  listen.Times{Timeout: patience},
	}
	return e
}

func (e *fixture) connect(ctx context.Context) (*pgx.Conn, error) {
	return pgx.ConnectConfig(ctx, e.Pool.Config().ConnConfig)
}

// start listens until the test is over, or stop is called.
func (e *fixture) start() {
	e.t.Helper()
	ctx, cancel := context.WithCancel(context.WithoutCancel(e.t.Context()))
	done := make(chan bool)
	e.l = listen.New(e.cfg)
	go func() { defer close(done); e.l.Run(ctx) }()
	e.stop = func() { cancel(); await(e.t, done, "Run does not return") }
	e.t.Cleanup(e.stop)
}

// listens starts the listener, and waits for its self-test and its first wake-up.
func (e *fixture) listens() {
	e.t.Helper()
	e.start()
	e.awaitListening(true)
	await(e.t, e.jobs, "no wake-up at startup")
}

func (e *fixture) awaitListening(want bool) {
	e.t.Helper()
	require.Eventually(e.t, func() bool { return e.l.Listening() == want }, patience, time.Millisecond)
}

// notify announces a kind of work in the fixture's schema.
func (e *fixture) notify(kind string) {
	e.t.Helper()
	require.NoError(e.t, e.store.Notify(e.t.Context(), e.Pool, kind))
}

// notifyRaw sends an arbitrary payload.
func (e *fixture) notifyRaw(payload string) {
	e.t.Helper()
	_, err := e.Pool.Exec(e.t.Context(), `select pg_notify('notifyq', $1)`, payload)
	require.NoError(e.t, err)
}

// backends returns the PIDs of the listener's connections.
func (e *fixture) backends(ctx context.Context) (pids []uint32) {
	rows, err := e.Pool.Query(ctx, `select pid from pg_stat_activity where application_name = $1`, e.name())
	require.NoError(e.t, err)
	pids, err = pgx.CollectRows(rows, pgx.RowTo[uint32])
	require.NoError(e.t, err)
	return pids
}

// name is the application_name that identifies this listener's connections.
func (e *fixture) name() string { return "ear-" + e.Schema }

func (e *fixture) named() *pgx.ConnConfig {
	cfg := e.Pool.Config().ConnConfig
	cfg.RuntimeParams["application_name"] = e.name()
	return cfg
}

func (e *fixture) count(event string) int {
	e.mu.Lock()
	defer e.mu.Unlock()
	return len(slices.DeleteFunc(slices.Clone(e.events), func(s string) bool { return !strings.HasPrefix(s, event+" ") }))
}

func (e *fixture) awaitLog(event string) {
	e.t.Helper()
	require.Eventually(e.t, func() bool { return e.count(event) > 0 }, patience, time.Millisecond, event)
}

func (e *fixture) Enabled(context.Context, slog.Level) bool { return true }
func (e *fixture) WithAttrs([]slog.Attr) slog.Handler       { return e }
func (e *fixture) WithGroup(string) slog.Handler            { return e }

func (e *fixture) Handle(_ context.Context, r slog.Record) error {
	line := r.Message + " "
	r.Attrs(func(a slog.Attr) bool { line += a.String() + " "; return true })
	e.mu.Lock()
	defer e.mu.Unlock()
	e.events = append(e.events, line)
	return nil
}

func TestListenerWakesForItsOwnSchemaAndKindsOnly(t *testing.T) {
	t.Parallel()
	e := newFixture(t)
	e.listens()
	before := e.wakes.Load()
	for _, payload := range []string{
		"", " ", "jobs", " jobs", e.Schema, e.Schema + " ", e.Schema + "jobs", e.Schema + "  jobs", e.Schema + " jobs ", e.Schema + " JOBS",
		e.Schema + " events", e.Schema + "2 jobs", "x" + e.Schema + " jobs", e.Schema + " test " + strings.Repeat("A", 26),
		strings.Repeat("\u00e9", 3999), e.Schema + " " + strings.Repeat("j", 7900), "\x01\x02 jobs", "notifyq jobs",
	} {
		e.notifyRaw(payload)
	}
	e.notifyRaw(e.Schema + " events") // handled before the next notification
	e.notify(store.KindJobs)
	await(t, e.jobs, "no notification")
	e.stop()
	require.Equal(t, before+1, e.wakes.Load())
	require.Empty(t, e.events)
}

// A schema name can fill an identifier, or be a prefix of another.
func TestPayloadsDifferBetweenSchemas(t *testing.T) {
	t.Parallel()
	long := store.New(strings.Repeat("s", 63), store.Guards{})
	kind, ours := long.NotifiedKind(strings.Repeat("s", 63) + " jobs")
	require.True(t, ours)
	require.Equal(t, store.KindJobs, kind)
	_, ours = store.New(strings.Repeat("s", 62), store.Guards{}).NotifiedKind(strings.Repeat("s", 63) + " jobs")
	require.False(t, ours)
}

func TestNotificationStormIsThrottledAndEndsWithAWakeUp(t *testing.T) {
	t.Parallel()
	e := newFixture(t)
	var sent atomic.Int64 // 1 once the storm has been sent
	last := make(chan bool, 100_000)
	e.cfg.Wake[store.KindJobs] = func() {
		e.wakes.Add(1)
		e.jobs <- true
		if sent.Load() == 1 {
			last <- true
		}
	}
	e.listens()
	began := time.Now()
	_, err := e.Pool.Exec(t.Context(), fmt.Sprintf(
		`do $$ begin for i in 1..10000 loop perform pg_notify('notifyq', '%s jobs'); commit; end loop; end $$`, e.Schema))
	require.NoError(t, err)
	sent.Store(1)
	e.notify(store.KindJobs)
	await(t, last, "no wake-up for the last notification")
	e.stop()
	require.LessOrEqual(t, e.wakes.Load(), int64(time.Since(began)/(10*time.Millisecond))+3)
}

func TestListenerReconnectsAndWakesForMissedWork(t *testing.T) {
	t.Parallel()
	e := newFixture(t)
	e.cfg.Connect = func(ctx context.Context) (*pgx.Conn, error) { return pgx.ConnectConfig(ctx, e.named()) }
	e.listens()
	for range 3 {
		pids := e.backends(t.Context())
		require.Len(t, pids, 1)
		// Wait for the exit, because the listener can reconnect while its old backend is still listed.
		_, err := e.Pool.Exec(t.Context(), `select pg_terminate_backend($1::int, $2)`, pids[0], patience.Milliseconds())
		require.NoError(t, err)
		await(t, e.jobs, "no wake-up after reconnecting")
		require.Eventually(t, func() bool { return e.count("listener.back") == e.count("listener.lost") && e.l.Listening() }, patience, time.Millisecond)
		e.notify(store.KindJobs)
		await(t, e.jobs, "no notification after reconnecting")
	}
	require.Equal(t, 3, e.count("listener.lost"))
	require.Equal(t, 3, e.count("listener.back"))
}

func TestListenerLogsConnectFailureOnceAndRetries(t *testing.T) {
	t.Parallel()
	e := newFixture(t)
	var tries atomic.Int64
	e.cfg.Times.Retry = 10 * time.Millisecond
	e.cfg.Connect = func(ctx context.Context) (*pgx.Conn, error) {
		if tries.Add(1) < 10 {
			return nil, errors.New("canary")
		}
		return e.connect(ctx)
	}
	e.listens()
	e.awaitLog("listener.back")
	require.Equal(t, 1, e.count("listener.lost"))
	require.NotContains(t, fmt.Sprint(e.events), "canary")
}

func TestSelfTestSendErrorCountsAsLostConnection(t *testing.T) {
	t.Parallel()
	e := newFixture(t)
	send := e.cfg.Send
	var tries atomic.Int64
	e.cfg.Send = func(ctx context.Context, kind string) error {
		if tries.Add(1) == 1 {
			return errors.New("no connection")
		}
		return send(ctx, kind)
	}
	e.listens()
	require.Equal(t, 1, e.count("listener.lost"))
	require.Zero(t, e.count("listener.deaf"))
}

// The notification can arrive before the response to its NOTIFY. Cancelling that statement would close a pooled connection.
func TestSelfTestLetsItsNotifyFinish(t *testing.T) {
	t.Parallel()
	e := newFixture(t)
	send, sentWith := e.cfg.Send, make(chan context.Context, 1)
	e.cfg.Send = func(ctx context.Context, kind string) error {
		sentWith <- ctx
		return send(ctx, kind)
	}
	e.listens()
	require.NoError(t, (<-sentWith).Err())
}

func TestDeadConnectionDuringSelfTestCountsAsLost(t *testing.T) {
	t.Parallel()
	e := newFixture(t)
	e.cfg.Times.Timeout = time.Millisecond
	e.cfg.Send = func(context.Context, string) error { return nil } // the notification is lost
	e.cfg.Ping = func(context.Context, *pgx.Conn) error { return context.DeadlineExceeded }
	e.start()
	e.awaitLog("listener.lost")
	require.Zero(t, e.count("listener.deaf"))
}

// muteConn discards writes once it is muted, like a network that drops packets.
type muteConn struct {
	net.Conn
	muted  *atomic.Bool
	writes *atomic.Int64
}

func (c muteConn) Write(p []byte) (int, error) {
	if c.muted.Load() {
		return len(p), nil
	}
	c.writes.Add(1)
	return c.Conn.Write(p)
}

func TestSilentlyDroppedConnectionIsDetected(t *testing.T) {
	t.Parallel()
	e := newFixture(t)
	e.cfg.Times.Check = 20 * time.Millisecond
	e.cfg.Times.Timeout = time.Second
	e.cfg.Times.Retest = time.Millisecond
	var drop, muted atomic.Bool
	var writes atomic.Int64
	e.cfg.Ping = func(ctx context.Context, conn *pgx.Conn) error {
		if drop.Swap(false) {
			muted.Store(true)
			return conn.Ping(ctx)
		}
		return conn.Ping(context.WithoutCancel(ctx)) // only the dropped ping may time out
	}
	e.cfg.Connect = func(ctx context.Context) (*pgx.Conn, error) {
		cfg, here := e.Pool.Config().ConnConfig, &atomic.Bool{}
		dial := cfg.DialFunc
		cfg.DialFunc = func(ctx context.Context, network, address string) (net.Conn, error) {
			conn, err := dial(ctx, network, address)
			if muted.Load() {
				return muteConn{conn, here, &writes}, err // a new one works
			}
			return muteConn{conn, &muted, &writes}, err
		}
		return pgx.ConnectConfig(ctx, cfg)
	}
	e.listens()
	before := writes.Load()
	require.Eventually(t, func() bool { return writes.Load() > before+3 }, patience, time.Millisecond, "some checks pass")
	require.Zero(t, e.count("listener.lost"))
	drop.Store(true)
	e.awaitLog("listener.lost")
	e.awaitLog("listener.back")
	await(t, e.jobs, "no wake-up after reconnecting")
	e.notify(store.KindJobs)
	await(t, e.jobs, "no notification after reconnecting")
}

// A LISTEN in another database receives nothing, like one behind a pooler in transaction mode.
func TestFailedSelfTestClosesConnectionAndLogsOnce(t *testing.T) {
	t.Parallel()
	e := newFixture(t)
	elsewhere, err := pgx.ParseConfig(dbtest.NewDatabase(t))
	require.NoError(t, err)
	elsewhere.RuntimeParams["application_name"] = e.name()
	var last *pgx.Conn
	var fixed atomic.Bool
	again := make(chan bool, 1000)
	e.cfg.Times.Timeout, e.cfg.Times.Retest = 100*time.Millisecond, 50*time.Millisecond
	e.cfg.Ping = func(ctx context.Context, conn *pgx.Conn) error { return conn.Ping(context.WithoutCancel(ctx)) } // may exceed Patience
	e.cfg.Connect = func(ctx context.Context) (*pgx.Conn, error) {
		again <- true
		if fixed.Load() {
			return pgx.ConnectConfig(ctx, e.named())
		}
		if last != nil && !last.IsClosed() {
			t.Error("the listener kept a connection that receives nothing")
		}
		conn, err := pgx.ConnectConfig(ctx, elsewhere)
		last = conn
		return conn, err
	}
	e.start()
	for range 4 {
		await(t, again, "it does not try again")
	}
	require.Equal(t, 1, e.count("listener.deaf"))
	require.False(t, e.l.Listening())
	fixed.Store(true)
	e.awaitListening(true)
	e.awaitLog("listener.back")
	require.Equal(t, 1, e.count("listener.deaf"))
	require.Zero(t, e.count("listener.lost"))
}

func TestNotificationDuringSelfTestIsReceived(t *testing.T) {
	t.Parallel()
	e := newFixture(t)
	testing := make(chan bool)
	e.cfg.Send = func(ctx context.Context, _ string) error {
		close(testing)
		<-ctx.Done()
		return ctx.Err()
	}
	e.start()
	await(t, testing, "there is no self-test")
	await(t, e.jobs, "no wake-up at startup")
	e.notify(store.KindJobs)
	await(t, e.jobs, "no notification during the self-test")
	require.False(t, e.l.Listening())
}

func TestListenerStopsInEveryState(t *testing.T) {
	t.Parallel()
	until := func(c chan bool) func(ctx context.Context) error {
		return func(ctx context.Context) error { close(c); <-ctx.Done(); return ctx.Err() }
	}
	for name, change := range map[string]func(e *fixture, reached chan bool){
		"connecting": func(e *fixture, reached chan bool) {
			e.cfg.Connect = func(ctx context.Context) (*pgx.Conn, error) { return nil, until(reached)(ctx) }
		},
		"sending the self-test": func(e *fixture, reached chan bool) {
			e.cfg.Send = func(ctx context.Context, _ string) error { return until(reached)(ctx) }
		},
		"waiting for the self-test": func(e *fixture, reached chan bool) {
			e.cfg.Send = func(context.Context, string) error { close(reached); return nil }
		},
		"listening": func(e *fixture, reached chan bool) {
			send := e.cfg.Send
			e.cfg.Send = func(ctx context.Context, kind string) error { close(reached); return send(ctx, kind) }
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			e := newFixture(t)
			reached := make(chan bool)
			e.cfg.Times = listen.Times{Connect: time.Hour, Timeout: time.Hour, Needed: time.Hour, Check: time.Hour} // no timeout can end Run
			change(e, reached)
			e.start()
			await(t, reached, "the state was not reached")
			e.stop()
			require.False(t, e.l.Listening())
			require.Empty(t, e.events, "shutdown is not logged as a lost connection")
		})
	}
}

func TestListenerStopsDuringBackoff(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		l := listen.New(listen.Config{
			Logger: slog.New(slog.DiscardHandler), Random: func() float64 { return 1 },
			Connect: func(context.Context) (*pgx.Conn, error) { return nil, errors.New("unavailable") },
		})
		ctx, cancel := context.WithCancel(t.Context())
		var stopped atomic.Bool
		go func() { l.Run(ctx); stopped.Store(true) }()
		synctest.Wait()
		require.False(t, stopped.Load())
		cancel()
		synctest.Wait()
		require.True(t, stopped.Load())
		require.False(t, l.Listening())
	})
}
