package httpapi

import (
	"cmp"
	"context"
	"errors"
	"sync"
	"time"

	"github.com/notifyq/notifyq/internal/intake/probe"
	"github.com/notifyq/notifyq/internal/server/httpserver"
	"github.com/notifyq/notifyq/internal/store"
)

// A deadline usually expires in a database call, even if validation or a wait in this process has used the time. A timeout
// is therefore blamed on the database only if a probe fails too.

// probeFor is the timeout of a probe, and how long its result is used.
const probeFor = time.Second

// databaseProbe shares one probe among the requests that time out together.
type databaseProbe struct {
	mu       sync.Mutex
	at       time.Time
	responds bool
}

// databaseResponds reports whether the database is serving requests now.
func (a *apiHandler) databaseResponds(ctx context.Context) bool {
	p, timeout := &a.probe, min(probeFor, a.cfg.Timeout)
	p.mu.Lock()
	defer p.mu.Unlock()
	if time.Since(p.at) > timeout {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), timeout)
		defer cancel()
		err := probe.Database(ctx, a.cfg.Client)
		p.at, p.responds = time.Now(), err == nil || store.Code(err) != "" && !transientState(store.Code(err)) // such as read-only
	}
	return p.responds
}

// timeoutError returns err, unless the request ran out of time although the database responds.
func (a *apiHandler) timeoutError(ctx context.Context, err error) error {
	if !errors.Is(ctx.Err(), context.DeadlineExceeded) || problemFor(err).code != codeUnavailable {
		return err
	}
	if !errors.Is(err, context.DeadlineExceeded) && !store.TookTooLong(err) || !a.databaseResponds(ctx) {
		return err
	}
	httpserver.Explain(ctx, "the request timed out, but the database responds")
	return unavailable(codeOverloaded, "The server did not finish the request in time. Try again, or send a smaller batch.")
}

// waitError explains why a request got no connection slot. The actor's quota is not the cause if the database has served
// no request in the meantime and does not respond.
func (a *apiHandler) waitError(ctx context.Context, served int64, err error) error {
	if errors.Is(ctx.Err(), context.Canceled) || a.served.Load() == served && !a.databaseResponds(ctx) {
		return cmp.Or(ctx.Err(), err)
	}
	return err
}
