package store

import (
	"bytes"
	"context"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
)

// WaitsForGroup marks a job of a paused group.
const WaitsForGroup = "group"

// stillPausedSQL is true if the waiting job w may leave the due jobs until its group is resumed. The lock orders that with
// the resumption, whose sweep would otherwise miss the job. It is exclusive, because shared locks of many workers could
// starve an operator. If it is not free, the job waits only for its delay.
const stillPausedSQL = `w.waits_for = '` + WaitsForGroup + `' and exists (
               select from @notifications n
                cross join lateral (select from @groups g where g.tenant = n.tenant and g.name = n.group_name and g.paused_at is not null
                                       for update skip locked) g
                where n.id = w.id offset 0)`

// Stops holds the pauses and cancellations that affect a set of jobs.
type Stops struct {
	groups    map[GroupKey]groupState
	cancelled map[uuid.UUID]bool
}

type groupState struct {
	pausedAt      time.Time
	cancelThrough uuid.UUID
}

// PausedAt returns when a group was paused, or zero.
func (s Stops) PausedAt(g GroupKey) time.Time { return s.groups[g].pausedAt }

// Cancelled reports whether a job of group g must get no further attempt.
func (s Stops) Cancelled(g GroupKey, job uuid.UUID) bool {
	through := s.groups[g].cancelThrough
	return s.cancelled[job] || bytes.Compare(job[:], through[:]) <= 0
}

var groupStatesSQL = register(`
select g.tenant, g.name, g.paused_at, g.cancel_through
  from unnest($1::text[], $2::text[]) as k(tenant, name)
 cross join lateral (select * from @groups g where g.tenant = k.tenant and g.name = k.name offset 0) g`)

var cancelRequestsSQL = register(`select q.id from @notification_queue q where q.cancel_reason is not null and q.id = any($1::uuid[])`)

// Stops reads the state of jobs and their groups in one round trip. Groups come first, because a sweep marks the jobs before
// it clears the group's cancellation.
func (s *Store) Stops(ctx context.Context, pool *pgxpool.Pool, groups []GroupKey, jobs []uuid.UUID) (Stops, error) {
	stops := Stops{groups: make(map[GroupKey]groupState), cancelled: make(map[uuid.UUID]bool)}
	err := patientRead(ctx, pool, func(b *pgx.Batch) {
		each(b, s.sql(groupStatesSQL), groupArgs(groups), func(row pgx.CollectableRow) error {
			var g GroupKey
			var state groupState
			err := row.Scan(&g.Tenant, &g.Name, moment{&state.pausedAt}, &state.cancelThrough)
			stops.groups[g] = state
			return err
		})
		each(b, s.sql(cancelRequestsSQL), []any{uuids(jobs)}, func(row pgx.CollectableRow) error {
			id, err := pgx.RowTo[uuid.UUID](row)
			stops.cancelled[id] = true
			return err
		})
	})
	return stops, err
}
