// Package scheme reports whether a browser uses HTTPS, which a proxy may have terminated.
package scheme

import (
	"net/http"
	"strings"
)

// IsHTTPS reports whether r shows that its browser uses HTTPS. nginx adds no header by default. Behind it, only a submitted form
// shows the scheme, in its Origin.
//
// The client controls both headers, so use the result only to restrict that client, as a Secure cookie does.
func IsHTTPS(r *http.Request) bool {
	proto, _, _ := strings.Cut(r.Header.Get("X-Forwarded-Proto"), ",")
	return r.TLS != nil || strings.EqualFold(strings.TrimSpace(proto), "https") || strings.HasPrefix(r.Header.Get("Origin"), "https://")
}
