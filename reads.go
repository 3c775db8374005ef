package notifyq

import (
	"context"
	"sync"
	"time"

	"github.com/notifyq/notifyq/internal/base/timing"
	"github.com/notifyq/notifyq/internal/postgres/replica"
)

// reads.go says which server answers a read. What decides something, and what an operator does, is always the primary's.

// For how long the replica is asked before the primary is.
const (
	readLimit  = 2 * time.Second
	statsLimit = 5 * time.Second
)

// ReadAge tells how old the answers may be that calls with its context got. It is safe for concurrent use.
type ReadAge struct {
	mu      sync.Mutex
	replica bool
	unknown bool
	asOf    time.Time
}

type readAgeKey struct{}

// WithReadAge returns a context to read with, and what tells of the answers afterwards. Only those of ClientConfig.Reads have an
// age.
func WithReadAge(ctx context.Context) (context.Context, *ReadAge) {
	age := &ReadAge{}
	return context.WithValue(ctx, readAgeKey{}, age), age
}

// FromReplica reports whether an answer came from ClientConfig.Reads.
func (a *ReadAge) FromReplica() bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.replica
}

// Max is how old the oldest answer may be by now: all that was committed before is in it. It tells false if the replica does
// not say how far it is. Commits that don't wait for the disk (synchronous_commit = off) may be 0.6 s older. Until the replica was
// first seen to have caught up, the servers' clocks tell.
func (a *ReadAge) Max() (age time.Duration, known bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if !a.replica || a.unknown {
		return 0, !a.unknown
	}
	return (*timing.Clock)(nil).Elapsed(a.asOf, time.Now()), true
}

// noteAge keeps who answered for whoever asked by WithReadAge.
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

// read asks for something that the replica may answer. ask returns false if that may not have all of it yet, and is called again
// with the primary then.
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
