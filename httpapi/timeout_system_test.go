package httpapi_test

import (
	"context"
	"encoding/json"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/server/standalone"
	"github.com/notifyq/notifyq/internal/test/dbtest"
	"github.com/notifyq/notifyq/internal/test/level"
)

func TestSystemSlowValidationIsNotBlamedOnTheDatabase(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	const timeout = time.Second
	db := dbtest.New(t)
	slow, err := notifyq.NewClient(db.Pool, dbtest.WithMargins(notifyq.ClientConfig{Schema: db.Schema, Payloads: map[notifyq.Channel]func(json.RawMessage) error{
		notifyq.ChannelEmail: func(json.RawMessage) error { time.Sleep(timeout + timeout/4); return nil },
	}}))
	require.NoError(t, err)
	id, err := slow.StoreContent(t.Context(), "news")
	require.NoError(t, err)
	s := serveOn(t, db, func(c *standalone.Config) {
		c.Client = slow
		c.Timeout = timeout
		c.PoolSize = 1
	})
	plain, referring := body("channel", `"EMAIL"`), body("channel", `"EMAIL"`, "payload", `{"html":{"$contentRef":"`+id+`"}}`)
	requests := [][2]string{ // only one of the last three gets the connection slot
		{"/notifications", plain},
		{"/notifications", referring},
		{"/notifications/batch", `{"notifications":[` + plain + `]}`},
		{"/notifications/batch", `{"notifications":[` + referring + `,` + referring + `]}`},
	}
	responses := make([]testResponse, len(requests))
	var all sync.WaitGroup
	for i, r := range requests {
		all.Go(func() { responses[i] = s.post(t, r[0], r[1]) })
	}
	all.Wait()
	responses[0].requireProblem(t, http.StatusServiceUnavailable, "overloaded")
	for _, a := range responses[1:] {
		require.Contains(t, []string{"overloaded", "too_many_requests"}, a.object(t)["code"], a.body)
	}
	s.post(t, requests[3][0], requests[3][1]).requireProblem(t, http.StatusServiceUnavailable, "overloaded")
	require.Zero(t, s.stored(t))
}

// stalledReads makes every statement except the probe wait until its deadline.
type stalledReads struct{ on atomic.Bool }

func (s *stalledReads) TraceQueryStart(ctx context.Context, _ *pgx.Conn, _ pgx.TraceQueryStartData) context.Context {
	if s.on.Load() {
		<-ctx.Done()
	}
	return ctx
}

func (s *stalledReads) TraceBatchStart(ctx context.Context, conn *pgx.Conn, data pgx.TraceBatchStartData) context.Context {
	for _, q := range data.Batch.QueuedQueries {
		if strings.Contains(q.SQL, "pg_logical_emit_message") {
			return ctx
		}
	}
	return s.TraceQueryStart(ctx, conn, pgx.TraceQueryStartData{})
}

func (*stalledReads) TraceQueryEnd(context.Context, *pgx.Conn, pgx.TraceQueryEndData)     {}
func (*stalledReads) TraceBatchQuery(context.Context, *pgx.Conn, pgx.TraceBatchQueryData) {}
func (*stalledReads) TraceBatchEnd(context.Context, *pgx.Conn, pgx.TraceBatchEndData)     {}

// Every release of `notifyq check` reports CRITICAL for this code, and UNKNOWN for overloaded.
func TestSystemHealthTimeoutIsCriticalAlthoughTheDatabaseResponds(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	db, stalled := dbtest.New(t), new(stalledReads)
	cfg := db.Pool.Config()
	cfg.ConnConfig.Tracer = stalled
	pool, err := pgxpool.NewWithConfig(t.Context(), cfg)
	require.NoError(t, err)
	t.Cleanup(pool.Close)
	client, err := notifyq.NewClient(pool, dbtest.WithMargins(notifyq.ClientConfig{Schema: db.Schema}))
	require.NoError(t, err)
	s := serveOn(t, db, func(c *standalone.Config) { c.Client, c.Timeout = client, time.Second })
	stalled.on.Store(true)
	defer stalled.on.Store(false)
	s.get(t, "/status").requireProblem(t, http.StatusServiceUnavailable, "database_unavailable")
}
