// Package probe lets HTTP handlers test a client's database without adding to the public API.
//
// A deadline usually expires in a database call, even if validation or a wait in this process has used the time. A timeout
// is therefore blamed on the database only if a probe fails too.
package probe

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/notifyq/notifyq/internal/store"
)

// Timeout is the usual timeout of a probe.
const Timeout = time.Second

// Client is a *notifyq.Client, which this package cannot import.
type Client interface{ Wake() }

// Database runs store.Probe on the client's pool. The root package sets it during initialization.
var Database func(ctx context.Context, client Client) error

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
func (p *Shared) Responds(ctx context.Context, client Client, timeout time.Duration) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if time.Since(p.at) > timeout {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), timeout)
		defer cancel()
		err := Database(ctx, client)
		p.at, p.responds = time.Now(), err == nil || store.Code(err) != "" && !store.IsTransientState(store.Code(err)) // such as read-only
	}
	return p.responds
}
