package httpserver

import (
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"runtime/debug"
	"time"
)

// Wrap applies the common middleware to next. A nil logger disables logging.
func Wrap(logger *slog.Logger, next http.Handler) http.Handler {
	if logger == nil {
		logger = slog.New(slog.DiscardHandler)
	}

	// The innermost layer comes first.
	handler := withRecovery(logger, next)
	handler = withSecurityHeaders(handler)
	handler = withLogLine(logger, handler)
	handler = withRequestID(handler)
	handler = withKeepAliveLimit(handler)
	return withPromptEnd(handler)
}

// Limits for discarding an unread body. They allow for the largest batch at 34 Mbit/s.
const (
	drainTimeout  = 2 * time.Second
	maxDrainBytes = 16 << 20
)

// withPromptEnd limits the time spent on a body that the handler did not read. net/http would wait for it until the
// read timeout, letting unauthenticated clients hold connections. A response that closes the connection is flushed
// immediately. The rest of the body is then discarded, because a client that is cut off while sending would miss the
// response.
func withPromptEnd(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		recorder := &Recorder{ResponseWriter: w}
		next.ServeHTTP(recorder, r)

		if r.ContentLength == 0 {
			return
		}

		control := http.NewResponseController(w)
		if err := control.SetReadDeadline(time.Now().Add(drainTimeout)); err != nil {
			return
		}

		closes := w.Header().Get("Connection") == "close" || (r.Close && recorder.Status >= http.StatusBadRequest)
		if !closes {
			return
		}
		if err := control.Flush(); err != nil {
			return
		}

		markIdle(r.Context())
		_, _ = io.CopyN(io.Discard, r.Body, maxDrainBytes)
	})
}

// withSecurityHeaders sets headers for JSON, which is never rendered, embedded or cached. Handlers for other content
// override them.
func withSecurityHeaders(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		h := w.Header()
		h.Set("X-Content-Type-Options", "nosniff")
		h.Set("Referrer-Policy", "no-referrer")
		h.Set("Content-Security-Policy", "default-src 'none'; frame-ancestors 'none'")
		h.Set("Cross-Origin-Opener-Policy", "same-origin")
		h.Set("Cross-Origin-Resource-Policy", "same-origin")
		h.Set("Cache-Control", "no-store")
		next.ServeHTTP(w, r)
	})
}

// withRecovery turns a panic into a 500, or closes the connection if the response has started. It logs only the stack
// and the value's type, because the value may be sensitive.
func withRecovery(logger *slog.Logger, next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		recorder := &Recorder{ResponseWriter: w}
		defer recoverPanic(logger, recorder, r)
		next.ServeHTTP(recorder, r)
	})
}

// recoverPanic recovers from a panic. It must be deferred directly.
func recoverPanic(logger *slog.Logger, w *Recorder, r *http.Request) {
	reason := recover()
	if reason == nil {
		return
	}

	if reason == http.ErrAbortHandler { //nolint:errorlint // the panic value is never wrapped
		panic(reason)
	}

	logger.ErrorContext(r.Context(), "http.panic", "requestId", RequestID(r.Context()),
		"type", fmt.Sprintf("%T", reason), "stack", string(debug.Stack()))
	if w.Status != 0 {
		panic(http.ErrAbortHandler)
	}

	w.Header().Del("Content-Encoding")
	WriteProblem(w, r, Problem{
		Status: http.StatusInternalServerError,
		Code:   CodeInternal,
		Detail: "An internal error occurred.",
	})
}
