package notifyq

import (
	"context"
	"sync"
	"time"

	"github.com/notifyq/notifyq/internal/base/timing"
	"github.com/notifyq/notifyq/internal/postgres/replica"
)

// Read routing. Writes, and the reads they depend on, always use the primary.

// Timeouts for a query on the replica before it falls back to the primary.
const (
	readLimit  = 2 * time.Second
	statsLimit = 5 * time.Second
)

// ReadAge reports the staleness of reads made with a context from [WithReadAge]. It is safe for concurrent use.
type ReadAge struct {
	mu      sync.Mutex
	replica bool
	unknown bool
	asOf    time.Time
}

type readAgeKey struct{}

// WithReadAge returns a context that records the staleness of reads in the returned [ReadAge]. Only reads served by
// ClientConfig.Reads can be stale.
func WithReadAge(ctx context.Context) (context.Context, *ReadAge) {
	age := &ReadAge{}
	return context.WithValue(ctx, readAgeKey{}, age), age
}

// FromReplica reports whether the read replica served any of the reads.
func (a *ReadAge) FromReplica() bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.replica
}

// Max returns an upper bound on the current age of the oldest result: the results include every transaction committed
// longer ago than that. known is false if the replica does not report its position.
//
// With synchronous_commit = off, commits up to 0.6 s older may be missing. Until the replica has caught up once, the
// age is estimated from the servers' clocks.
func (a *ReadAge) Max() (age time.Duration, known bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if !a.replica || a.unknown {
		return 0, !a.unknown
	}
	return (*timing.Clock)(nil).Elapsed(a.asOf, time.Now()), true
}

// noteAge updates the ReadAge in ctx, if there is one.
func noteAge(ctx context.Context, from replica.Server) {
	a, ok := ctx.Value(readAgeKey{}).(*ReadAge)
	if !ok || !from.Standby {
		return
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	if !a.replica || from.AsOf.Before(a.asOf) {
		a.asOf = from.AsOf
	}
	a.replica, a.unknown = true, a.unknown || from.AsOf.IsZero()
}

// read runs a query on the replica if possible. If ask reports an incomplete result, it is called again with the
// primary.
func (c *Client) read(ctx context.Context, limit time.Duration, ask func(ctx context.Context, from replica.Server) (complete bool, err error)) error {
	var by replica.Server
	err := c.servers.Do(ctx, limit, func(ctx context.Context, from replica.Server) (bool, error) {
		by = from
		return ask(ctx, from)
	})
	if err == nil {
		noteAge(ctx, by)
	}
	return err
}
