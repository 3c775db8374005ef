package store

import (
	"context"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
)

// Situation is a job and what surrounds it. What does not apply is zero.
type Situation struct {
	Job     Job
	Now     time.Time // by the database's clock
	Workers []KnownWorker

	LockedAt           time.Time // when it was claimed
	PausedAt           time.Time // the channel
	PausedBy           By
	DoubtedAt, ProbeAt time.Time // since when all workers leave the provider alone, and when one tries it
	TurnAt             time.Time // that the recipient's limits have booked
	Ahead              int       // due jobs that are claimed first, up to AheadCap+1

	Asked   By // what somebody asked for last
	AskedAt time.Time
	What    string

	Event *JobEvent // that tells of the job's end
}

// JobEvent is how far a job's event has come.
type JobEvent struct {
	PublishedAt, ParkedAt, NextAttemptAt time.Time
	Failures                             int32
	Reason, Endpoint, LastError          string // why it is parked, and for whom
}

// AheadCap is how many jobs are counted that stand before another one.
const AheadCap = 10_000

// {seen} is which of them the asker may know of. Others are read as well, so that the count ends.
const situationTemplate = `
with job as materialized (
    select q.id, q.tenant, q.channel, q.priority, q.status, q.next_attempt_at, q.locked_at from @notification_queue q where q.id = $1
)
select statement_timestamp(), j.locked_at, c.paused_at, coalesce(p.actor, ''), coalesce(p.reason, ''), c.doubted_at, c.probe_at,
       r.reserved_at,
       (select count(*) {seen}
          from (select x.tenant
                  from (values ({high}::smallint), ({normal}::smallint), ({low}::smallint)) as first(priority)
                 cross join lateral (
                     select x.tenant from @notification_queue x
                      where x.status = {pending} and x.channel = j.channel and x.priority = first.priority
                        and (x.next_attempt_at, x.id) < (case when first.priority > j.priority then statement_timestamp() else j.next_attempt_at end,
                                                         case when first.priority > j.priority then 'ffffffff-ffff-ffff-ffff-ffffffffffff' else j.id end)
                      order by x.next_attempt_at, x.id
                      limit $2) x
                 where first.priority >= j.priority and j.status = {pending} and j.next_attempt_at <= statement_timestamp()
                 limit $2) x)
  from (select) one
  left join job j on true
  left join @channel_states c on c.channel = any(array[j.channel])
  left join @rate_limit_reservations r on r.job_id = any(array[j.id]) and r.booked
  left join lateral (select o.actor, o.reason from @operations o
                      where o.channel = j.channel and o.what = 'pause' order by o.at desc limit 1) p on c.paused_at is not null`

var (
	situationSQL          = register(situationTemplate, "{seen}", "")
	situationForTenantSQL = register(situationTemplate, "{seen}", "filter (where x.tenant = $3)")
)

var lastAskedSQL = register(`
select o.what, o.at, o.actor, o.reason from @operations o where o.job_id = $1 and o.what <> 'reveal' order by o.at desc, o.id desc limit 1`)

var jobEventSQL = register(`
select e.published_at, e.parked_at, e.next_attempt_at, e.failure_count, coalesce(e.parked_reason, ''), coalesce(e.endpoint, ''),
       coalesce(e.last_error, '')
  from @notification_outcomes o
  join @outbox_events e on e.id = any(array[@event_id(o.id, o.status, o.redrive_count)])
 where o.id = $1 and o.status <> {cancelled}`)

// Situation reads all that may hold a job back or have ended it; ok is false if there is no such job. What is told of others is told of the
// tenant's only, if there is one.
func (s *Store) Situation(ctx context.Context, pool *pgxpool.Pool, id uuid.UUID, tenant *string) (at Situation, ok bool, err error) {
	sql, args := s.sql(situationSQL), []any{pgUUID(id), AheadCap + 1}
	if tenant != nil {
		sql, args = s.sql(situationForTenantSQL), append(args, *tenant)
	}
	err = pinnedRead(ctx, pool, func(b *pgx.Batch) {
		each(b, s.sql(jobsSQL), []any{uuids([]uuid.UUID{id}), tenant}, func(row pgx.CollectableRow) error {
			ok = true
			return row.Scan(at.Job.targets()...)
		})
		each(b, sql, args, func(row pgx.CollectableRow) error {
			return row.Scan(&at.Now, moment{&at.LockedAt}, moment{&at.PausedAt}, &at.PausedBy.Actor, &at.PausedBy.Reason,
				moment{&at.DoubtedAt}, moment{&at.ProbeAt}, moment{&at.TurnAt}, &at.Ahead)
		})
		each(b, s.sql(lastAskedSQL), []any{pgUUID(id)}, func(row pgx.CollectableRow) error {
			return row.Scan(&at.What, &at.AskedAt, &at.Asked.Actor, &at.Asked.Reason)
		})
		each(b, s.sql(jobEventSQL), []any{pgUUID(id)}, func(row pgx.CollectableRow) error {
			at.Event = &JobEvent{}
			return row.Scan(moment{&at.Event.PublishedAt}, moment{&at.Event.ParkedAt}, moment{&at.Event.NextAttemptAt}, &at.Event.Failures,
				&at.Event.Reason, &at.Event.Endpoint, &at.Event.LastError)
		})
		each(b, s.sql(workersSQL), []any{MaxWorkers}, func(row pgx.CollectableRow) error {
			w, err := scanWorker(row)
			at.Workers = append(at.Workers, w)
			return err
		})
	})
	return at, ok, err
}

// each queues a statement whose rows are taken one by one.
func each(b *pgx.Batch, sql string, args []any, take func(row pgx.CollectableRow) error) {
	b.Queue(sql, args...).Query(func(rows pgx.Rows) error {
		defer rows.Close()
		for rows.Next() {
			if err := take(rows); err != nil {
				return err
			}
		}
		return rows.Err()
	})
}
