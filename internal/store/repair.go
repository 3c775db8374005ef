package store

// The schema has no foreign keys, so a manual DELETE can leave a job with only some of its rows:
//
//   - A queue row without a notification is dangling. It counts against a claim's limit but is never claimed, so a few such
//     rows block all jobs behind them. The booking of a deleted job is dangling too, and delays its recipient's jobs.
//   - A notification with neither a queue row nor an outcome has lost its state. It may have been sent, so it is never requeued.

import (
	"context"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgtype"
	"github.com/jackc/pgx/v5/pgxpool"
)

// blocksOthersSQL matches a dangling queue row q that is due within {soon}, or that fills a limited backlog. Other dangling rows
// stay, so that their jobs continue if the notifications are restored in time.
const blocksOthersSQL = `case when q.next_attempt_at < statement_timestamp() + interval '{soon}' or ` + hasBacklogLimitSQL + `
            then not exists (select from @notifications n where n.id = q.id offset 0) else false end`

const hasBacklogLimitSQL = `q.tenant <> ''
             and exists (select from @tenant_limits l where l.tenant = any(array[q.tenant, '']) and l.backlog > 0 offset 0)`

// A loose index scan. The first row of each partition is enough, because the jobs ahead of a dangling row are claimed as usual.
var findDanglingSQL = register(`
with recursive walk (key, id, tenant, next_attempt_at, step) as (
    select $1::text collate "C", null::uuid, '' collate "C", null::timestamptz, 0
    union all
    select f.*, w.step + 1
      from walk w
     cross join lateral (
         select {key}, q.id, q.tenant, q.next_attempt_at
           from @notification_queue q
          where q.locked_at is null and {key} > w.key and (q.expires_at is null or q.expires_at > statement_timestamp())
          order by {key}, q.next_attempt_at
          limit 1) f
     where w.step < $2::int
)
select coalesce(bool_or({blocks}), false), coalesce(bool_or(`+hasBacklogLimitSQL+`), false),
       case when count(*) = $2::int then max(q.key) else '' end
  from walk q where q.step > 0`,
	"{key}", partitionOf("q"),
	"{blocks}", blocksOthersSQL,
	"{soon}", "1 minute",
)

// DanglingSearch is the result of FindDangling.
type DanglingSearch struct {
	Blocked       bool   // a partition begins with a dangling row that blocks others
	BacklogLimits bool   // a partition has a backlog limit, so its later rows can block others too
	Next          string // empty after the last partition
}

// FindDangling examines up to limit partitions. after is empty, or an earlier Next.
func (s *Store) FindDangling(ctx context.Context, pool *pgxpool.Pool, after string, limit int) (DanglingSearch, error) {
	var found DanglingSearch
	err := workerRead(ctx, pool, func(b *pgx.Batch) {
		b.Queue(s.sql(findDanglingSQL), after, limit).QueryRow(scanInto(&found.Blocked, &found.BacklogLimits, &found.Next))
	})
	return found, err
}

var hasDueJobsSQL = register(`
select exists (
    select from unnest($1::text[]) as c(channel)
     cross join unnest(array[{low}, {normal}, {high}]::smallint[]) as p(priority)
     cross join lateral (
         select from @notification_queue q
          where q.status = {pending} and q.channel = c.channel and q.priority = p.priority and q.next_attempt_at <= statement_timestamp()
          order by q.next_attempt_at desc
          limit 1) due)`)

// HasDueJobs reports whether any of the channels has a due queue row.
func (s *Store) HasDueJobs(ctx context.Context, pool *pgxpool.Pool, channels []string) (due bool, err error) {
	err = workerRead(ctx, pool, func(b *pgx.Batch) {
		b.Queue(s.sql(hasDueJobsSQL), channels).QueryRow(scanInto(&due))
	})
	return due, err
}

// It looks further ahead than findDanglingSQL, so that rows which become due one by one cause few passes. Attempts can quote a
// recipient, and neither erasure nor retention would find them later.
//
// It waits for locks, in ID order, because every claim briefly locks the very rows that block it.
var deleteDanglingSQL = register(`
with walk as materialized (
    select q.id, {blocks} as blocks from @notification_queue q where q.id > $1::uuid order by q.id limit $2
), mine as materialized (
    select q.id
      from walk
     cross join lateral (select q.id from @notification_queue q where q.id = walk.id and q.status + 0 = {pending} for update) q
     where walk.blocks
), gone as (
    delete from @notification_queue q using mine where q.id = any(array[mine.id])
), attempt as (
    delete from @notification_attempts a using mine where a.id = any(array[mine.id])
), slot as (
    delete from @rate_limit_reservations r using mine where r.job_id = any(array[mine.id]) and r.booked
), `+deleteJobReportsSQL+`
select count(*), (select count(*) from mine), max(id::text)::uuid from walk`,
	"{blocks}", blocksOthersSQL,
	"{soon}", "10 minutes",
)

// DeleteDangling reads up to limit queue rows after an ID, and deletes the dangling ones that block others.
func (s *Store) DeleteDangling(ctx context.Context, pool *pgxpool.Pool, after uuid.UUID, limit int) (Pruned, error) {
	return deleteAfter(ctx, pool, s.sql(deleteDanglingSQL), after, limit)
}

// The jobs that were booked behind the dangling bookings become due, so that they are booked again.
var deleteDanglingBookingsSQL = register(`
with walk as materialized (
    select r.job_id as id, r.limit_key,
           case when r.booked and r.reserved_at > statement_timestamp()
                then not exists (select from @notification_queue q where q.id = r.job_id offset 0)
                  or not exists (select from @notifications n where n.id = r.job_id offset 0) end as dangling
      from @rate_limit_reservations r where r.job_id > $1::uuid order by r.job_id limit $2
), behind as materialized (
    select q.id
      from (select distinct limit_key from walk where dangling) k
     cross join lateral (select r.job_id from @rate_limit_reservations r
                          where r.limit_key = k.limit_key and r.reserved_at > statement_timestamp() and r.booked offset 0) r
     cross join lateral (select n.id from @notifications n where n.id = r.job_id offset 0) n
     cross join lateral (select q.id from @notification_queue q where q.id = n.id and q.status + 0 = {pending} for update skip locked) q
), woken as (
    update @notification_queue q set next_attempt_at = least(q.next_attempt_at, statement_timestamp()), updated_at = statement_timestamp()
      from behind where q.id = any(array[behind.id])
), gone as (
    delete from @rate_limit_reservations r
     using (select id from behind union all select id from walk where dangling) x where r.job_id = any(array[x.id])
)
select count(*), count(*) filter (where dangling), max(id::text)::uuid from walk`)

// DeleteDanglingBookings is like DeleteDangling, for the reservations of rate limits.
func (s *Store) DeleteDanglingBookings(ctx context.Context, pool *pgxpool.Pool, after uuid.UUID, limit int) (Pruned, error) {
	return deleteAfter(ctx, pool, s.sql(deleteDanglingBookingsSQL), after, limit)
}

func deleteAfter(ctx context.Context, pool *pgxpool.Pool, sql string, after uuid.UUID, limit int) (Pruned, error) {
	var pruned Pruned
	var last pgtype.UUID
	err := poolRecord(ctx, pool, func(b *pgx.Batch) {
		b.Queue(sql, pgUUID(after), limit).QueryRow(scanInto(&pruned.Read, &pruned.Deleted, &last))
	})
	if err != nil {
		return Pruned{}, err
	}

	pruned.Last = last.Bytes
	return pruned, nil
}

// ReasonStateLost is the reason of a fallback whose primary has lost its state.
const ReasonStateLost = "state_lost"

// StateLost reports whether the job has neither a queue row nor an outcome. Such a job reads as pending, without a due time.
func (j *Job) StateLost() bool { return j.Status == StatusPending && j.NextAttemptAt.IsZero() }

// EndStateless gives an outcome to those of the jobs that have lost their state, because only a finished job can be erased.
func (s *Store) EndStateless(ctx context.Context, tx Querier, jobs []uuid.UUID) error {
	_, err := tx.Exec(ctx, s.sql(endStatelessSQL), uuids(jobs))
	return err
}
