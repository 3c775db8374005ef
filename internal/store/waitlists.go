package store

import (
	"cmp"
	"context"
	"crypto/sha256"
	"fmt"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/notifyq/notifyq/notifyqtype"
)

// Waitlist holds back the jobs that are far from their turn under a category limit; see package category. Its jobs are all
// due at End, so notification_queue_due lists them in ID order.
//
// It is a row of category_usage with the nil limit_key, which no admission reads. category_usage_key then orders the
// waitlists by their next check, and retention deletes one that has ended.
type Waitlist struct {
	Key      uuid.UUID // see waitlistKeySQL
	Channel  string
	Priority int16
	Batch    int // how many jobs a refill releases

	// First and Last are the ends of the latest batch of jobs ahead of the waitlist.
	First uuid.UUID
	Last  uuid.UUID

	End time.Time
}

const (
	waitlistFormat = "%s %d %d %s" // of the column channel
	isWaitlistSQL  = `u.limit_key = '00000000-0000-0000-0000-000000000000'`
	// waitlistKeySQL is WaitlistKey for notification n.
	waitlistKeySQL = `encode(substr(sha256(convert_to(concat_ws(chr(10), n.tenant, n.category, n.recipient_key, n.recipient,
                                                           coalesce(n.time_zone, ''), n.channel, n.priority), 'UTF8')), 1, 16), 'hex')::uuid`
)

// WaitlistKey identifies the jobs that wait for the same slots and have the same quiet hours and priority. It includes the
// address, so that an open circuit holds either all jobs of a waitlist or none.
func WaitlistKey(j *Claimed) uuid.UUID {
	// Use the stored time zone, because waitlistKeySQL cannot see a change by SetTimeZone.
	zone := *cmp.Or(j.storedZone, &j.TimeZone)
	name := fmt.Appendf(nil, "%s\n%s\n%s\n%s\n%s\n%s\n%d",
		j.Tenant, j.Category, j.RecipientKey, j.Recipient, zone, j.Channel, j.Priority)

	sum := sha256.Sum256(name)
	return uuid.UUID(sum[:16])
}

// waitlistEndFraction is the fraction of a second that marks the end of a waitlist. It is stored, so it must not change.
const waitlistEndFraction = 999_983 * time.Microsecond

// IsWaitlistEnd reports whether a job that waits for a category limit is on a waitlist, given its due time.
func IsWaitlistEnd(due time.Time) bool {
	return time.Duration(due.Nanosecond()) == waitlistEndFraction
}

const isWaitlistEndSQL = `extract(microseconds from q.next_attempt_at)::bigint % 1000000 = 999983`

// avoidWaitlistEnd keeps an ordinary wait from looking like a waitlist whose row was deleted.
func avoidWaitlistEnd(due time.Time) time.Time {
	if IsWaitlistEnd(due.Truncate(time.Microsecond)) {
		return due.Add(time.Microsecond)
	}
	return due
}

// nextCheckSQL is the due time of job q, or the next opening of its limit if the job is on a waitlist.
const nextCheckSQL = `coalesce(
    case when starts_with(q.waits_for, '` + WaitsForCategory + `') and ` + isWaitlistEndSQL + ` then (
        select greatest(u.used_at, (select f.next_attempt_at from @notification_queue f
                                     where f.id = u.claim_token and f.next_attempt_at <> u.keep_until
                                       and starts_with(f.waits_for || '', '` + WaitsForCategory + `')))
          from @category_usage u
         where u.job_id = (select ` + waitlistKeySQL + ` from @notifications n where n.id = q.id) and u.keep_until = q.next_attempt_at) end,
    q.next_attempt_at)`

var waitlistOpeningSQL = register(`select nullif(` + nextCheckSQL + `, q.next_attempt_at) from @notification_queue q where q.id = $1`)

// WaitlistOpening returns when the next slot opens for a job's waitlist, or zero if the job is not on one.
func (s *Store) WaitlistOpening(ctx context.Context, pool *pgxpool.Pool, job uuid.UUID) (at time.Time, err error) {
	err = poolRead(ctx, pool, func(b *pgx.Batch) {
		queueForEachRow(b, s.sql(waitlistOpeningSQL), []any{pgUUID(job)}, func(row pgx.CollectableRow) error {
			return row.Scan(timeScanner{&at})
		})
	})
	return at, err
}

// Workers see different jobs of a waitlist, so it keeps the earliest First. A First of uuid.Max keeps Last too.
var openWaitlistSQL = register(`
insert into @category_usage as u (job_id, limit_key, claim_token, channel, used_at, keep_until)
values ($1, '00000000-0000-0000-0000-000000000000', $2, $3, statement_timestamp(), $4)
on conflict (job_id) do update
   set claim_token = least(u.claim_token, excluded.claim_token), used_at = excluded.used_at,
       channel = case when excluded.claim_token = 'ffffffff-ffff-ffff-ffff-ffffffffffff' then u.channel else excluded.channel end,
       keep_until = case when u.keep_until > excluded.used_at then u.keep_until else excluded.keep_until end`)

// COALESCE keeps the planner from scanning notification_queue_policy.
var joinWaitlistSQL = register(`
with mine as materialized (
    select q.id, u.keep_until from @category_usage u
     cross join unnest($2::uuid[]) as j(id)
     cross join lateral (
         select q.id from @notification_queue q
          where q.id = j.id and coalesce(q.waits_for, '') = $3 and q.cancel_reason is null for update skip locked) q
     where u.job_id = $1
)
update @notification_queue q set next_attempt_at = mine.keep_until, updated_at = statement_timestamp()
  from mine where q.id = any(array[mine.id])`)

// WaitlistJobs are the jobs to add to a waitlist. End applies only if the waitlist is new.
type WaitlistJobs struct {
	Waitlist
	IDs      []uuid.UUID
	WaitsFor string // a job with another value has moved on
}

// AddToWaitlists creates the waitlists, which must be sorted by key, adds the jobs that still wait, and makes
// the waitlists' checks due.
func (s *Store) AddToWaitlists(ctx context.Context, pool *pgxpool.Pool, all []WaitlistJobs) error {
	return poolWrite(ctx, pool, func(b *pgx.Batch) {
		for _, w := range all {
			details := fmt.Sprintf(waitlistFormat, w.Channel, w.Priority, w.Batch, w.Last)
			end := w.End.Truncate(time.Second).Add(waitlistEndFraction)
			b.Queue(s.sql(openWaitlistSQL), pgUUID(w.Key), pgUUID(w.First), details, end)
			b.Queue(s.sql(joinWaitlistSQL), pgUUID(w.Key), uuids(w.IDs), w.WaitsFor)
		}
	})
}

// DueWaitlist is a waitlist whose check is due, with the state of the jobs ahead of it.
type DueWaitlist struct {
	Waitlist
	Now     time.Time
	CheckAt time.Time

	// FirstDue and LastDue are zero unless the job is still ahead of the waitlist; see dueAheadSQL.
	FirstDue time.Time
	LastDue  time.Time

	FirstUsedSlot bool
}

// A job is ahead of its waitlist while it is due or waits for its category. A claim that is under a second old may still be
// refused, so it counts too. A job with an assigned provider does not, because that provider's circuit may hold only this job.
const dueAheadSQL = `(select coalesce(q.locked_at, q.next_attempt_at) from @notification_queue q
         where q.id = {id} and (q.locked_at > statement_timestamp() - interval '1 second') is not false
           and q.next_attempt_at <> u.keep_until and strpos(q.subqueue, chr(64)) = 0
           and (q.expires_at is null or q.expires_at > statement_timestamp())
           and (q.next_attempt_at <= statement_timestamp() or starts_with(q.waits_for || '', '{category}')))`

var dueWaitlistsSQL = register(`
select u.job_id, split_part(u.channel, ' ', 1), split_part(u.channel, ' ', 2)::smallint, split_part(u.channel, ' ', 3)::int,
       u.claim_token, u.keep_until, statement_timestamp(), u.used_at,
       {first_due}, {last_due},
       coalesce((select q.attempt_count > 0 from @notification_queue q where q.id = u.claim_token),
                (select o.attempt_count > 0 or o.reason = '{digested}' from @notification_outcomes o where o.id = u.claim_token), false)
  from @category_usage u
 where `+isWaitlistSQL+` and u.used_at <= statement_timestamp()
 order by u.limit_key, u.used_at
 limit $1`,
	"{first_due}", dueAheadSQL, "{id}", `u.claim_token`, "{last_due}", dueAheadSQL, "{id}", `split_part(u.channel, ' ', 4)::uuid`,
	"{category}", WaitsForCategory, "{digested}", notifyqtype.ReasonDigested)

var nextWaitlistCheckSQL = register(`
select (extract(epoch from u.used_at - statement_timestamp()) * 1000000)::bigint from @category_usage u
 where ` + isWaitlistSQL + ` and isfinite(u.used_at) order by u.limit_key, u.used_at limit 1`)

// NextWaitlistCheck returns the time until the earliest check, and whether any waitlist exists.
func (s *Store) NextWaitlistCheck(ctx context.Context, pool *pgxpool.Pool) (in time.Duration, exists bool, err error) {
	err = workerRead(ctx, pool, func(b *pgx.Batch) {
		queueForEachRow(b, s.sql(nextWaitlistCheckSQL), nil, func(row pgx.CollectableRow) error {
			us, err := pgx.RowTo[int64](row)
			if err != nil {
				return err
			}

			in = fromMicros(us)
			exists = true
			return nil
		})
	})
	return in, exists, err
}

// DueWaitlists returns up to limit waitlists whose checks are due.
func (s *Store) DueWaitlists(ctx context.Context, pool *pgxpool.Pool, limit int) ([]DueWaitlist, error) {
	var due []DueWaitlist
	err := workerRead(ctx, pool, func(b *pgx.Batch) {
		queueForEachRow(b, s.sql(dueWaitlistsSQL), []any{limit}, func(row pgx.CollectableRow) error {
			var waitlist DueWaitlist
			err := row.Scan(
				&waitlist.Key,
				&waitlist.Channel,
				&waitlist.Priority,
				&waitlist.Batch,
				&waitlist.First,
				timeScanner{&waitlist.End},
				timeScanner{&waitlist.Now},
				timeScanner{&waitlist.CheckAt},
				timeScanner{&waitlist.FirstDue},
				timeScanner{&waitlist.LastDue},
				&waitlist.FirstUsedSlot,
			)
			if err != nil {
				return err
			}

			due = append(due, waitlist)
			return nil
		})
	})
	return due, err
}

// onWaitlistSQL selects the jobs of a waitlist. Other waitlists can have the same end. With "=" for the end, only the ID
// would order the jobs, and the planner could scan the primary key of a queue that it believes to be empty.
const onWaitlistSQL = `from @notification_queue q
          where q.status = {pending} and q.channel = {list_channel} and q.priority = {list_priority}
            and q.next_attempt_at between {list_end} and {list_end}
            and (q.expires_at is null or q.expires_at > statement_timestamp())
            and (select ` + waitlistKeySQL + ` from @notifications n where n.id = q.id) = {list_key}`

var oldestWaitlistedSQL = register(`
select k.id, q.id from unnest($1::uuid[]) k (id)
 cross join lateral (
     select u.channel, u.keep_until from @category_usage u
      where u.job_id = k.id and (u.used_at <= statement_timestamp() + $2::bigint * interval '1 microsecond') is true
        and u.keep_until > statement_timestamp() offset 0) w
 cross join lateral (select q.id `+onWaitlistSQL+` order by q.next_attempt_at, q.id limit 1) q`,
	"{list_key}", `k.id`, "{list_channel}", `split_part(w.channel, ' ', 1)`, "{list_priority}", `split_part(w.channel, ' ', 2)::smallint`,
	"{list_end}", `w.keep_until`)

// OldestWaitlisted returns the oldest job of each of the given waitlists whose check is due within a period.
func (s *Store) OldestWaitlisted(
	ctx context.Context, pool *pgxpool.Pool, keys []uuid.UUID, within time.Duration,
) (map[uuid.UUID]uuid.UUID, error) {
	oldest := make(map[uuid.UUID]uuid.UUID)
	err := workerRead(ctx, pool, func(b *pgx.Batch) {
		queueForEachRow(b, s.sql(oldestWaitlistedSQL), []any{uuids(keys), micros(within)}, func(row pgx.CollectableRow) error {
			var key, job uuid.UUID
			if err := row.Scan(&key, &job); err != nil {
				return err
			}

			oldest[key] = job
			return nil
		})
	})
	return oldest, err
}

// The time of the check is also the row's version, so only one worker acts on each check. IS TRUE keeps the planner from
// scanning category_usage_key for it.
var refillSQL = register(`
with list as materialized (
    select u.job_id from @category_usage u where u.job_id = $1 and (u.used_at = $2) is true for update skip locked
), mine as materialized (
    select q.id `+onWaitlistSQL+` and exists (select from list)
     order by q.next_attempt_at, q.id limit $6 for update skip locked
), released as (
    update @notification_queue q set next_attempt_at = $7, updated_at = statement_timestamp() from mine where q.id = any(array[mine.id])
), checked as (
    update @category_usage u
       set used_at = $8, claim_token = coalesce(batch.ids[1], u.claim_token),
           channel = coalesce(left(u.channel, -36) || batch.last, u.channel)
      from list, (select array_agg(id) as ids, max(id::text collate "C") as last from mine) batch
     where u.job_id = any(array[list.job_id])
)
select count(*) from mine`,
	"{list_key}", `$1`, "{list_channel}", `$3`, "{list_priority}", `$4`, "{list_end}", `$5`)

// refillSQL holds the row's lock, so no job can join after this statement's snapshot.
var closeWaitlistSQL = register(`
delete from @category_usage u
 where u.job_id = $1 and (u.used_at = $2) is true and not exists (select `+onWaitlistSQL+` offset 0)`,
	"{list_key}", `$1`, "{list_channel}", `$3`, "{list_priority}", `$4`, "{list_end}", `$5`)

// A waitlist's key is a hash of its recipient, so an erasure deletes the waitlists of jobs $1 that are now empty. It skips one
// that a worker has changed meanwhile, because that worker checks it.
var eraseWaitlistsSQL = register(`
with keys as materialized (
    select distinct `+waitlistKeySQL+` as id, n.channel, n.priority
      from @notifications n where n.id = any($1::uuid[]) and n.category is not null
), mine as materialized (
    select locked.job_id from keys k
     cross join lateral (select u.used_at, u.keep_until from @category_usage u where u.job_id = k.id offset 0) w
     cross join lateral (
         select u.job_id from @category_usage u
          where u.job_id = k.id and (u.used_at = w.used_at) is true and not exists (select `+onWaitlistSQL+` offset 0)
            for update skip locked) locked
)
delete from @category_usage u using mine where u.job_id = any(array[mine.job_id])`,
	"{list_key}", `k.id`, "{list_channel}", `k.channel`, "{list_priority}", `k.priority`, "{list_end}", `w.keep_until`)

// Refill is the result of a waitlist's check.
type Refill struct {
	*DueWaitlist
	Jobs      int // to release; may be 0
	Due       time.Time
	NextCheck time.Time
}

// RefillFromWaitlists releases the oldest jobs of each waitlist and returns their number. It deletes an empty waitlist, and
// skips one that has changed since it was read.
func (s *Store) RefillFromWaitlists(ctx context.Context, pool *pgxpool.Pool, refills []Refill) (released int, err error) {
	err = poolWrite(ctx, pool, func(b *pgx.Batch) {
		for _, r := range refills {
			args := []any{pgUUID(r.Key), r.CheckAt, r.Channel, r.Priority, r.End, r.Jobs, r.Due, r.NextCheck}
			b.Queue(s.sql(refillSQL), args...).QueryRow(func(row pgx.Row) error {
				var n int
				if err := row.Scan(&n); err != nil {
					return err
				}

				released += n
				return nil
			})
			b.Queue(s.sql(closeWaitlistSQL), pgUUID(r.Key), r.NextCheck, r.Channel, r.Priority, r.End)
		}
	})
	return released, err
}
