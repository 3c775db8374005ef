package store

import (
	"context"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
)

// PortalState is what decides whether a tenant's portal links and sessions are valid.
type PortalState struct {
	Now      time.Time
	Database Identity
	Moved    bool
	Purging  bool
	PurgedAt time.Time // when the latest purge finished
}

// PortalState reads a tenant's state in one round trip.
func (s *Store) PortalState(ctx context.Context, pool *pgxpool.Pool, tenant string) (state PortalState, err error) {
	tenants := []string{tenant}
	err = poolRead(ctx, pool, func(b *pgx.Batch) {
		s.queueIdentity(b, &state.Database)
		b.Queue(s.sql(cutoffSQL), optionalTime(time.Time{})).QueryRow(scanInto(timeScanner{&state.Now}))
		b.Queue(s.sql(closedTenantsSQL), tenants).QueryRow(scanInto(&state.Moved, &state.Purging))
		b.Queue(s.sql(purgesSQL), tenants).Query(func(rows pgx.Rows) error {
			return scanOptional(rows, nil, nil, nil, timeScanner{&state.PurgedAt})
		})
	})
	return state, err
}
