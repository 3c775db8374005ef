package app

import (
	"context"
	"sync/atomic"
	"time"

	"golang.org/x/sync/singleflight"

	"github.com/notifyq/notifyq/internal/core"
	"github.com/notifyq/notifyq/internal/store"
)

// copyRecorder returns a function that records a copy of the database. The API's later jobs are then the copy's own, although no
// worker has started yet. After an error, the request goes on, and the next one tries again.
func (n *Node) copyRecorder() func(ctx context.Context) {
	const timeout = 2 * time.Second

	var done atomic.Bool
	var calls singleflight.Group
	record := func(ctx context.Context) error {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), timeout+n.cfg.Margins.Timeout)
		defer cancel()

		err := core.Of(n.client).Store.RecordCopy(ctx, n.pool)
		if err != nil {
			n.log.WarnContext(ctx, "api.copy_unchecked", "error", store.Describe(err))
			return err
		}

		done.Store(true)
		return nil
	}

	return func(ctx context.Context) {
		if !done.Load() {
			_, _, _ = calls.Do("", func() (any, error) { return nil, record(ctx) })
		}
	}
}
