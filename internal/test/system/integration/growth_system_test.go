package integration

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/test/dbtest"
)

// slowLowerBoundSearch makes the search for claim lower bounds as slow on the server as an old snapshot would.
type slowLowerBoundSearch struct{ hook }

func (s *slowLowerBoundSearch) TraceBatchStart(ctx context.Context, conn *pgx.Conn, data pgx.TraceBatchStartData) context.Context {
	b := data.Batch
	if i := slices.IndexFunc(b.QueuedQueries, func(q *pgx.QueuedQuery) bool { return strings.Contains(q.SQL, s.text) }); i >= 0 {
		b.QueuedQueries = slices.Insert(b.QueuedQueries, i, &pgx.QueuedQuery{SQL: `select pg_sleep(0.01)`})
	}
	return s.hook.TraceBatchStart(ctx, conn, data)
}

func TestSystemWorkerWithClaimLowerBoundsSendsAJobThatCommitsMinutesLate(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	searches := make(chan struct{}, 3)
	pool := b.newPool(func(cfg *pgxpool.Config) {
		cfg.ConnConfig.Tracer = &slowLowerBoundSearch{hook{
			text: "as c(channel) cross join unnest(array[", // in oldestDueSQL
			do: func() {
				select {
				case searches <- struct{}{}:
				default:
				}
			},
		}}
	})
	worker, err := notifyq.NewWorker(pool, dbtest.WithMargins(b.config(provider(func(notifyq.Delivery) error { return nil }))))
	require.NoError(t, err)
	b.inTx(pgx.ReadCommitted, func(tx pgx.Tx) {
		_, err := b.client.ScheduleTx(t.Context(), tx, email("late"))
		require.NoError(t, err)
		_, err = tx.Exec(t.Context(), b.sql(`update @notification_queue set next_attempt_at = now() - interval '5 minutes'`))
		require.NoError(t, err)
		b.startRun(worker.Run)
		for range cap(searches) { // each use of the lower bounds requests the next search
			select {
			case <-searches:
			case <-time.After(patience):
				require.FailNow(t, "the worker does not search for floors")
			}
		}
		b.schedule()
		b.awaitCount(notifyq.StatusSent, 1) // the claim's mark is now past the late job too
	})
	b.awaitCount(notifyq.StatusSent, 2)
}

func TestSystemHealthRunsNoStatementPerTenant(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	var statements, tenants atomic.Int64
	counted := b.newClient(b.newPool(func(cfg *pgxpool.Config) {
		cfg.ConnConfig.Tracer = &matchCounter{text: "tenant_", count: &statements}
	}), notifyq.ClientConfig{})
	health := func(more int) int64 {
		for range more {
			tenant := fmt.Sprint("t", tenants.Add(1))
			b.limitTenant(tenant, notifyq.TenantLimits{RatePerSecond: 10, Quotas: map[notifyq.Channel]notifyq.Quota{notifyq.ChannelEmail: {Daily: 100}}})
			b.schedule(ownedBy(tenant))
		}
		b.exec(`update @notification_queue set next_attempt_at = now() - interval '5 minutes'`)
		statements.Store(0)
		h, err := counted.Health(t.Context(), notifyq.HealthParams{Timeout: patience})
		require.NoError(t, err)
		require.Empty(t, h.Unchecked)
		return statements.Load()
	}
	few := health(2)
	require.Positive(t, few)
	require.Equal(t, few, health(50))
}

// matchCounter counts the statements that contain a text, including each one in a batch.
type matchCounter struct {
	hook
	text  string
	count *atomic.Int64
}

func (c *matchCounter) TraceQueryStart(ctx context.Context, _ *pgx.Conn, data pgx.TraceQueryStartData) context.Context {
	if strings.Contains(data.SQL, c.text) {
		c.count.Add(1)
	}
	return ctx
}

func (c *matchCounter) TraceBatchStart(ctx context.Context, conn *pgx.Conn, data pgx.TraceBatchStartData) context.Context {
	for _, q := range data.Batch.QueuedQueries {
		c.TraceQueryStart(ctx, conn, pgx.TraceQueryStartData{SQL: q.SQL})
	}
	return ctx
}
