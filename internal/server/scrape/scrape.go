// Package scrape serves /metrics for the binaries: Prometheus text from package metrics, or a JSON summary.
package scrape

import (
	"net/http"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"
	"github.com/prometheus/client_golang/prometheus/promhttp"

	"github.com/notifyq/notifyq/internal/server/httpserver"
	"github.com/notifyq/notifyq/internal/server/sampler"
	"github.com/notifyq/notifyq/metrics"
)

// maxScrapes limits concurrent text scrapes, each of which gathers the whole registry.
const maxScrapes = 8

// Handler serves a collector together with the Go runtime and process metrics.
type Handler struct {
	*metrics.Collector
	sampler *sampler.Sampler
	text    http.Handler
	scrapes chan struct{} // semaphore
}

// New returns a handler with its own registry. Sampling starts with Run.
func New(cfg metrics.Config) (*Handler, error) {
	shared := sampler.For(cfg.Client, cfg.Logger)
	cfg.Client = shared
	collector, err := metrics.New(cfg)
	if err != nil {
		return nil, err
	}

	registry := prometheus.NewPedanticRegistry()
	all := []prometheus.Collector{
		collector,
		collectors.NewGoCollector(),
		collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}),
	}
	for _, c := range all {
		if err := registry.Register(c); err != nil {
			return nil, err
		}
	}

	return &Handler{
		Collector: collector,
		sampler:   shared,
		scrapes:   make(chan struct{}, maxScrapes),
		text:      promhttp.HandlerFor(registry, promhttp.HandlerOpts{}), // runs no queries, so it needs no timeout
	}, nil
}

// ServeHTTP responds with Prometheus text, or with JSON if the Accept header prefers it.
func (h *Handler) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	w.Header().Set("Vary", "Accept")
	if prefersJSON(r.Header.Values("Accept")) {
		h.serveJSON(w, r)
		return
	}

	h.sampler.Fresh(r.Context()) // a scrape that only waits does not count towards maxScrapes
	select {
	case h.scrapes <- struct{}{}:
		defer func() { <-h.scrapes }()
		h.text.ServeHTTP(w, r)
	default:
		writeUnavailable(w, r, "Too many scrapes are in progress.")
	}
}

func writeUnavailable(w http.ResponseWriter, r *http.Request, detail string) {
	w.Header().Set("Retry-After", "1")
	httpserver.WriteProblem(w, r, httpserver.Problem{
		Status: http.StatusServiceUnavailable,
		Code:   httpserver.CodeUnavailable,
		Detail: detail,
	})
}
