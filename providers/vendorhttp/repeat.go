package vendorhttp

import (
	"context"
	"crypto/tls"
	"net"
	"net/http"
	"net/http/httptrace"
	"sync/atomic"
)

// isRepeatable reports whether net/http repeats a request of this method when a reused connection closes before the response.
func isRepeatable(method string) bool {
	return method == "" || method == http.MethodGet || method == http.MethodHead || method == http.MethodOptions
}

// repeatGuard stops such a repeat, because the first request may have been delivered. A body that cannot be rewound would stop it
// too, but HTTP/2 announces even an empty one, and CloudFront refuses that.
type repeatGuard struct {
	unanswered atomic.Bool
	stopped    atomic.Bool
}

// watch returns the context for the request. cancel must cancel ctx.
func (g *repeatGuard) watch(ctx context.Context, cancel context.CancelFunc) context.Context {
	return httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{
		WroteHeaders: func() { g.unanswered.Store(true) },

		// A transport may make its own request first, for example for a token.
		GotFirstResponseByte: func() { g.unanswered.Store(false) },

		GetConn: func(string) {
			if g.unanswered.Load() {
				g.stopped.Store(true)
				cancel()
			}
		},

		// HTTP/1 writes to an idle connection before it looks at the context. HTTP/2 does not, and shares its connections.
		GotConn: func(info httptrace.GotConnInfo) {
			if g.stopped.Load() && !isHTTP2(info.Conn) {
				_ = info.Conn.Close()
			}
		},
	})
}

func isHTTP2(conn net.Conn) bool {
	secured, ok := conn.(*tls.Conn)
	return ok && secured.ConnectionState().NegotiatedProtocol == "h2"
}
