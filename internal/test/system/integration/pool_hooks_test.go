package integration

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"runtime/debug"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/test/dbtest"
)

type appTenantKey struct{}

func asTenant(ctx context.Context, tenant string) context.Context {
	return context.WithValue(ctx, appTenantKey{}, tenant)
}

// assertsTenant installs a hook that panics without a tenant.
func assertsTenant(cfg *pgxpool.Config) {
	cfg.BeforeAcquire = func(ctx context.Context, _ *pgx.Conn) bool { //nolint:staticcheck // applications still set it
		return ctx.Value(appTenantKey{}).(string) != ""
	}
}

// requiresTenant installs a hook that refuses every connection without a tenant.
func requiresTenant(cfg *pgxpool.Config) {
	cfg.PrepareConn = func(ctx context.Context, _ *pgx.Conn) (bool, error) { return ctx.Value(appTenantKey{}) != nil, nil }
}

// scheduleInRequest commits a job in a transaction of acme's request, which then ends. keep is false to pass a context
// without the tenant to ScheduleTx.
func (b *bundle) scheduleInRequest(keep bool) (id uuid.UUID) {
	b.t.Helper()
	request, end := context.WithCancel(asTenant(b.t.Context(), "acme"))
	defer end()
	ctx := request
	if !keep {
		ctx = b.t.Context()
	}
	require.NoError(b.t, pgx.BeginFunc(request, b.Pool, func(tx pgx.Tx) error {
		s, err := b.client.ScheduleTx(ctx, tx, email(uuid.NewString()))
		id = s.ID
		return err
	}))
	return id
}

func TestWakeUpsCarryTheCallersContextToThePoolsHook(t *testing.T) {
	t.Parallel()
	for name, install := range map[string]func(*pgxpool.Config){"panics": assertsTenant, "refuses": requiresTenant} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			b := newBundle(t)
			b.listening(accepting())
			app := b.through(b.newPool(install))
			var last uuid.UUID
			for range 10 {
				last = app.scheduleInRequest(true)
			}
			b.await(last, notifyq.StatusSent)
			s, err := app.client.Schedule(asTenant(t.Context(), "acme"), email("alone"))
			require.NoError(t, err)
			b.await(s.ID, notifyq.StatusSent)
			require.LessOrEqual(t, app.Pool.Stat().NewConnsCount(), int64(3), "the caller's, the commit check's and the NOTIFY's")
			require.Empty(t, b.logs.matching("pool.background_suspended", nil))
		})
	}
}

func TestRefusingHookSuspendsCommitChecks(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	app := b.through(b.newPool(requiresTenant, func(cfg *pgxpool.Config) { cfg.MaxConns = 2 }))
	app.scheduleInRequest(false)
	require.Equal(t, false, b.logs.await(t, "pool.background_suspended").attrs["permanent"])
	for range 10 {
		app.scheduleInRequest(false)
	}
	require.LessOrEqual(t, app.Pool.Stat().NewConnsCount(), int64(5), "the caller's two, and three for the one refusal")
}

func TestWakeWithoutAContextDoesNotHarmAPoolWithAHook(t *testing.T) {
	t.Parallel()
	for name, install := range map[string]func(*pgxpool.Config){"panics": assertsTenant, "refuses": requiresTenant} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			b := newBundle(t)
			var opened atomic.Int64
			app := b.through(b.newPool(install, func(cfg *pgxpool.Config) {
				cfg.BeforeConnect = func(context.Context, *pgx.ConnConfig) error { opened.Add(1); return nil }
			}))
			for range 100 {
				app.client.Wake()
			}
			b.logs.await(t, "pool.wake_skipped")
			require.EqualValues(t, 1, opened.Load())
			require.Zero(t, app.Pool.Stat().NewConnsCount())

			b.listening(accepting())
			b.await(app.scheduleInRequest(true), notifyq.StatusSent)
		})
	}
}

func TestWakeReachesOtherProcessesThroughAHookThatNeedsNoValues(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	conn, err := pgx.Connect(t.Context(), b.URL)
	require.NoError(t, err)
	defer conn.Close(context.Background())
	_, err = conn.Exec(t.Context(), `listen notifyq`)
	require.NoError(t, err)
	app := b.through(b.newPool(func(cfg *pgxpool.Config) {
		cfg.PrepareConn = func(context.Context, *pgx.Conn) (bool, error) { return true, nil }
	}))
	for range 2 {
		app.client.Wake()
		require.Equal(t, []string{"jobs"}, b.heard(conn, "jobs"))
	}
}

// rowSecurity returns a pool on which a context sees only its tenant's rows of table.
func (b *bundle) rowSecurity(table string) *pgxpool.Pool {
	b.t.Helper()
	r := b.newRole(nil)
	b.exec(fmt.Sprintf(`alter table @%s enable row level security;
		create policy own on @%[1]s using (tenant = current_setting('app.tenant'))`, table))
	return b.newPool(with("role", r.name), func(cfg *pgxpool.Config) {
		cfg.PrepareConn = func(ctx context.Context, conn *pgx.Conn) (bool, error) {
			_, err := conn.Exec(ctx, `select set_config('app.tenant', $1, false)`, ctx.Value(appTenantKey{}))
			return true, err
		}
	})
}

func TestConcurrentCallsRunUnderTheirOwnTenants(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	client := b.newClient(b.rowSecurity("notifications"), notifyq.ClientConfig{})
	var all sync.WaitGroup
	for i := range 40 {
		all.Go(func() {
			n := email(uuid.NewString())
			n.Tenant = fmt.Sprint("tenant-", i)
			ctx := asTenant(t.Context(), n.Tenant)
			s, err := client.Schedule(ctx, n)
			if !assert.NoError(t, err) {
				return
			}
			_, err = client.Get(ctx, s.ID)
			assert.NoError(t, err)
			_, err = client.Get(asTenant(t.Context(), fmt.Sprint("tenant-", i^1)), s.ID)
			assert.ErrorIs(t, err, notifyq.ErrNotFound)
		})
	}
	all.Wait()
}

func TestAnotherTenantsCallDoesNotHideAListOfSenders(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	_, err := b.client.TenantSenders().Set(t.Context(), "acme", []string{"acme.test"}, notifyq.Operation{Actor: "test"})
	require.NoError(t, err)
	var stored []string
	client := b.newClient(b.rowSecurity("tenant_senders"), notifyq.ClientConfig{
		ValidateSender: func(_ notifyq.Notification, list []string) error { stored = list; return nil },
	})
	for _, caller := range []string{"other", "acme"} {
		n := email(caller)
		n.Tenant, n.Payload = "acme", []byte(`{"from":"a@acme.test"}`)
		_, err := client.Schedule(asTenant(t.Context(), caller), n)
		require.NoError(t, err)
	}
	require.Equal(t, []string{"acme.test"}, stored)
}

func TestQueuedCallsDoNotInheritAnEarlierCallsContext(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	entered, release := make(chan string, 3), make(chan struct{})
	client := b.newClient(b.newPool(func(cfg *pgxpool.Config) {
		cfg.ConnConfig.Tracer = &batchTracer{do: func(ctx context.Context, sql string) {
			if strings.Contains(sql, "lock_timeout") {
				entered <- ctx.Value(appTenantKey{}).(string)
				<-release
			}
		}}
	}), notifyq.ClientConfig{})
	var all sync.WaitGroup
	for i, tenant := range []string{"first", "second", "queued"} { // two transactions run at once
		queueCall(asTenant(t.Context(), tenant), &all, func(ctx context.Context) {
			_, err := client.Schedule(ctx, email(tenant))
			assert.NoError(t, err)
		})
		if i < 2 {
			require.Equal(t, tenant, <-entered)
		}
	}
	close(release)
	all.Wait()
	require.Equal(t, "queued", <-entered)
}

// batchTracer calls do with the statements of each batch before it is sent.
type batchTracer struct {
	hook
	do func(ctx context.Context, sql string)
}

func (b *batchTracer) TraceQueryEnd(context.Context, *pgx.Conn, pgx.TraceQueryEndData) {}

func (b *batchTracer) TraceBatchStart(ctx context.Context, _ *pgx.Conn, data pgx.TraceBatchStartData) context.Context {
	var sql strings.Builder
	for _, q := range data.Batch.QueuedQueries {
		sql.WriteString(q.SQL)
	}
	b.do(ctx, sql.String())
	return ctx
}

// statementTracer also calls do for a statement outside a batch.
type statementTracer struct{ batchTracer }

func (s *statementTracer) TraceQueryStart(ctx context.Context, _ *pgx.Conn, data pgx.TraceQueryStartData) context.Context {
	s.do(ctx, data.SQL)
	return ctx
}

func panickingTracer(cfg *pgxpool.Config) {
	cfg.ConnConfig.Tracer = &statementTracer{batchTracer{do: func(context.Context, string) { panic("canary") }}}
}

func TestPanickingTracerFailsOnlyTheCall(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	app := b.through(b.newPool(panickingTracer))
	_, scheduleErr := app.client.Schedule(t.Context(), email("k"))
	require.ErrorContains(t, scheduleErr, "panic in Schedule")
	require.Contains(t, b.logs.await(t, "panic.recovered").attrs["stack"], "panickingTracer")
	require.NotContains(t, b.logs.written()+scheduleErr.Error(), "canary")
}

func TestPanicInACommitCheckSuspendsTheChecks(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	client := b.newClient(b.newPool(panickingTracer), notifyq.ClientConfig{})
	b.inTx(pgx.ReadCommitted, func(tx pgx.Tx) {
		_, err := client.ScheduleTx(t.Context(), tx, email("k"))
		require.NoError(t, err)
	})
	require.Equal(t, "commit check", b.logs.await(t, "panic.recovered").attrs["in"])
	b.logs.await(t, "pool.background_suspended")
}

// backgroundPanics is a tracer that panics on every goroutine except the test's.
type backgroundPanics struct{ hook }

func (*backgroundPanics) TraceAcquireStart(ctx context.Context, _ *pgxpool.Pool, _ pgxpool.TraceAcquireStartData) context.Context {
	if !strings.Contains(string(debug.Stack()), "testing.tRunner") {
		panic("canary")
	}
	return ctx
}

func (*backgroundPanics) TraceAcquireEnd(context.Context, *pgxpool.Pool, pgxpool.TraceAcquireEndData) {
}

func TestReadsSurviveAPanicOnTheirOtherGoroutines(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	pool := b.newPool(func(cfg *pgxpool.Config) { cfg.ConnConfig.Tracer = &backgroundPanics{hook{do: func() {}}} })
	client := b.newClient(pool, notifyq.ClientConfig{Reads: pool})
	_, err := client.Health(t.Context(), notifyq.HealthParams{Timeout: patience})
	require.NoError(t, err)
	_, err = client.Get(t.Context(), uuid.New())
	require.ErrorContains(t, err, "panic in Get")
	for _, in := range []string{"Health", "replica check", "Get"} {
		b.logs.awaitMatch(t, "panic.recovered", func(e logEntry) bool { return e.attrs["in"] == in })
	}
}

func TestWorkerSurvivesPanicsInItsPoolsHooks(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	var started atomic.Bool
	var acquired, released atomic.Int64
	pool := b.newPool(func(cfg *pgxpool.Config) {
		failOnce := func(calls *atomic.Int64) {
			if started.Load() && calls.Add(1) == 1 {
				panic("canary")
			}
		}
		cfg.PrepareConn = func(context.Context, *pgx.Conn) (bool, error) { failOnce(&acquired); return true, nil }
		cfg.AfterRelease = func(*pgx.Conn) bool { failOnce(&released); return true }
		cfg.ConnConfig.Tracer = &batchTracer{do: func(context.Context, string) {
			if started.Load() {
				panic("canary")
			}
		}}
	})
	worker, err := notifyq.NewWorker(pool, dbtest.WithMargins(b.config(accepting())))
	require.NoError(t, err)
	b.startRun(worker.Run)
	b.await(b.schedule(), notifyq.StatusSent)
	started.Store(true)
	for _, in := range []string{"PrepareConn or BeforeAcquire", "AfterRelease", "Tracer"} {
		b.logs.awaitMatch(t, "panic.recovered", func(e logEntry) bool { return e.attrs["in"] == in })
	}
	b.await(b.schedule(), notifyq.StatusSent)
	require.NotContains(t, b.logs.written(), "canary")
}

func TestWorkerPassesItsContextToThePoolsHook(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	pool, cfg := b.newPool(assertsTenant), b.config(accepting())
	cfg.RecordEvents = true
	worker, err := notifyq.NewWorker(pool, dbtest.WithMargins(cfg))
	require.NoError(t, err)
	running := b.startRun(func(ctx context.Context) error { return worker.Run(asTenant(ctx, "all")) })
	b.await(b.schedule(), notifyq.StatusSent)
	require.NoError(t, running.drain()) // waits for the NOTIFY of the job's event
	require.Empty(t, b.logs.matching("panic.recovered", nil))

	worker, err = notifyq.NewWorker(pool, dbtest.WithMargins(cfg))
	require.NoError(t, err)
	require.ErrorContains(t, worker.Run(t.Context()), "panic in PrepareConn or BeforeAcquire")
}

type panickingHandler struct {
	slog.Handler
	panicked *atomic.Bool
}

func (h panickingHandler) WithAttrs([]slog.Attr) slog.Handler { return h }

func (h panickingHandler) Handle(_ context.Context, r slog.Record) error {
	if r.Level >= slog.LevelWarn && !h.panicked.Swap(true) {
		panic("canary")
	}
	return nil
}

func TestWorkerSurvivesAPanickingLogHandler(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	handler := panickingHandler{b.logs.logger().Handler(), new(atomic.Bool)}
	cfg := b.config(failing(notifyq.Permanent(errors.New("refused"))))
	cfg.Logger = slog.New(handler)
	b.start(cfg)
	b.await(b.schedule(), notifyq.StatusFailed)
	require.Eventually(t, handler.panicked.Load, patience, time.Millisecond)
	b.await(b.schedule(), notifyq.StatusFailed)
}
