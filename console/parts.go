package console

import (
	"context"
	"errors"
	"log/slog"
	"sync"
	"time"

	"github.com/notifyq/notifyq"

	"github.com/notifyq/notifyq/internal/base/guard"
)

// part holds the data for one section of a page. If its query fails or times out, Unavailable is set and the page
// renders without it.
type part[T any] struct {
	Value       T
	Unavailable bool

	// At is when the data was current, allowing for replication lag. It is zero if the lag is unknown.
	At time.Time
}

// partConfig says how parts are loaded.
type partConfig struct {
	log    *slog.Logger
	margin time.Duration // 0 except in tests; see timing.Margins
}

// readPart runs a query and records the age of its result.
func readPart[T any](ctx context.Context, query func(ctx context.Context) (T, error)) (part[T], error) {
	ctx, replica := notifyq.WithReadAge(ctx)
	started := time.Now()
	value, err := query(ctx)
	p := part[T]{Value: value, Unavailable: err != nil}
	if lag, known := replica.Max(); known {
		p.At = time.Now().Add(-max(lag, time.Since(started)))
	}
	return p, err
}

// loadOne reads an optional part within partTimeout.
func loadOne[T any](ctx context.Context, cfg partConfig, query func(ctx context.Context) (T, error)) part[T] {
	ctx, cancel := context.WithTimeout(ctx, partTimeout+cfg.margin)
	defer cancel()
	p, err := readPart(ctx, query)
	logMissing(cfg.log, err)
	return p
}

// loadInBackground is loadOne for the console's own goroutines, where net/http does not recover from a panic.
func loadInBackground[T any](ctx context.Context, cfg partConfig, query func(ctx context.Context) (T, error)) part[T] {
	p := part[T]{Unavailable: true}
	guard.Run(cfg.log, "console", func() { p = loadOne(ctx, cfg, query) })
	return p
}

func logMissing(log *slog.Logger, err error) {
	if err != nil && !errors.Is(err, context.DeadlineExceeded) && !errors.Is(err, context.Canceled) {
		log.Error("console.part_missing", "error", err)
	}
}

// maxConcurrentLoads limits the connections that one page takes from the host service's pool.
const maxConcurrentLoads = 3

// loader loads several parts concurrently.
type loader struct {
	cfg   partConfig
	slots chan struct{}
	group sync.WaitGroup
}

func newLoader(cfg partConfig) *loader {
	return &loader{cfg: cfg, slots: make(chan struct{}, maxConcurrentLoads)}
}

// startLoad starts loading a part. Waiting for a slot counts toward its timeout.
func startLoad[T any](ctx context.Context, loads *loader, into *part[T], query func(ctx context.Context) (T, error)) {
	loads.group.Go(func() {
		*into = loadInBackground(ctx, loads.cfg, func(ctx context.Context) (T, error) {
			loads.slots <- struct{}{}
			defer func() { <-loads.slots }()
			return query(ctx)
		})
	})
}

func (g *loader) wait() { g.group.Wait() }
