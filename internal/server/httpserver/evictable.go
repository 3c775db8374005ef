package httpserver

import (
	"context"
	"net/http"
)

// Evictable lets the server close the request's connection at the connection limit, until done is called. Use it while
// reading an unauthenticated body, so that slow senders cannot occupy every connection.
func Evictable(ctx context.Context) (done func()) {
	spare(ctx)
	return func() {
		if p, ok := ctx.Value(crowdKey{}).(place); ok {
			p.in.changed(p.conn, http.StateActive)
		}
	}
}

// Uncounted exempts the request's connection from the connection limit, and closes it after the response. It is for streams,
// which have their own limit and would otherwise leave no room for other requests.
func Uncounted(w http.ResponseWriter, r *http.Request) {
	if p, ok := r.Context().Value(crowdKey{}).(place); ok {
		w.Header().Set("Connection", "close")
		p.in.changed(p.conn, http.StateHijacked)
	}
}
