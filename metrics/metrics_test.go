package metrics

import (
	"context"
	"net/http"
	"net/http/httptest"
	"regexp"
	"runtime"
	"testing"
	"testing/synctest"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"
	"github.com/prometheus/client_golang/prometheus/testutil"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/base/buildinfo"
)

// source returns fixed statistics and counts the queries.
type source struct {
	stats    notifyq.Stats
	channels func(context.Context) ([]notifyq.ChannelState, error)
	holds    []notifyq.Hold
	queries  int
}

func (s *source) Stats(context.Context) (notifyq.Stats, error) {
	s.queries++
	return s.stats, nil
}

func (s *source) ChannelStates(ctx context.Context) ([]notifyq.ChannelState, error) {
	if s.channels == nil {
		return nil, nil
	}
	return s.channels(ctx)
}

func (s *source) Holds(context.Context) ([]notifyq.Hold, error) { return s.holds, nil }

// gather returns the text that a scrape of c produces.
func gather(t *testing.T, c *Collector) string {
	t.Helper()
	registry := prometheus.NewPedanticRegistry()
	require.NoError(t, registry.Register(c))
	w := httptest.NewRecorder()
	promhttp.HandlerFor(registry, promhttp.HandlerOpts{}).ServeHTTP(w, httptest.NewRequest(http.MethodGet, "/", nil))
	require.Equal(t, http.StatusOK, w.Code, w.Body.String())
	return w.Body.String()
}

func sampleStats() notifyq.Stats {
	return notifyq.Stats{
		Jobs: map[notifyq.Status]int64{
			notifyq.StatusPending: 1, notifyq.StatusProcessing: 2, notifyq.StatusSent: 3, notifyq.StatusFailed: 4,
			notifyq.StatusDeadLettered: 5, notifyq.StatusCancelled: 6,
		},
		QueueLag: 1500 * time.Millisecond, DeadRows: 17, SnapshotAge: 18,
		Outbox: notifyq.OutboxStats{
			Pending: 7, Parked: 9, Held: 1, Published: 10, OldestPending: 11 * time.Second, OldestDue: 12 * time.Second,
			Failing: map[int]int64{1: 13, 3: 14, 10: 15}, DisabledEndpoints: 16,
		},
	}
}

func newMetrics(t *testing.T, cfg Config) *Collector {
	m, err := New(cfg)
	require.NoError(t, err)
	return m
}

func TestNamesFollowPrometheusConventions(t *testing.T) {
	t.Parallel()
	pool, err := pgxpool.New(t.Context(), "host="+t.TempDir()) // never connects
	require.NoError(t, err)
	defer pool.Close()
	m := newMetrics(t, Config{Client: &source{stats: sampleStats()}, Pool: pool})
	m.AddWorker(func() notifyq.WorkerStats {
		return notifyq.WorkerStats{PolledAt: time.Now(), Relay: notifyq.RelayStats{PolledAt: time.Now()}}
	})
	registry := prometheus.NewPedanticRegistry()
	registry.MustRegister(m)
	m.sampler.Take(t.Context())
	noop := http.HandlerFunc(func(http.ResponseWriter, *http.Request) {})
	m.InstrumentHandler(noop).ServeHTTP(httptest.NewRecorder(), httptest.NewRequest(http.MethodGet, "/", nil))
	problems, err := testutil.GatherAndLint(registry)
	require.NoError(t, err)
	require.Empty(t, problems)
	families, err := registry.Gather()
	require.NoError(t, err)
	names := regexp.MustCompile(`^notifyq_[a-z_]+$`)
	for _, family := range families {
		require.Regexp(t, names, family.GetName())
		require.LessOrEqual(t, len(family.GetMetric()), 10, family.GetName())
	}
}

func TestPrometheusTextHasTheSample(t *testing.T) {
	t.Parallel()
	m := newMetrics(t, Config{Client: &source{stats: sampleStats()}, Binary: "notifyq-api"})
	body := gather(t, m)
	require.NotContains(t, body, "notifyq_jobs", "nothing is known yet")
	require.Contains(t, body, "notifyq_sample_failures_total 0")
	m.sampler.Take(t.Context())
	body = gather(t, m)
	for _, line := range []string{
		`notifyq_jobs{status="pending"} 1`, `notifyq_jobs{status="processing"} 2`, `notifyq_jobs{status="sent"} 3`,
		`notifyq_jobs{status="failed"} 4`, `notifyq_jobs{status="dead_lettered"} 5`, `notifyq_jobs{status="cancelled"} 6`,
		`notifyq_queue_lag_seconds 1.5`, `notifyq_queue_dead_rows 17`, `notifyq_db_oldest_snapshot_transactions 18`,
		`notifyq_outbox_events{state="pending"} 7`, `notifyq_outbox_events{state="parked"} 8`,
		`notifyq_outbox_events{state="held"} 1`, `notifyq_outbox_events{state="published"} 10`,
		`notifyq_outbox_oldest_pending_seconds 11`, `notifyq_outbox_oldest_due_seconds 12`,
		`notifyq_outbox_failing_events{at_least="1"} 13`, `notifyq_outbox_failing_events{at_least="3"} 14`,
		`notifyq_outbox_failing_events{at_least="10"} 15`, `notifyq_outbox_disabled_endpoints 16`, `notifyq_stats_estimated 0`,
		`notifyq_build_info{binary="notifyq-api",goversion="` + runtime.Version() + `",version="` + buildinfo.Version() + `"} 1`,
	} {
		require.Contains(t, body, line+"\n")
	}
}

func TestClientIsRequired(t *testing.T) {
	t.Parallel()
	_, err := New(Config{})
	require.Error(t, err)
	_, err = New(Config{Client: (*notifyq.Client)(nil)})
	require.Error(t, err)
}

func TestAScrapeShowsAJobThatWasJustScheduled(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		src := &source{}
		m := newMetrics(t, Config{Client: src})
		go m.Run(t.Context())
		synctest.Wait()
		src.stats = sampleStats()
		require.Contains(t, gather(t, m), `notifyq_jobs{status="pending"} 1`)
		require.Equal(t, 2, src.queries)
	})
}

func TestScrapesDoNotQueryTheDatabaseWithoutRun(t *testing.T) {
	t.Parallel()
	src := &source{stats: sampleStats()}
	m := newMetrics(t, Config{Client: src})
	m.sampler.Take(t.Context())
	for range 50 {
		gather(t, m)
	}
	require.Equal(t, 1, src.queries)
}

func TestTwoQueuesShareARegistry(t *testing.T) {
	t.Parallel()
	registry := prometheus.NewPedanticRegistry()
	for _, queue := range []string{"a", "b"} {
		labelled := prometheus.WrapRegistererWith(prometheus.Labels{"queue": queue}, registry)
		require.NoError(t, labelled.Register(newMetrics(t, Config{Client: &source{}})))
	}
	count, err := testutil.GatherAndCount(registry, "notifyq_build_info")
	require.NoError(t, err)
	require.Equal(t, 2, count)
}
