package metrics

import (
	"net/http"
	"strconv"
	"strings"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/notifyq/notifyq/internal/server/httpserver"
)

// other is the label of the method and the route of a request that nothing serves.
const other = "other"

// requests counts what was asked of a server.
type requests struct {
	total    *prometheus.CounterVec
	duration *prometheus.HistogramVec
}

func newRequests() *requests {
	return &requests{
		total: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "notifyq_http_requests_total", Help: "Requests that were answered.",
		}, []string{"method", "route", "code"}),
		duration: prometheus.NewHistogramVec(prometheus.HistogramOpts{
			Name: "notifyq_http_request_duration_seconds", Help: "How long those took that were not refused.",
			Buckets: []float64{.001, .0025, .005, .01, .025, .05, .1, .25, .5, 1, 2.5, 5, 10},
		}, []string{"method", "route"}),
	}
}

// InstrumentHandler returns a handler that counts and times the requests to next, which should be the handler from
// httpapi.New or middleware around it. The route label is the API's route pattern without the mount prefix. Requests
// that match no API route are labelled "other".
func (c *Collector) InstrumentHandler(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		begun := time.Now()
		response := &httpserver.Recorder{ResponseWriter: w}
		ctx, route := httpserver.WithRoute(r.Context())
		returned := false
		defer func() {
			if !returned && response.Status == 0 {
				response.Status = http.StatusInternalServerError // a panic
			}
			c.requests.count(route(), response.Status, time.Since(begun))
		}()
		next.ServeHTTP(response, r.WithContext(ctx))
		returned = true
	})
}

// count has the method of the route, so that a HEAD is a GET. Without a key anybody can be refused by every route, and what
// would be the most series is a histogram for each of them; what is refused is not what a server's speed is about.
func (q *requests) count(pattern string, code int, took time.Duration) {
	method, route, found := strings.Cut(pattern, " ")
	if !found {
		method, route = other, other
	}
	if code == 0 {
		code = http.StatusOK
	}
	q.total.WithLabelValues(method, route, strconv.Itoa(code)).Inc()
	if !refused(code) {
		q.duration.WithLabelValues(method, route).Observe(took.Seconds())
	}
}

// refused is also who was led elsewhere, as to where people sign in. It leaves out who did not wait for an answer: that is what slowness looks
// like.
func refused(code int) bool {
	return code >= http.StatusMultipleChoices && code < http.StatusInternalServerError && code != httpserver.StatusClientGone
}
