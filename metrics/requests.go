package metrics

import (
	"net/http"
	"strconv"
	"strings"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/notifyq/notifyq/internal/server/httpserver"
)

// otherLabel is the method and route label of requests that match no route.
const otherLabel = "other"

type requestMetrics struct {
	total    *prometheus.CounterVec
	duration *prometheus.HistogramVec
}

func newRequests() *requestMetrics {
	return &requestMetrics{
		total: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "notifyq_http_requests_total",
			Help: "HTTP requests by method, route and status code. Unknown and disabled routes count as other.",
		}, []string{"method", "route", "code"}),
		duration: prometheus.NewHistogramVec(prometheus.HistogramOpts{
			Name:    "notifyq_http_request_duration_seconds",
			Help:    "Duration of HTTP requests, excluding redirects, client errors and /me/stream.",
			Buckets: []float64{.001, .0025, .005, .01, .025, .05, .1, .25, .5, 1, 2.5, 5, 10},
		}, []string{"method", "route"}),
	}
}

// InstrumentHandler returns a handler that counts and times the requests to next, which should be the handler from
// httpapi.New or middleware around it. The route label is the API's route pattern without the mount prefix. Requests
// that match no API route are labelled "other".
func (c *Collector) InstrumentHandler(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		start := time.Now()
		response := &httpserver.Recorder{ResponseWriter: w}
		ctx, route := httpserver.WithRoute(r.Context())
		returned := false
		defer func() {
			if !returned && response.Status == 0 {
				response.Status = http.StatusInternalServerError // a panic
			}
			c.requests.count(route(), response.Status, time.Since(start))
		}()

		next.ServeHTTP(response, r.WithContext(ctx))
		returned = true
	})
}

// count uses the route's method, so HEAD counts as GET. Rejected requests are not timed: unauthenticated callers could
// otherwise create a histogram for every route.
func (q *requestMetrics) count(pattern string, code int, took time.Duration) {
	method, route, found := strings.Cut(pattern, " ")
	if !found {
		method = otherLabel
		route = otherLabel
	}
	if code == 0 {
		code = http.StatusOK
	}

	q.total.WithLabelValues(method, route, strconv.Itoa(code)).Inc()
	if !isRefusal(code) && route != "/me/stream" { // a stream lasts as long as its page is open
		q.duration.WithLabelValues(method, route).Observe(took.Seconds())
	}
}

// isRefusal reports redirects and client errors. It excludes client disconnects, which are a symptom of slowness.
func isRefusal(code int) bool {
	return code >= http.StatusMultipleChoices && code < http.StatusInternalServerError && code != httpserver.StatusClientGone
}
