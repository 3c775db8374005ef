package console

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"sync"
)

// part holds the data for one section of a page. If its query fails or times out, Unavailable is set and the page
// renders without it.
type part[T any] struct {
	Value       T
	Unavailable bool
	err         error
}

// maxConcurrentLoads limits the connections that one page takes from the host service's pool.
const maxConcurrentLoads = 3

// loader loads the parts of a page concurrently, each within partTimeout.
type loader struct {
	log    *slog.Logger
	slots  chan struct{}
	group  sync.WaitGroup
	mu     sync.Mutex
	failed []error
	got    int
}

func newLoader(log *slog.Logger) *loader {
	return &loader{log: log, slots: make(chan struct{}, maxConcurrentLoads)}
}

// load starts loading a part.
func load[T any](ctx context.Context, g *loader, into *part[T], query func(ctx context.Context) (T, error)) {
	g.group.Go(func() {
		ctx, cancel := context.WithTimeout(ctx, partTimeout)
		defer cancel()
		g.slots <- struct{}{} // holders release their slots within partTimeout
		defer func() { <-g.slots }()
		into.Value, into.err = query(ctx)
		into.Unavailable = into.err != nil
		g.mu.Lock()
		defer g.mu.Unlock()
		if into.err != nil {
			g.failed = append(g.failed, into.err)
		} else {
			g.got++
		}
	})
}

// wait waits for all parts. It returns an error only if all of them failed.
func (g *loader) wait() error {
	g.group.Wait()
	refused := func(err error) bool {
		return !errors.Is(err, context.DeadlineExceeded) && !errors.Is(err, context.Canceled)
	}
	if i := slices.IndexFunc(g.failed, refused); i >= 0 {
		g.log.Error("console.part_missing", "error", g.failed[i])
	}
	if g.got == 0 && len(g.failed) > 0 {
		return g.failed[0]
	}
	return nil
}
