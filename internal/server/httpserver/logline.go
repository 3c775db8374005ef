package httpserver

import (
	"context"
	"log/slog"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/google/uuid"
)

// StatusClientGone is logged when the client disconnects before the response. It is never sent.
const StatusClientGone = 499

// logEntry collects a request's details for its log line.
type logEntry struct {
	route string // the matched pattern, if any
	code  string // of the problem
	cause string
}

type entryKey struct{}

func entryOf(ctx context.Context) *logEntry {
	e, _ := ctx.Value(entryKey{}).(*logEntry)
	return e
}

// Explain adds the cause of a failure to the request's log line. The cause must not contain request data.
func Explain(ctx context.Context, cause string) {
	if e := entryOf(ctx); e != nil {
		e.cause = cause
	}
}

// noteRoute notes which pattern serves a request.
func noteRoute(ctx context.Context, pattern string) {
	if e := entryOf(ctx); e != nil {
		e.route = pattern
	}
}

// withLogLine logs one line per request. It skips probes, which would dominate the log; readiness changes are logged
// separately.
func withLogLine(logger *slog.Logger, next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		l := logLine{logger: logger, startedAt: time.Now(), recorder: Recorder{ResponseWriter: w}}
		defer l.write(r)

		ctx := context.WithValue(r.Context(), entryKey{}, &l.logEntry)
		next.ServeHTTP(&l.recorder, r.WithContext(ctx))
		l.returned = true
	})
}

// logLine is a request's pending log line.
type logLine struct {
	logEntry
	logger    *slog.Logger
	startedAt time.Time
	recorder  Recorder
	returned  bool // the handler returned without panicking
}

func (l *logLine) status() int {
	switch {
	case !l.returned:
		return http.StatusInternalServerError // aborted, regardless of any status already sent
	case l.recorder.Status == 0:
		return http.StatusOK
	default:
		return l.recorder.Status
	}
}

func (l *logLine) write(r *http.Request) {
	status := l.status()
	expected := status < http.StatusBadRequest || status == http.StatusServiceUnavailable
	if expected && isProbe(r) {
		return
	}
	if status == http.StatusOK && r.URL.Path == "/inbox" {
		return // the page polls, which would flood the terminal of -dev
	}

	attrs := []slog.Attr{
		slog.String("requestId", RequestID(r.Context())),
		slog.String("method", loggedMethod(r.Method)),
		slog.String("path", loggedPath(l.route, r.URL.EscapedPath())),
		slog.Int("status", status),
		slog.Int64("durationMs", time.Since(l.startedAt).Milliseconds()),
	}

	if l.code != "" {
		attrs = append(attrs, slog.String("code", l.code))
	}
	if l.cause != "" {
		attrs = append(attrs, slog.String("error", l.cause))
	}

	l.logger.LogAttrs(r.Context(), levelOf(status), "http.request", attrs...)
}

func levelOf(status int) slog.Level {
	switch {
	case status >= http.StatusInternalServerError:
		return slog.LevelError
	case status >= http.StatusBadRequest:
		return slog.LevelWarn
	default:
		return slog.LevelInfo
	}
}

func isProbe(r *http.Request) bool {
	switch r.URL.Path {
	case "/health", "/livez", "/readyz", "/metrics":
		return r.Method == http.MethodGet || r.Method == http.MethodHead
	default:
		return false
	}
}

func loggedMethod(method string) string {
	known := []string{
		http.MethodGet, http.MethodHead, http.MethodPost, http.MethodPut, http.MethodPatch, http.MethodDelete,
		http.MethodConnect, http.MethodOptions, http.MethodTrace,
	}

	if slices.Contains(known, method) {
		return method
	}
	return "OTHER"
}

// loggedPath returns the matched pattern's path with IDs filled in, or "*" if no pattern matched. Other path text is
// omitted, because a client may have put an address or a key there by mistake. A user's ID is personal data.
func loggedPath(pattern, path string) string {
	_, route, found := strings.Cut(pattern, " ")
	if !found {
		return "*"
	}

	segments := strings.Split(route, "/")
	given := strings.Split(path, "/")
	for i, segment := range segments {
		loggable := strings.HasPrefix(segment, "{") && segment != "{user}"
		if loggable && i < len(given) && isID(given[i]) {
			segments[i] = given[i]
		}
	}

	return strings.Join(segments, "/")
}

func isID(segment string) bool {
	return len(segment) == len(uuid.UUID{}.String()) && uuid.Validate(segment) == nil
}
