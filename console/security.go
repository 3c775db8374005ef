package console

import "net/http"

// contentSecurityPolicy takes the sources of images and the pages that may frame ours. Other resources must have our origin, and
// no script or style may be inline.
func contentSecurityPolicy(images, frameAncestors string) string {
	return "default-src 'none'; script-src 'self'; style-src 'self'; img-src " + images + "; connect-src 'self'; form-action 'self'; " +
		"base-uri 'none'; frame-ancestors " + frameAncestors
}

// withSecurityHeaders sets the security headers, replacing any that the host service has set.
func withSecurityHeaders(policy string, next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		h := w.Header()
		h.Set("Content-Security-Policy", policy)
		h.Set("X-Content-Type-Options", "nosniff")
		h.Set("Referrer-Policy", "same-origin")
		h.Set("Cross-Origin-Opener-Policy", "same-origin")
		h.Set("Cross-Origin-Resource-Policy", "same-origin")
		h.Set("Cache-Control", "no-store")
		next.ServeHTTP(w, r)
	})
}

// rejectCrossOrigin responds to a request that failed the cross-origin check.
func (s *site) rejectCrossOrigin(w http.ResponseWriter, r *http.Request) {
	s.renderError(&request{site: s, w: w, r: r}, errCrossOrigin)
}
