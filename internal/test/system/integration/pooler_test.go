package integration

import (
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/engine/testmode"
	"github.com/notifyq/notifyq/internal/postgres/listen"
	"github.com/notifyq/notifyq/internal/test/dbtest"
)

func TestWorkerBehindPgBouncerFallsBackToPolling(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	pool := openPool(t, dbtest.NewPooler(t, b.URL, 2), func(cfg *pgxpool.Config) {
		cfg.ConnConfig.DefaultQueryExecMode = pgx.QueryExecModeCacheDescribe
	})
	b.client = b.newClient(pool, notifyq.ClientConfig{})
	pooled := b.through(pool)
	cfg := pooled.config(accepting())
	tune(&cfg, func(o *testmode.Options) { o.Listener = listen.Times{Timeout: 2 * time.Second} })
	pooled.start(cfg)
	require.Eventually(t, func() bool { return strings.Contains(b.logs.written(), "listener.deaf") }, patience, poll)
	b.await(b.scheduled(email("k")).ID, notifyq.StatusSent)
}

// By default pgx prepares statements, which do not exist on the next transaction's connection.
func TestPreparedStatementsThroughPgBouncerAreExplained(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	pool := openPool(t, dbtest.NewPooler(t, b.URL, 2))
	client := b.newClient(pool, notifyq.ClientConfig{})
	require.Eventually(t, func() bool {
		errs := make([]error, 8)
		together(len(errs), func(i int) { _, errs[i] = client.Stats(t.Context()) })
		for _, err := range errs {
			if err != nil {
				require.ErrorContains(t, err, "QueryExecModeCacheDescribe")
				return true
			}
		}
		return false
	}, patience, poll)
}
