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
	if !errors.Is(ctx.Err(), context.DeadlineExceeded) {
		return false
	}
	return errors.Is(err, context.DeadlineExceeded) || store.TookTooLong(err)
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

	if time.Since(p.at) <= timeout {
		return p.responds
	}

	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), timeout)
	defer cancel()

	p.responds = isServing(ctx, s, pool)
	p.at = time.Now()
	return p.responds
}

// isServing runs a probe. A lasting error, such as that of a read-only database, counts as a response.
func isServing(ctx context.Context, s *store.Store, pool *pgxpool.Pool) bool {
	if err := s.Probe(ctx, pool); err != nil {
		code := store.Code(err)
		return code != "" && !store.IsTransientState(code)
	}
	return true
}
