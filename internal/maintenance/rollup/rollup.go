// Package rollup writes how a worker's deliveries ended, once in each minute in which there were any, so that people see curves.
package rollup

import (
	"context"
	"log/slog"
	"math/rand/v2"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/notifyq/notifyq/internal/base/timing"
	"github.com/notifyq/notifyq/internal/store"
)

// Config is what a Writer needs.
type Config struct {
	Store  *store.Store
	Pool   *pgxpool.Pool
	Logger *slog.Logger
	// Call makes a call that nothing waits for.
	Call func(ctx context.Context, call func(ctx context.Context) error) error
	// Worker is the id of one run.
	Worker uuid.UUID
	// Tallies are what was counted since the last call.
	Tallies func() []store.Tally
}

// Writer writes them.
type Writer struct {
	cfg     Config
	second  time.Duration // of a minute, at which it writes
	kept    []store.Tally // not written yet
	failing bool
}

// callTimeout bounds one write, and farewell the last one.
const (
	callTimeout = 5 * time.Second
	farewell    = time.Second
)

// New makes a Writer. It writes shortly before a minute is over, since rows have the time of their writing.
func New(cfg Config) *Writer {
	return &Writer{cfg: cfg, second: 55*time.Second + rand.N(4*time.Second)}
}

// Run writes until ctx ends, and then the rest.
func (w *Writer) Run(ctx context.Context) {
	for {
		if timing.Sleep(ctx, w.wait(time.Now())); ctx.Err() != nil {
			break
		}
		w.complain(w.write(ctx))
	}
	if w.take() {
		_ = w.send(ctx, farewell) // what it can't write is missing
	}
}

// wait is how long it is until the next write.
func (w *Writer) wait(now time.Time) time.Duration {
	at := now.Truncate(time.Minute).Add(w.second)
	if !at.After(now) {
		at = at.Add(time.Minute)
	}
	return at.Sub(now)
}

// write asks nobody if there is nothing to write. What it could not write, it keeps: if only the answer was lost, that counts twice.
func (w *Writer) write(ctx context.Context) error {
	if !w.take() {
		return nil
	}
	return w.cfg.Call(context.WithoutCancel(ctx), func(ctx context.Context) error { return w.send(ctx, callTimeout) })
}

// take adds the news to what is kept, and tells whether that is anything.
func (w *Writer) take() bool {
	for _, t := range w.cfg.Tallies() {
		w.keep(&t)
	}
	return len(w.kept) > 0
}

func (w *Writer) keep(t *store.Tally) {
	for i := range w.kept {
		if k := &w.kept[i]; k.Channel == t.Channel && k.Status == t.Status {
			k.Merge(t)
			return
		}
	}
	w.kept = append(w.kept, *t)
}

// send is not cancelled by the end: the server might still do it.
func (w *Writer) send(ctx context.Context, limit time.Duration) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), limit)
	defer cancel()
	err := w.cfg.Store.AddOutcomes(ctx, w.cfg.Pool, w.cfg.Worker, w.kept)
	if err == nil {
		w.kept = w.kept[:0]
	}
	return err
}

// complain logs the first of some failures in a row.
func (w *Writer) complain(err error) {
	if err != nil && !w.failing {
		w.cfg.Logger.Warn("worker.uncounted", "error", store.Describe(err))
	}
	w.failing = err != nil
}
