package httpserver

import (
	"context"
	"net/http"
	"path"
	"strings"
	"sync/atomic"
)

// matchPattern returns the pattern that serves r, or "". An unclean path never matches, because the mux's redirect would make
// the client send its body twice.
func matchPattern(mux *http.ServeMux, r *http.Request) string {
	if !hasCleanPath(r) {
		return ""
	}
	_, pattern := mux.Handler(r)
	return pattern
}

// hasCleanPath reports whether the path has no empty, "." or ".." segments. It allows a trailing slash, which matches only
// patterns that end in a slash or a trailing wildcard.
func hasCleanPath(r *http.Request) bool {
	if segments := r.URL.Path + "/"; strings.Contains(segments, "/./") || strings.Contains(segments, "/../") {
		return false
	}

	// Use the escaped path, as the mux does, because a group's name may contain slashes.
	given := r.URL.EscapedPath()
	cleaned := path.Clean(given)
	return cleaned == given || (cleaned != "/" && cleaned+"/" == given)
}

// Routes serves mux's patterns. Other requests get problem details: 404, or 405 with Allow.
func Routes(mux *http.ServeMux) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		pattern := matchPattern(mux, r)
		if pattern == "" {
			serveUnmatched(mux, w, r)
			return
		}

		noteRoute(r.Context(), pattern)
		if route, ok := r.Context().Value(routeKey{}).(*atomic.Value); ok {
			route.Store(pattern)
		}
		mux.ServeHTTP(w, r)
	})
}

// serveUnmatched lets the mux choose between 404 and 405, and sends that status as a problem.
func serveUnmatched(mux *http.ServeMux, w http.ResponseWriter, r *http.Request) {
	refusal := statusOnly{header: http.Header{}, status: http.StatusOK}
	if hasCleanPath(r) {
		mux.ServeHTTP(&refusal, r)
	}

	if refusal.status != http.StatusMethodNotAllowed {
		NotFound(w, r)
		return
	}

	w.Header()["Allow"] = refusal.header["Allow"]
	WriteProblem(w, r, Problem{
		Status: http.StatusMethodNotAllowed,
		Code:   CodeMethodNotAllowed,
		Detail: "This path does not support the request method.",
	})
}

type routeKey struct{}

// WithRoute lets outer middleware find out which pattern Routes matched. The function returns "" if none matched.
func WithRoute(ctx context.Context) (context.Context, func() string) {
	var route atomic.Value // an http.TimeoutHandler in between runs Routes on another goroutine
	return context.WithValue(ctx, routeKey{}, &route), func() string {
		pattern, _ := route.Load().(string)
		return pattern
	}
}

// LabelDisabled makes WithRoute report a matching pattern even if next does not serve it, so that requests to a
// disabled route are counted under that route.
func LabelDisabled(patterns []string, next http.Handler) http.Handler {
	all := http.NewServeMux()
	for _, pattern := range patterns {
		all.Handle(pattern, http.NotFoundHandler())
	}

	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		next.ServeHTTP(w, r)
		if route, ok := r.Context().Value(routeKey{}).(*atomic.Value); ok && route.Load() == nil {
			route.Store(matchPattern(all, r))
		}
	})
}

// statusOnly records the status and headers of a response and discards its body.
type statusOnly struct {
	header http.Header
	status int
}

func (s *statusOnly) Header() http.Header         { return s.header }
func (s *statusOnly) Write(b []byte) (int, error) { return len(b), nil }
func (s *statusOnly) WriteHeader(status int)      { s.status = status }
