package optout

import (
	"crypto/rand"
	"net/http"
)

// WritePageHeader starts the response for a page whose link is its credential. It returns the nonce for the page's style element.
func WritePageHeader(w http.ResponseWriter, status int) (nonce string) {
	nonce = rand.Text()
	h := w.Header()
	h.Set("Content-Type", "text/html; charset=utf-8")
	h.Set("Content-Security-Policy",
		"default-src 'none'; style-src 'nonce-"+nonce+"'; img-src data:; form-action 'self'; base-uri 'none'; frame-ancestors 'none'")
	h.Set("Cross-Origin-Opener-Policy", "unsafe-none") // a stricter value blocks links from sandboxed webmail frames
	h.Set("X-Content-Type-Options", "nosniff")
	h.Set("X-Robots-Tag", "noindex")
	h.Set("Referrer-Policy", "no-referrer")
	h.Set("Cache-Control", "no-store")
	h.Add("Vary", "Accept-Language")

	if status == http.StatusServiceUnavailable || status == http.StatusTooManyRequests {
		h.Set("Retry-After", "60")
	}

	w.WriteHeader(status)
	return nonce
}
