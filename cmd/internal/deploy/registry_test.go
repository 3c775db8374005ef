package deploy_test

import (
	"log/slog"
	"net/http"
	"net/http/httptest"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"
	"github.com/prometheus/client_golang/prometheus/promhttp"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/httpapi"
	"github.com/notifyq/notifyq/internal/test/dbtest"
	"github.com/notifyq/notifyq/metrics"
	"github.com/notifyq/notifyq/notifyqtest"
)

// registry holds scraped label values, by metric and label. Each series of a histogram counts as a metric.
type registry map[string]map[string][]string

var (
	samplePattern = regexp.MustCompile(`^([a-z_0-9]+)(?:\{(.*)\})? \S+$`)
	labelPattern  = regexp.MustCompile(`([a-z_]+)="([^"]*)"`)
)

func scraped(t *testing.T) registry {
	t.Helper()
	return parsed(exposition(t))
}

// exposition runs a service that embeds a worker, a relay and the HTTP API through the public packages, and returns its
// metrics. The binaries use the same collector, so checking the alerts and the dashboard against it covers both.
func exposition(t *testing.T) (text string) {
	t.Helper()
	db, logger := dbtest.New(t), slog.New(slog.DiscardHandler)
	client, err := notifyq.NewClient(db.Pool, dbtest.WithMargins(notifyq.ClientConfig{Schema: db.Schema, Logger: logger}))
	require.NoError(t, err)
	collector, err := metrics.New(metrics.Config{Client: client, Pool: db.Pool, Binary: "notifyq-api"})
	require.NoError(t, err)
	worker, err := notifyq.NewWorker(db.Pool, notifyq.WorkerConfig{
		Schema: db.Schema, Logger: logger, Publisher: &notifyqtest.Publisher{}, Relay: notifyq.RelayConfig{Topics: "*"},
		Providers: map[notifyq.Channel]notifyq.ProviderConfig{
			notifyq.ChannelEmail: {Provider: collector.InstrumentProvider(notifyq.ChannelEmail, &notifyqtest.Provider{})},
		},
	})
	require.NoError(t, err)
	collector.AddWorker(worker.Stats)
	collector.CountSkippedReports("ses", 1)
	_, err = client.RecordReports(t.Context(), []notifyq.Report{
		{Provider: "ses", Kind: notifyq.ReportBounced, Channel: notifyq.ChannelEmail, Address: "gone@example.test"},
	})
	require.NoError(t, err)
	require.NoError(t, client.SetBudget(t.Context(), notifyq.ChannelSMS, notifyq.Budget{Daily: 10}, notifyq.Operation{Actor: "test"}))
	mux := serviceMux(t, client, collector)

	post := httptest.NewRequest(http.MethodPost, "/queue/notifications",
		strings.NewReader(`{"idempotencyKey":"k","recipient":"user@example.test","channel":"EMAIL","payload":{}}`))
	post.Header.Set("Content-Type", "application/json")
	created := httptest.NewRecorder()
	mux.ServeHTTP(created, post)
	require.Equal(t, http.StatusCreated, created.Code, created.Body.String())

	// Holds are exported only while they exist. The alerts exclude throttled recipients and providers by these label values.
	db.HoldTenant(t, "acme", uuid.New())
	_, err = db.Pool.Exec(t.Context(), "update "+db.Schema+".holds set kind = 1, recipient = 1, cause = 'throttled'")
	require.NoError(t, err)
	db.HoldTenant(t, "", uuid.New())
	_, err = db.Pool.Exec(t.Context(), "update "+db.Schema+".holds set kind = 5 where kind = 4")
	require.NoError(t, err)
	db.HoldTenant(t, "bolt", uuid.New())
	_, err = db.Pool.Exec(t.Context(), "update "+db.Schema+".holds set cause = 'lookup_failed' where tenant = 'bolt'")
	require.NoError(t, err)

	var running sync.WaitGroup
	t.Cleanup(running.Wait)
	running.Go(func() { collector.Run(t.Context()) })
	running.Go(func() {
		if err := worker.Run(t.Context()); err != nil {
			t.Error(err)
		}
	})
	var found registry
	require.Eventually(t, func() bool {
		stats, w := worker.Stats(), httptest.NewRecorder()
		mux.ServeHTTP(w, httptest.NewRequest(http.MethodGet, "/metrics", nil))
		text = w.Body.String()
		found = parsed(text)
		return stats.Sent == 1 && !stats.PolledAt.IsZero() && !stats.Relay.PolledAt.IsZero() &&
			found["notifyq_channel_workers"] != nil && found["notifyq_jobs"] != nil
	}, time.Minute, 20*time.Millisecond)
	require.Equal(t, []string{"/notifications"}, found["notifyq_http_requests_total"]["route"], "alerts match routes without the prefix")
	return text
}

func serviceMux(t *testing.T, client *notifyq.Client, collector *metrics.Collector) *http.ServeMux {
	t.Helper()
	api, err := httpapi.New(httpapi.Config{
		Client: client, Timeout: time.Minute,
		Authenticate: func(*http.Request) (httpapi.Identity, error) {
			return httpapi.Identity{Actor: "test", Scopes: []httpapi.Scope{httpapi.ScopeSchedule}}, nil
		},
	})
	require.NoError(t, err)
	own := prometheus.NewPedanticRegistry()
	own.MustRegister(collector, collectors.NewGoCollector(), collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}))
	mux := http.NewServeMux()
	mux.Handle("/queue/", http.StripPrefix("/queue", collector.InstrumentHandler(api)))
	mux.Handle("GET /metrics", promhttp.HandlerFor(own, promhttp.HandlerOpts{}))
	return mux
}

func parsed(text string) registry {
	found := make(registry)
	for line := range strings.Lines(text) {
		line = strings.TrimSpace(line)
		sample := samplePattern.FindStringSubmatch(line)
		if sample == nil {
			continue
		}
		if found[sample[1]] == nil {
			found[sample[1]] = make(map[string][]string)
		}
		for _, label := range labelPattern.FindAllStringSubmatch(sample[2], -1) {
			values := found[sample[1]][label[1]]
			if !slices.Contains(values, label[2]) {
				found[sample[1]][label[1]] = append(values, label[2])
			}
		}
	}
	return found
}
