package app

import (
	"context"
	"net/http"

	"github.com/notifyq/notifyq/internal/wire/traceparent"
)

// Traces propagate through the queue: a POST's traceparent is stored with the job and forwarded by the http provider.

type traceKey struct{}

// withTrace adds a request's traceparent to its context. Invalid values are ignored.
func withTrace(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if given := r.Header.Values(traceparent.Header); len(given) == 1 && traceparent.Valid(given[0]) {
			r = r.WithContext(context.WithValue(r.Context(), traceKey{}, given[0]))
		}
		next.ServeHTTP(w, r)
	})
}

// traceContext is for notifyq.ClientConfig.
func traceContext(ctx context.Context) string {
	trace, _ := ctx.Value(traceKey{}).(string)
	return trace
}
