// Package rollup writes a worker's delivery counts for the time series. An idle worker writes nothing.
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

// Config configures a Writer.
type Config struct {
	Store  *store.Store
	Pool   *pgxpool.Pool
	Logger *slog.Logger

	// Call runs a background database call.
	Call func(ctx context.Context, call func(ctx context.Context) error) error

	// Worker identifies one run of a worker.
	Worker uuid.UUID

	// Tallies returns the counts since the previous call.
	Tallies func() []store.Tally
}

// Writer stores delivery counts once per interval.
type Writer struct {
	cfg     Config
	offset  time.Duration // when to write within each interval
	pending []store.Tally // counts that are not written yet
	failing bool
}

// interval divides a minute, and is short enough for charts to show the current minute.
const interval = 10 * time.Second

// callTimeout limits each write, and shutdownTimeout limits the write at shutdown.
const (
	callTimeout     = 5 * time.Second
	shutdownTimeout = time.Second
)

// New returns a Writer. It writes near the end of each interval, because rows are timestamped when written.
func New(cfg Config) *Writer {
	return &Writer{cfg: cfg, offset: interval - time.Second - rand.N(2*time.Second)}
}

// Run writes until ctx ends, and then flushes the remaining counts.
func (w *Writer) Run(ctx context.Context) {
	for {
		timing.Sleep(ctx, w.untilNextWrite(time.Now()))
		if ctx.Err() != nil {
			break
		}

		err := w.write(ctx)
		w.logFirstFailure(err)
	}

	if w.collectTallies() {
		_ = w.send(ctx, shutdownTimeout) // on failure, these counts are lost
	}
}

// untilNextWrite returns the time until the next write.
func (w *Writer) untilNextWrite(now time.Time) time.Duration {
	at := now.Truncate(interval).Add(w.offset)
	if !at.After(now) {
		at = at.Add(interval)
	}
	return at.Sub(now)
}

// write stores any pending counts. It keeps them after an error, so a lost response counts them twice.
func (w *Writer) write(ctx context.Context) error {
	if !w.collectTallies() {
		return nil
	}
	return w.cfg.Call(context.WithoutCancel(ctx), func(ctx context.Context) error { return w.send(ctx, callTimeout) })
}

// collectTallies merges new counts into the pending ones and reports whether there are any.
func (w *Writer) collectTallies() bool {
	for _, t := range w.cfg.Tallies() {
		w.addPending(&t)
	}
	return len(w.pending) > 0
}

func (w *Writer) addPending(t *store.Tally) {
	for i := range w.pending {
		if k := &w.pending[i]; k.Channel == t.Channel && k.Status == t.Status {
			k.Merge(t)
			return
		}
	}
	w.pending = append(w.pending, *t)
}

// send ignores shutdown, because a cancelled write could still execute.
func (w *Writer) send(ctx context.Context, limit time.Duration) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), limit)
	defer cancel()

	if err := w.cfg.Store.AddOutcomes(ctx, w.cfg.Pool, w.cfg.Worker, w.pending); err != nil {
		return err
	}
	w.pending = w.pending[:0]
	return nil
}

// logFirstFailure logs only the first of consecutive failures.
func (w *Writer) logFirstFailure(err error) {
	if err != nil && !w.failing {
		w.cfg.Logger.Warn("worker.uncounted", "error", store.Describe(err))
	}
	w.failing = err != nil
}
