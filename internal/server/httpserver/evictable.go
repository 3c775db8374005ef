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
