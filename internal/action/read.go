package action

import (
	"context"
	"sync"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/notifyq/notifyq/internal/base/timing"
	"github.com/notifyq/notifyq/internal/postgres/replica"
)

// Timeouts for a query on the replica before it falls back to the primary.
const (
	ReadTimeout  = 2 * time.Second
	StatsTimeout = 5 * time.Second
)

// ReadAge collects the staleness of reads; see notifyq.ReadAge.
type ReadAge struct {
	mu      sync.Mutex
	replica bool
	unknown bool
	asOf    time.Time
}

type readAgeKey struct{}

// WithReadAge returns a context whose reads are recorded in a.
func WithReadAge(ctx context.Context, a *ReadAge) context.Context {
	return context.WithValue(ctx, readAgeKey{}, a)
}

// FromReplica implements notifyq.ReadAge.FromReplica.
func (a *ReadAge) FromReplica() bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.replica
}

// Max implements notifyq.ReadAge.Max.
func (a *ReadAge) Max() (age time.Duration, known bool) {
	a.mu.Lock()
	defer a.mu.Unlock()

	if a.unknown {
		return 0, false
	}
	if !a.replica {
		return 0, true
	}

	var clock *timing.Clock // nil is the system clock
	return clock.Elapsed(a.asOf, time.Now()), true
}

// RecordReadAge updates the ReadAge in ctx, if there is one.
func RecordReadAge(ctx context.Context, from replica.Server) {
	a, ok := ctx.Value(readAgeKey{}).(*ReadAge)
	if !ok || !from.Standby {
		return
	}

	a.mu.Lock()
	defer a.mu.Unlock()

	if !a.replica || from.AsOf.Before(a.asOf) {
		a.asOf = from.AsOf
	}

	a.replica = true
	a.unknown = a.unknown || from.AsOf.IsZero()
}

// Read runs a query on the replica if possible. If query reports an incomplete result, it is called again with the
// primary. Writes, and the reads that they depend on, must not use it.
func (c *Client) Read(
	ctx context.Context, timeout time.Duration, query func(ctx context.Context, from replica.Server) (complete bool, err error),
) error {
	if c.ScopeErr != nil {
		return c.ScopeErr
	}

	if c.Options.OnPrimary {
		_, err := query(ctx, replica.Server{Pool: c.Pool})
		return err
	}

	var server replica.Server
	err := c.Servers.Do(ctx, timeout+c.Margins.Timeout, func(ctx context.Context, from replica.Server) (bool, error) {
		server = from
		return query(ctx, from)
	})
	if err != nil {
		return err
	}

	RecordReadAge(ctx, server)
	return nil
}

// ReadStats runs a query on the read replica if possible, and maps its error with [DatabaseError].
func (c *Client) ReadStats(ctx context.Context, what string, query func(context.Context, *pgxpool.Pool) error) error {
	err := c.Read(ctx, StatsTimeout, func(ctx context.Context, from replica.Server) (complete bool, err error) {
		return true, query(ctx, from.Pool)
	})
	return DatabaseError(what, err)
}
