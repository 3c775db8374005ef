package app

import (
	"context"
	"net/http"
	"sync/atomic"
	"time"

	"golang.org/x/sync/singleflight"

	"github.com/notifyq/notifyq/internal/core"
)

// recordCopyFirst records a copy of the database before the API changes anything. The API's jobs are then the copy's own, although
// no worker has started yet. After an error, the request goes on, and the next one tries again.
func (n *Node) recordCopyFirst(next http.Handler) http.Handler {
	const timeout = 2 * time.Second

	var done atomic.Bool
	var calls singleflight.Group
	record := func(ctx context.Context) error {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), timeout+n.cfg.Margins.Timeout)
		defer cancel()

		err := core.Of(n.client).Store.RecordCopy(ctx, n.pool)
		done.Store(err == nil)
		return err
	}

	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if !done.Load() && r.Method != http.MethodGet && r.Method != http.MethodHead {
			_, _, _ = calls.Do("", func() (any, error) { return nil, record(r.Context()) })
		}
		next.ServeHTTP(w, r)
	})
}
