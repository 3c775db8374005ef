package integration

import (
	"context"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/test/dbtest"
)

// newPool opens another pool to the bundle's database.
func (b *bundle) newPool(edit ...func(cfg *pgxpool.Config)) *pgxpool.Pool {
	b.t.Helper()
	return openPool(b.t, b.URL, edit...)
}

func openPool(t testing.TB, url string, edit ...func(cfg *pgxpool.Config)) *pgxpool.Pool {
	t.Helper()
	cfg, err := pgxpool.ParseConfig(url)
	require.NoError(t, err)
	cfg.MaxConns = 10
	cfg.ConnConfig.Tracer = dbtest.CheckStatements(t)
	for _, e := range edit {
		e(cfg)
	}
	pool, err := pgxpool.NewWithConfig(t.Context(), cfg)
	require.NoError(t, err)
	t.Cleanup(pool.Close)
	return pool
}

// with sets run-time parameters, given as name-value pairs, on a pool's connections.
func with(parameters ...string) func(cfg *pgxpool.Config) {
	return func(cfg *pgxpool.Config) {
		for i := 0; i < len(parameters); i += 2 {
			cfg.ConnConfig.RuntimeParams[parameters[i]] = parameters[i+1]
		}
	}
}

// through makes b's worker and client use another pool on the same schema.
func (b *bundle) through(pool *pgxpool.Pool) *bundle {
	b.t.Helper()
	other := &bundle{DB: &dbtest.DB{Pool: pool, Schema: b.Schema, URL: b.URL}, t: b.t, store: b.store, logs: b.logs}
	var err error
	other.client, err = notifyq.NewClient(pool, dbtest.WithMargins(notifyq.ClientConfig{Schema: b.Schema, Logger: b.logs.logger()}))
	require.NoError(b.t, err)
	return other
}

// behind returns b connected through a proxy.
func (b *bundle) behind(proxy *dbtest.Proxy) *bundle {
	b.t.Helper()
	return b.through(openPool(b.t, proxy.URL()))
}

// hookedPool returns a pool that runs a callback once, after the first statement that contains the given text.
func (b *bundle) hookedPool(text string, do func()) *pgxpool.Pool {
	b.t.Helper()
	return b.newPool(func(cfg *pgxpool.Config) { cfg.ConnConfig.Tracer = &hook{text: text, do: sync.OnceFunc(do)} })
}

// hook is a tracer.
type hook struct {
	text string
	do   func()
}

type hookKey struct{}

func (h *hook) TraceQueryStart(ctx context.Context, _ *pgx.Conn, data pgx.TraceQueryStartData) context.Context {
	return context.WithValue(ctx, hookKey{}, strings.Contains(data.SQL, h.text))
}

func (h *hook) TraceQueryEnd(ctx context.Context, _ *pgx.Conn, _ pgx.TraceQueryEndData) {
	if hit, _ := ctx.Value(hookKey{}).(bool); hit {
		h.do()
	}
}

func (h *hook) TraceBatchStart(ctx context.Context, _ *pgx.Conn, data pgx.TraceBatchStartData) context.Context {
	hit := slices.ContainsFunc(data.Batch.QueuedQueries, func(q *pgx.QueuedQuery) bool { return strings.Contains(q.SQL, h.text) })
	return context.WithValue(ctx, hookKey{}, hit)
}

func (h *hook) TraceBatchQuery(context.Context, *pgx.Conn, pgx.TraceBatchQueryData) {}

func (h *hook) TraceBatchEnd(ctx context.Context, _ *pgx.Conn, _ pgx.TraceBatchEndData) {
	if hit, _ := ctx.Value(hookKey{}).(bool); hit {
		h.do()
	}
}
