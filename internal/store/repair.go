package store

// The schema has no foreign keys, so a manual DELETE can leave a job with only some of its rows:
//
//   - A queue row without a notification is dangling. It counts against a claim's limit but is never claimed, so a few such
//     rows block all jobs behind them. The booking of a deleted job is dangling too, and delays its recipient's jobs.
//   - A notification with neither a queue row nor an outcome has lost its state. It may have been sent, so it is never requeued.
//
// A repair reads a whole table, so it runs only once a claim, an admission or a search (repair_search.go) has met such a row.

import (
	"context"
	"errors"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgtype"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/notifyq/notifyq/notifyqtype"
)

// rowsMayBeHiddenSQL is true if row-level security restricts the session, which then cannot tell a hidden row from a deleted one.
// Enabling it locks the table, so the result holds for the whole statement.
const rowsMayBeHiddenSQL = `(select row_security_active('@notifications') or row_security_active('@notification_queue')
                 or row_security_active('@notification_outcomes') or row_security_active('@rate_limit_reservations')
                 or row_security_active('@category_usage'))`

// blocksOthersSQL matches a dangling queue row q that is due soon, or that fills a limited backlog. Other dangling rows stay, so
// that their jobs continue if the notifications are restored in time. Looking ahead lets rows that become due one by one cause
// few repairs.
const blocksOthersSQL = `case when q.next_attempt_at < statement_timestamp() + interval '10 minutes' or ` + hasBacklogLimitSQL + `
            then not exists (select from @notifications n where n.id = q.id offset 0) else false end`

const hasBacklogLimitSQL = `q.tenant <> ''
             and exists (select from @tenant_limits l where l.tenant = any(array[q.tenant, '']) and l.backlog > 0 offset 0)`

// Attempts can quote a recipient, and neither erasure nor retention would find them later.
//
// It waits for locks, in ID order, because every claim briefly locks the very rows that block it. Rows before the ID $3 stay,
// because a restore of only the data loads the queue before the notifications. They are held once they are due, because a release
// makes them due at once.
var deleteDanglingSQL = register(`
with walk as materialized (
    select q.id, {blocks} as blocks from @notification_queue q where q.id > $1::uuid and not {hidden} order by q.id limit $2
), locked as materialized (
    select q.id, q.next_attempt_at
      from walk
     cross join lateral (select q.id, q.next_attempt_at from @notification_queue q where q.id = walk.id and q.status + 0 = {pending} for update) q
     where walk.blocks
), held as (
    update @notification_queue q
       set waits_for = '`+WaitsForCopy+`',
           next_attempt_at = case when `+copyHoldsSQL+` then 'infinity' else statement_timestamp() + interval '15 minutes' end
      from locked where locked.id < $3::uuid and locked.next_attempt_at <= statement_timestamp() and q.id = any(array[locked.id])
), mine as materialized (
    select locked.id from locked where locked.id >= $3::uuid
), gone as (
    delete from @notification_queue q using mine where q.id = any(array[mine.id])
), attempt as (
    delete from @notification_attempts a using mine where a.id = any(array[mine.id])
), slot as (
    delete from @rate_limit_reservations r using mine where r.job_id = any(array[mine.id]) and r.booked
), `+deleteJobReportsSQL+`
select count(*), (select count(*) from mine), max(id::text)::uuid, {hidden} from walk`,
	"{blocks}", blocksOthersSQL,
	"{hidden}", rowsMayBeHiddenSQL,
)

// ErrRowsMayBeHidden means that a repair changed nothing, because row-level security restricts the session.
var ErrRowsMayBeHidden = errors.New("row-level security may hide rows")

// DeleteDangling reads up to limit queue rows after an ID, and deletes the dangling ones that block others. An undecided copy
// holds its older ones instead, and a database that is being loaded holds all.
func (s *Store) DeleteDangling(ctx context.Context, pool *pgxpool.Pool, after uuid.UUID, limit int) (Pruned, error) {
	origin, isLoading, err := s.originWhileLoading(ctx, pool)
	if err != nil {
		return Pruned{}, err
	}

	holdBefore := uuid.Nil
	switch {
	case isLoading:
		holdBefore = uuid.Max
	case origin.isUndecided():
		holdBefore = origin.FirstOwnJob()
	}
	return deleteBatch(ctx, pool, s.sql(deleteDanglingSQL), pgUUID(after), limit, pgUUID(holdBefore))
}

const seemsDanglingBookingSQL = `case when r.booked and r.reserved_at > statement_timestamp()
                then not exists (select from @notification_queue q where q.id = r.job_id offset 0)
                  or not exists (select from @notifications n where n.id = r.job_id offset 0) end`

// A restricted session counts every booking as live.
const isDanglingBookingSQL = seemsDanglingBookingSQL + ` and not ` + rowsMayBeHiddenSQL

// The jobs that were booked behind the dangling bookings become due, so that they are booked again. So do those that found
// no slot before their expiry. They have no booking, and are found among the recipient's latest jobs.
//
// A worker without limits can leave the booking of a job that it has sent, which is deleted too but not counted.
const deleteBookingsTemplate = `
with walk as materialized (
    select r.job_id as id, r.limit_key, ` + isDanglingBookingSQL + ` as dangling
      from @rate_limit_reservations r where {range}
), booked as materialized (
    select n.id, n.tenant, n.recipient_key
      from (select distinct limit_key from walk where dangling) k
     cross join lateral (select r.job_id from @rate_limit_reservations r
                          where r.limit_key = k.limit_key and r.reserved_at > statement_timestamp() and r.booked offset 0) r
     cross join lateral (select n.id, n.tenant, n.recipient_key from @notifications n where n.id = r.job_id offset 0) n
), unbooked as materialized (
    select n.id
      from (select distinct tenant, recipient_key from booked) k
     cross join lateral (select n.id, n.tenant, n.expires_at from @notifications n
                          where n.recipient_key = any(array[k.recipient_key]) and n.recipient_key <> ''
                          order by n.recipient_key desc, n.id desc limit 100000) n
     where case when n.tenant = k.tenant and n.expires_at > statement_timestamp()
                then (select q.next_attempt_at - interval '1 second' = q.expires_at from @notification_queue q where q.id = n.id) end
), behind as materialized (
    select q.id
      from (select id from booked union select id from unbooked) n
     cross join lateral (select q.id from @notification_queue q where q.id = n.id and q.status + 0 = {pending} for update skip locked) q
), woken as (
    update @notification_queue q set next_attempt_at = least(q.next_attempt_at, statement_timestamp()), updated_at = statement_timestamp()
      from behind where q.id = any(array[behind.id])
), gone as (
    delete from @rate_limit_reservations r
     using (select id from behind union all select id from walk where dangling) x where r.job_id = any(array[x.id])
)
select count(*), count(*) filter (where dangling and not exists (select from @notification_outcomes o where o.id = walk.id offset 0)),
       max(id::text)::uuid, ` + rowsMayBeHiddenSQL + `
  from walk`

var (
	deleteDanglingBookingsSQL = register(deleteBookingsTemplate, "{range}", `r.job_id > $1::uuid order by r.job_id limit $2`)
	deleteBookingsOfKeysSQL   = register(deleteBookingsTemplate, "{range}", `r.limit_key = any($1::uuid[]) and r.reserved_at > statement_timestamp()`)
)

// DanglingBookingsError means that Admit decided nothing, because these recipients have bookings of deleted jobs.
type DanglingBookingsError struct {
	keys []uuid.UUID
}

func (*DanglingBookingsError) Error() string { return "a recipient has bookings of deleted jobs" }

// DeleteBookingsOf deletes the dangling bookings that stopped an admission.
func (s *Store) DeleteBookingsOf(ctx context.Context, pool *pgxpool.Pool, found *DanglingBookingsError) (deleted int, err error) {
	err = poolRecord(ctx, pool, func(b *pgx.Batch) {
		b.Queue(s.sql(deleteBookingsOfKeysSQL), uuids(found.keys)).QueryRow(scanInto(nil, &deleted, nil, nil))
	})
	return deleted, err
}

// DeleteDanglingBookings is like DeleteDangling, for the reservations of rate limits.
func (s *Store) DeleteDanglingBookings(ctx context.Context, pool *pgxpool.Pool, after uuid.UUID, limit int) (Pruned, error) {
	return deleteBatch(ctx, pool, s.sql(deleteDanglingBookingsSQL), pgUUID(after), limit)
}

func deleteBatch(ctx context.Context, pool *pgxpool.Pool, sql string, args ...any) (Pruned, error) {
	var pruned Pruned
	var last pgtype.UUID
	var hidden bool
	err := poolRecord(ctx, pool, func(b *pgx.Batch) {
		b.Queue(sql, args...).QueryRow(scanInto(&pruned.Read, &pruned.Deleted, &last, &hidden))
	})
	if err != nil {
		return Pruned{}, err
	}
	if hidden {
		return Pruned{}, ErrRowsMayBeHidden
	}

	pruned.Last = last.Bytes
	return pruned, nil
}

// isWaitlistedSQL matches a queue row q that waits for a category limit, if only its waitlist would release it soon.
const isWaitlistedSQL = isWaitlistEndSQL + ` and q.next_attempt_at > statement_timestamp() + interval '1 minute'
            and coalesce(q.expires_at, 'infinity') > statement_timestamp()`

const hasLostWaitlistSQL = `(select not exists (select from @category_usage u
                                where u.job_id = ` + waitlistKeySQL + ` and u.keep_until = q.next_attempt_at offset 0)
              from @notifications n where n.id = q.id)`

// Only a waitlist's row releases its jobs before its end. One job of each end shows whether that row exists. The loose index scan
// skips the jobs that wait for quiet hours.
var endLostWaitlistsSQL = register(`
with recursive walk (waits_for) as (
    select '' collate "C"
    union all
    select (select q.waits_for from @notification_queue q
             where `+waitsForCategorySQL+` and q.waits_for > w.waits_for order by q.waits_for limit 1)
      from walk w where w.waits_for is not null
), waitlisted as materialized (
    select q.id, q.next_attempt_at
      from walk w
     cross join lateral (
         select q.id, q.next_attempt_at from @notification_queue q
          where `+waitsForCategorySQL+` and q.waits_for = w.waits_for and `+isWaitlistedSQL+` offset 0) q
     where split_part(w.waits_for, ' ', 3) = 'limit' and not {hidden}
), lost as materialized (
    select unnest(q.ids) as id, q.next_attempt_at
      from (select next_attempt_at, array_agg(id) as ids, (array_agg(id))[1 + floor(random() * count(*))] as id from waitlisted group by 1) q
     where {lost}
), mine as materialized (
    select q.id
      from lost
     cross join lateral (
         select q.id from @notification_queue q
          where q.id = lost.id and (q.next_attempt_at = lost.next_attempt_at) is true and {lost} for update skip locked) q
     limit $1
), woken as (
    update @notification_queue q set next_attempt_at = statement_timestamp(), updated_at = statement_timestamp()
      from mine where q.id = any(array[mine.id])
)
select count(*), {hidden} from mine`,
	"{lost}", hasLostWaitlistSQL,
	"{hidden}", rowsMayBeHiddenSQL,
)

// EndLostWaitlists makes up to limit jobs due whose waitlists were deleted, and returns their number. Their limits still apply.
func (s *Store) EndLostWaitlists(ctx context.Context, pool *pgxpool.Pool, limit int) (jobs int, err error) {
	var hidden bool
	err = poolWrite(ctx, pool, func(b *pgx.Batch) {
		b.Queue(s.sql(endLostWaitlistsSQL), limit).QueryRow(scanInto(&jobs, &hidden))
	})
	if err != nil {
		return 0, err
	}
	if hidden {
		return 0, ErrRowsMayBeHidden
	}

	return jobs, nil
}

// A pause's jobs stay held after its row was deleted, because only an operator may release them. They are found among the held jobs
// in the group's range of IDs. Without any, a resumption writes and locks nothing.
var resumeLostPausesSQL = register(`
with recursive walk (channel) as (
    select '' collate "C"
    union all
    select (select q.channel from @notification_queue q where q.status = {pending} and q.channel > w.channel order by q.channel limit 1)
      from walk w where w.channel is not null
), unpaused as materialized (
    select array_agg(t.tenant) as tenants, min(oldest.id::text collate "C")::uuid as oldest, max(newest.id::text collate "C")::uuid as newest
      from unnest($1::text[]) as t(tenant)
     cross join lateral ({members} order by n.group_name, n.id limit 1) oldest
     cross join lateral ({members} order by n.group_name desc, n.id desc limit 1) newest
     where not exists (select from @groups g where g.tenant = any(array[t.tenant, chr(10)]) and g.name = $2
                                               and (g.paused_at is not null or g.sweep_after is not null) offset 0)
)
insert into @groups as g (tenant, name, sweep_after)
select held.tenant, $2::text, '{start}'::uuid
  from unpaused u, walk w, unnest(array[{low}, {normal}, {high}]::smallint[]) as p(priority), lateral (
      select q.tenant from @notification_queue q
       where q.status = {pending} and q.channel = w.channel and q.priority = p.priority and q.next_attempt_at >= 'infinity'
         and u.tenants is not null and (q.id between u.oldest and u.newest and q.tenant = any(u.tenants)) is true
         and (select n.group_name from @notifications n where n.id = q.id) = $2
       order by q.next_attempt_at offset 0) held
 group by held.tenant
on conflict (tenant, name) do update set sweep_after = excluded.sweep_after where g.paused_at is null and g.sweep_after is null`,
	"{start}", uuid.Nil.String(),
	"{members}", `select n.id from @notifications n where n.group_name = any(array[$2::text]) and n.tenant = t.tenant`,
)

// StateLost reports whether the job has neither a queue row nor an outcome. Such a job reads as pending, without a due time.
func (j *Job) StateLost() bool {
	return j.Status == notifyqtype.StatusPending && j.NextAttemptAt.IsZero()
}

// EndStateless gives an outcome to those of the jobs that have lost their state, because only a finished job can be erased.
func (s *Store) EndStateless(ctx context.Context, tx Querier, jobs []uuid.UUID) error {
	_, err := tx.Exec(ctx, s.sql(endStatelessSQL), uuids(jobs))
	return err
}
