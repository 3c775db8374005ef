package store

import (
	"context"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
)

// GroupProgress counts a group's jobs.
type GroupProgress struct {
	ByStatus      [StatusCancelled + 1]int
	Now, PausedAt time.Time
	Cancelling    bool
	Left          int       // unfinished jobs, except fallbacks that wait for their primaries
	LastDue       time.Time // the latest due time of those jobs
	Recent        int       // jobs that were sent or failed in the last five minutes
	RecentSince   time.Time // when the first of them finished
}

// Counters would make every worker write the same row, so this reads each job. Only finished jobs need a second lookup.
var groupProgressSQL = register(`
select count(*) filter (where j.status = {pending}), count(*) filter (where j.status = {processing}),
       count(*) filter (where j.status = {sent}), count(*) filter (where j.status = {failed}),
       count(*) filter (where j.status = {dead_lettered}), count(*) filter (where j.status = {cancelled}),
       statement_timestamp(), (select g.paused_at {group}), exists (select {group} and g.cancel_through is not null),
       count(*) filter (where j.expected), max(j.at) filter (where j.expected and isfinite(j.at)),
       count(*) filter (where {recent}), min(j.at) filter (where {recent})
  from @notifications n
 cross join lateral (
     select q.status, q.next_attempt_at as at, q.waits_for is distinct from '`+WaitsForFallback+`' as expected
       from @notification_queue q where q.id = n.id
     union all
     select o.status, o.finished_at, false from @notification_outcomes o where o.id = n.id
     limit 1) j
 where n.tenant = $1 and n.group_name = $2`,
	"{group}", `from @groups g where g.tenant = $1 and g.name = $2`,
	"{recent}", `j.status between {sent} and {dead_lettered} and j.at > statement_timestamp() - interval '5 minutes'`)

// GroupProgress counts the jobs of a group that retention has not deleted.
func (s *Store) GroupProgress(ctx context.Context, pool *pgxpool.Pool, g GroupKey) (p GroupProgress, err error) {
	var targets []any
	for status := range p.ByStatus {
		targets = append(targets, &p.ByStatus[status])
	}
	targets = append(targets, &p.Now, moment{&p.PausedAt}, &p.Cancelling, &p.Left, moment{&p.LastDue}, &p.Recent, moment{&p.RecentSince})
	err = pinnedRead(ctx, pool, func(b *pgx.Batch) {
		b.Queue(s.sql(groupProgressSQL), g.Tenant, g.Name).QueryRow(func(row pgx.Row) error { return row.Scan(targets...) })
	})
	return p, err
}
