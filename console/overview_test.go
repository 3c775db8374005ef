package console

import (
	"bytes"
	"context"
	"log/slog"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/store"
	"github.com/notifyq/notifyq/internal/test/dbtest"
)

func TestRequestsShareOneTimeoutWhenDatabaseHangs(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		config, err := pgxpool.ParseConfig("postgres://test@127.0.0.1/none?sslmode=disable")
		require.NoError(t, err)
		config.BeforeConnect = func(ctx context.Context, _ *pgx.ConnConfig) error {
			<-ctx.Done()
			return ctx.Err()
		}
		pool, err := pgxpool.NewWithConfig(t.Context(), config)
		require.NoError(t, err)
		defer pool.Close()
		client, err := notifyq.NewClient(pool, dbtest.WithMargins(notifyq.ClientConfig{}))
		require.NoError(t, err)

		// The requests run in sequence, because the fake clock cannot advance while one waits on sync.Once.
		o, start := newSharedCache(newBackend(client, slog.New(slog.DiscardHandler))), time.Now()
		for range 5 {
			require.Equal(t, "Unknown", o.overview.latest(t.Context()).Level().Text)
		}
		require.Equal(t, 3*time.Second+dbtest.Margins().Timeout, time.Since(start), "one health check")
	})
}

func TestPageLimitsConcurrentQueries(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var started atomic.Int32
		release := make(chan struct{})
		parts, g := make([]part[int], 10), newLoader(partConfig{log: slog.Default()})
		for i := range parts {
			startLoad(t.Context(), g, &parts[i], func(context.Context) (int, error) {
				started.Add(1)
				<-release
				return 0, nil
			})
		}
		synctest.Wait()
		concurrent := started.Load()
		close(release)
		g.wait()
		require.EqualValues(t, maxConcurrentLoads, concurrent)
		require.EqualValues(t, len(parts), started.Load())
	})
}

func TestPanicInABackgroundQueryMakesItsPartUnavailable(t *testing.T) {
	t.Parallel()
	var logged bytes.Buffer
	cfg := partConfig{log: slog.New(slog.NewTextHandler(&logged, nil)), margin: dbtest.Margins().Timeout}
	query := func(context.Context) (notifyq.Stats, error) { panic("canary") }
	var p part[notifyq.Stats]
	g := newLoader(cfg)
	startLoad(t.Context(), g, &p, query)
	g.wait()
	require.True(t, p.Unavailable)
	synctest.Test(t, func(t *testing.T) { require.True(t, newCountsCache(query, cfg).latest(t.Context()).Unavailable) })
	require.Equal(t, 2, strings.Count(logged.String(), "panic.recovered"))
	require.NotContains(t, logged.String(), "canary")
}

func TestCountsKeepTheirAgeWhenRefreshFails(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var failure error
		c := newCountsCache(func(context.Context) (notifyq.Stats, error) { return notifyq.Stats{}, failure }, partConfig{log: slog.Default()})
		for _, step := range []struct {
			err error
			age time.Duration
		}{{nil, 0}, {context.DeadlineExceeded, time.Hour}, {nil, 0}} {
			failure = step.err
			require.Equal(t, step.age, time.Since(c.latest(t.Context()).At))
			time.Sleep(time.Hour)
		}
	})
}

func TestOverviewDoesNotCallJobsCancelledWhoseReasonsItHasNotRead(t *testing.T) {
	t.Parallel()
	p := &homePage{overview: &overview{}}
	p.Stats.Value.Jobs = map[notifyq.Status]int64{notifyq.StatusCancelled: 50_000}
	for _, p.Cancellations = range []part[store.Cancellations]{
		{Unavailable: true},
		{Value: store.Cancellations{Total: 10_000, Digested: 9000, Unneeded: 500, Capped: true}},
	} {
		require.Equal(t, []figure{{badge{"Other", "off"}, notifyq.StatusCancelled, 50_000, "in digests, not needed or cancelled"}}, p.Figures()[5:])
	}
	require.Equal(t, "Of the latest 10,000 other jobs, 90% are in digests and 5% were not needed.", p.CancelledSample())
}
