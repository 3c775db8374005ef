package httpserver

import (
	"context"
	"errors"
	"io"
	"net/http"
)

// Evictable lets the server close the request's connection at the connection limit, until done is called. Use it while
// reading an unauthenticated body, so that slow senders cannot occupy every connection.
func Evictable(ctx context.Context) (done func()) {
	markIdle(ctx)
	return func() {
		if p, ok := ctx.Value(trackedConnKey{}).(trackedConn); ok {
			p.limiter.setState(p.conn, http.StateActive)
		}
	}
}

// EvictableUntilRead makes a request with a body evictable until next has read that body. An eviction after that would cancel
// work that the sender may not request again.
func EvictableUntilRead(next http.HandlerFunc) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		if r.ContentLength != 0 && r.Body != nil {
			done := Evictable(r.Context())
			defer done()
			r = r.WithContext(r.Context()) // a copy, because the server inspects the original's body
			r.Body = watchedBody{ReadCloser: r.Body, atEnd: done}
		}
		next(w, r)
	}
}

type watchedBody struct {
	io.ReadCloser
	atEnd func()
}

func (b watchedBody) Read(p []byte) (int, error) {
	n, err := b.ReadCloser.Read(p)
	if errors.Is(err, io.EOF) {
		b.atEnd()
	}
	return n, err
}

// Uncounted exempts the request's connection from the connection limit, and closes it after the response. It is for streams,
// which have their own limit and would otherwise leave no room for other requests.
func Uncounted(w http.ResponseWriter, r *http.Request) {
	if p, ok := r.Context().Value(trackedConnKey{}).(trackedConn); ok {
		w.Header().Set("Connection", "close")
		p.limiter.setState(p.conn, http.StateHijacked)
	}
}
