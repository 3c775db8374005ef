package integration

import (
	"bytes"
	"context"
	"log/slog"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"
)

// logBook records log entries and lets a test wait for them.
type logBook struct {
	mu      sync.Mutex
	entries []logEntry
	text    bytes.Buffer
	json    slog.Handler
	added   chan struct{} // closed whenever an entry is added
}

type logEntry struct {
	level slog.Level
	event string
	attrs map[string]any
}

func newLogBook() *logBook {
	l := &logBook{added: make(chan struct{})}
	l.json = slog.NewJSONHandler(&l.text, &slog.HandlerOptions{Level: slog.LevelDebug})
	return l
}

func (l *logBook) logger() *slog.Logger { return slog.New(&bookHandler{book: l}) }

// matching lists the entries of an event, in order.
func (l *logBook) matching(event string, ok func(logEntry) bool) []logEntry {
	l.mu.Lock()
	defer l.mu.Unlock()
	var found []logEntry
	for _, e := range l.entries {
		if e.event == event && (ok == nil || ok(e)) {
			found = append(found, e)
		}
	}
	return found
}

// await waits for the first entry of an event.
func (l *logBook) await(t testing.TB, event string) logEntry {
	t.Helper()
	return l.awaitMatch(t, event, nil)
}

// awaitJob waits for the first entry of an event about a job.
func (l *logBook) awaitJob(t testing.TB, event string, id uuid.UUID) logEntry {
	t.Helper()
	return l.awaitMatch(t, event, func(e logEntry) bool { return e.attrs["jobId"] == id })
}

func (l *logBook) awaitMatch(t testing.TB, event string, ok func(logEntry) bool) logEntry {
	t.Helper()
	deadline := time.After(patience)
	for {
		l.mu.Lock()
		added := l.added
		l.mu.Unlock()
		if found := l.matching(event, ok); len(found) > 0 {
			return found[0]
		}
		select {
		case <-added:
		case <-deadline:
			require.FailNow(t, "not logged: "+event)
		}
	}
}

// written returns all entries as JSON lines.
func (l *logBook) written() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.text.String()
}

type bookHandler struct {
	book  *logBook
	attrs []slog.Attr
}

func (h *bookHandler) Enabled(context.Context, slog.Level) bool { return true }

func (h *bookHandler) WithAttrs(attrs []slog.Attr) slog.Handler {
	return &bookHandler{book: h.book, attrs: append(slices.Clone(h.attrs), attrs...)}
}

func (h *bookHandler) WithGroup(string) slog.Handler { return h }

func (h *bookHandler) Handle(ctx context.Context, r slog.Record) error {
	e := logEntry{level: r.Level, event: r.Message, attrs: make(map[string]any)}
	for _, a := range h.attrs {
		e.attrs[a.Key] = a.Value.Resolve().Any()
	}
	r.Attrs(func(a slog.Attr) bool {
		e.attrs[a.Key] = a.Value.Resolve().Any()
		return true
	})
	h.book.mu.Lock()
	defer h.book.mu.Unlock()
	h.book.entries = append(h.book.entries, e)
	close(h.book.added)
	h.book.added = make(chan struct{})
	return h.book.json.WithAttrs(h.attrs).Handle(ctx, r)
}
