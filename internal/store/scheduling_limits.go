package store

import (
	"context"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
)

// SchedulingLimits is what a tenant may schedule at one moment.
type SchedulingLimits struct {
	Now     time.Time
	Horizon time.Duration
	Room    int // in its backlog
}

// noSchedulingLimitsSQL makes an insert store nothing if any of its tenants has limits that the caller must check first.
// It is evaluated once per statement.
const noSchedulingLimitsSQL = `not exists (
           select from @tenant_limits l where l.tenant = any($9::text[]) and (l.backlog > 0 or l.horizon_us > 0))`

var schedulingLimitsSQL = register(`
select t.tenant, statement_timestamp(), l.horizon_us, l.room
  from unnest($1::text[]) as t(tenant) cross join lateral @scheduling_limits(t.tenant) l
 where l.room is not null`)

// SchedulingLimits returns the limits of the given tenants that have a backlog limit or their own horizon.
func (s *Store) SchedulingLimits(ctx context.Context, q Querier, tenants []string) (map[string]*SchedulingLimits, error) {
	found := make(map[string]*SchedulingLimits)
	read := func(rows pgx.Rows) error {
		var tenant string
		var now time.Time
		var horizon, room int64
		_, err := pgx.ForEachRow(rows, []any{&tenant, &now, &horizon, &room}, func() error {
			found[tenant] = &SchedulingLimits{Now: now, Horizon: span(horizon), Room: int(room)}
			return nil
		})
		return err
	}
	if pool, own := q.(*pgxpool.Pool); own { // it may write a cached count
		return found, discarding(ctx, pool, func(b *pgx.Batch) { b.Queue(s.sql(schedulingLimitsSQL), tenants).Query(read) })
	}
	return found, query(ctx, q, s.sql(schedulingLimitsSQL), []any{tenants}, read)
}

// Fault is like faultOf, with the tenant's horizon.
func (l *SchedulingLimits) Fault(j *NewJob) Fault {
	switch due := j.dueAt(l.Now); {
	case due.After(l.Now.Add(l.Horizon)):
		return FaultHorizon
	case !j.ExpiresAt.IsZero() && (!j.ExpiresAt.After(due) || !j.ExpiresAt.After(l.Now)):
		return FaultExpiry
	}
	return 0
}
