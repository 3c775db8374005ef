package scrape

import (
	"context"
	"encoding/json"
	"errors"
	"net/http"
	"net/http/httptest"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/server/httpserver"
	"github.com/notifyq/notifyq/internal/server/sampler"
	"github.com/notifyq/notifyq/metrics"
)

// source returns the statistics or the error that was last set.
type source struct {
	mu    sync.Mutex
	stats notifyq.Stats
	err   error
	asked int
}

func (s *source) Stats(context.Context) (notifyq.Stats, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.asked++
	return s.stats, s.err
}

func (*source) Holds(context.Context) ([]notifyq.Hold, error) { return nil, nil }

func (*source) ChannelStates(context.Context) ([]notifyq.ChannelState, error) { return nil, nil }

func (s *source) set(stats notifyq.Stats, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.stats, s.err = stats, err
}

func lastSample(h *Handler) *sampler.Sample {
	last, _ := h.sampler.Current()
	return last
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

func newMetrics(t *testing.T, cfg metrics.Config) *Handler {
	m, err := New(cfg)
	require.NoError(t, err)
	return m
}

func get(m *Handler, accept string) *httptest.ResponseRecorder {
	w := httptest.NewRecorder()
	r := httptest.NewRequest(http.MethodGet, "/metrics", nil)
	if accept != "" {
		r.Header.Set("Accept", accept)
	}
	m.ServeHTTP(w, r)
	return w
}

// Errors use the same problem format as every other route.
func TestRefusalsAreProblems(t *testing.T) {
	t.Parallel()
	hold, begun := make(chan struct{}), make(chan struct{}, maxScrapes)
	m := newMetrics(t, metrics.Config{Client: &source{err: errors.New("unavailable")}})
	m.AddWorker(func() notifyq.WorkerStats {
		begun <- struct{}{}
		<-hold
		return notifyq.WorkerStats{}
	})
	m.sampler.Take(t.Context())
	mux := http.NewServeMux()
	mux.Handle("GET /metrics", m)
	served := httpserver.Wrap(nil, httpserver.Routes(mux))
	ask := func(method, accept string) (int, httpserver.Problem) {
		w := httptest.NewRecorder()
		r := httptest.NewRequest(method, "/metrics", nil)
		r.Header.Set("Accept", accept)
		served.ServeHTTP(w, r)
		require.Equal(t, httpserver.ContentTypeProblem, w.Header().Get("Content-Type"))
		var p httpserver.Problem
		require.NoError(t, json.Unmarshal(w.Body.Bytes(), &p))
		require.Equal(t, "about:blank", p.Type)
		require.Equal(t, w.Code, p.Status)
		require.NotEmpty(t, p.Code)
		require.NotNil(t, p.Errors)
		require.Equal(t, w.Header().Get("X-Request-Id"), p.RequestID)
		return w.Code, p
	}
	code, _ := ask(http.MethodGet, "application/json")
	require.Equal(t, http.StatusServiceUnavailable, code, "without a sample")
	code, _ = ask(http.MethodPost, "")
	require.Equal(t, http.StatusMethodNotAllowed, code)
	var scrapes sync.WaitGroup
	for range maxScrapes {
		scrapes.Go(func() { get(m, "") })
	}
	for range maxScrapes {
		<-begun
	}
	code, p := ask(http.MethodGet, "text/plain")
	require.Equal(t, http.StatusServiceUnavailable, code)
	require.Contains(t, p.Detail, "Too many scrapes")
	close(hold)
	scrapes.Wait()
}

func TestScrapesThatWaitForASampleAreNotRefused(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		src := &source{}
		m := newMetrics(t, metrics.Config{Client: src})
		go m.Run(t.Context())
		synctest.Wait()
		src.set(sampleStats(), nil)
		response := make(chan *httptest.ResponseRecorder)
		go func() { response <- get(m, "") }()
		synctest.Wait()
		require.Empty(t, m.scrapes)
		require.Contains(t, (<-response).Body.String(), `notifyq_jobs{status="pending"} 1`)
		require.Equal(t, 2, src.asked)
	})
}
