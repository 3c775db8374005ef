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
	Room    int  // in its backlog
	Reserve int  // the part of Room that only HIGH jobs may use
	Purging bool // the tenant is being purged, so there is no room
	Moved   bool // the tenant has moved, so there is no room
}

// The results of backlog_room_for() for a tenant that may schedule nothing.
const (
	roomDuringPurge = -1
	roomAfterMove   = -2
)

// RoomFor returns the room that a request may use. If it is positive, the request fits. Its fallback may exceed the backlog
// limit, but must not take a reserve from HIGH jobs.
func (l *SchedulingLimits) RoomFor(j *NewJob) int {
	switch {
	case l.Reserve == 0 || j.Priority == HighPriority:
		return l.Room
	case j.Fallback != nil:
		return l.Room - l.Reserve - 1
	}
	return l.Room - l.Reserve
}

// noSchedulingLimitsSQL makes an insert store nothing if any of its tenants has limits that the caller must check first.
// It is evaluated once per statement. The row of the default limits counts only if a job has a tenant.
const noSchedulingLimitsSQL = `not exists (
           select from @tenant_limits l
            where l.tenant = any(array_append($9::text[], '')) and '' <> any($9::text[]) and (l.backlog > 0 or l.horizon_us > 0))`

// withinLimitsSQL is like noSchedulingLimitsSQL for one job i of a tenant, but lets it pass if it clearly fits, even with a
// fallback. If there are default limits, their row comes first, and check_request_limits() merges both.
const withinLimitsSQL = `(
           select case when l.tenant = '' then (
                      select c.backlog_full or i.due_at > statement_timestamp() + c.horizon_us * interval '1 microsecond'
                        from @check_request_limits(i.tenant, 2, false) c)
                  else l.horizon_us > 0 and i.due_at > statement_timestamp() + l.horizon_us * interval '1 microsecond'
                       or l.backlog > 0 and @backlog_room_for(l.tenant, l.backlog, l.updated_at, {wanted}) < {wanted} end
             from @tenant_limits l
            where l.tenant = any(array['', i.tenant]) and (l.backlog > 0 or l.horizon_us > 0)
            order by l.tenant limit 1) is not true`

var schedulingLimitsSQL = register(`
select t.tenant, statement_timestamp(), l.horizon_us, l.room + case when l.backlog_full then 0 else $2::int end, l.reserve
  from unnest($1::text[]) as t(tenant) cross join lateral @check_request_limits(t.tenant, $2::int, false) l
 where l.room is not null`)

// SchedulingLimits returns the limits of the given tenants that have a backlog limit or their own horizon. A Room
// that exceeds Reserve by at least wanted may be an underestimate.
func (s *Store) SchedulingLimits(
	ctx context.Context, q Querier, tenants []string, wanted int,
) (map[string]*SchedulingLimits, error) {
	found := make(map[string]*SchedulingLimits)
	read := func(rows pgx.Rows) error {
		var tenant string
		var now time.Time
		var horizon, room, reserve int64
		_, err := pgx.ForEachRow(rows, []any{&tenant, &now, &horizon, &room, &reserve}, func() error {
			found[tenant] = &SchedulingLimits{
				Now:     now,
				Horizon: fromMicros(horizon),
				Room:    int(room),
				Reserve: int(reserve),
				Purging: room == roomDuringPurge,
				Moved:   room == roomAfterMove,
			}
			return nil
		})
		return err
	}

	// The statement may write a cached count, so it cannot run in a read-only transaction.
	if pool, own := q.(*pgxpool.Pool); own {
		err := poolWriteAsync(ctx, pool, func(b *pgx.Batch) {
			b.Queue(s.sql(schedulingLimitsSQL), tenants, wanted).Query(read)
		})
		return found, err
	}

	err := query(ctx, q, s.sql(schedulingLimitsSQL), []any{tenants, wanted}, read)
	return found, err
}

// Fault is like faultOf, with the tenant's horizon.
func (l *SchedulingLimits) Fault(j *NewJob) Fault {
	due := j.dueAt(l.Now)
	postponed := !j.SendAt.IsZero() || j.Delay > 0 // otherwise only a source's clock can be ahead
	if postponed && due.After(l.Now.Add(l.Horizon)) {
		return FaultHorizon
	}

	sendable := j.ExpiresAt.IsZero() || (j.ExpiresAt.After(due) && j.ExpiresAt.After(l.Now))
	if !sendable {
		return FaultExpiry
	}
	return 0
}
