// Package probe lets HTTP handlers test their database after a timeout.
//
// A deadline usually expires in a database call, even if validation or a wait in this process has used the time. A timeout
// is therefore blamed on the database only if a probe fails too.
package probe

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/notifyq/notifyq/internal/store"
)

// Timeout is the usual timeout of a probe.
const Timeout = time.Second

// TimedOut reports whether a request failed because it ran out of time.
func TimedOut(ctx context.Context, err error) bool {
	return errors.Is(ctx.Err(), context.DeadlineExceeded) && (errors.Is(err, context.DeadlineExceeded) || store.TookTooLong(err))
}

// Shared shares one probe among the requests that time out together.
type Shared struct {
	mu       sync.Mutex
	at       time.Time
	responds bool
}

// Responds reports whether the database is serving requests now. A result is reused for as long as the timeout.
func (p *Shared) Responds(ctx context.Context, s *store.Store, pool *pgxpool.Pool, timeout time.Duration) bool {
	p.mu.Lock()
	defer p.mu.Unlock()

	if time.Since(p.at) > timeout {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), timeout)
		defer cancel()
		err := s.Probe(ctx, pool)
		p.at, p.responds = time.Now(), err == nil || (store.Code(err) != "" && !store.IsTransientState(store.Code(err))) // such as read-only
	}
	return p.responds
}
