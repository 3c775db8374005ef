package store

import (
	"context"
	"crypto/sha256"
	"fmt"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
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
	First, Last uuid.UUID
	End         time.Time
}

const (
	waitlistFormat = "%s %d %d %s" // of the column channel
	isWaitlistSQL  = `u.limit_key = '00000000-0000-0000-0000-000000000000'`
	// waitlistKeySQL is WaitlistKey for notification n.
	waitlistKeySQL = `encode(substr(sha256(convert_to(concat_ws(chr(10), n.tenant, n.category, n.recipient_key, coalesce(n.time_zone, ''),
                                                           n.channel, n.priority), 'UTF8')), 1, 16), 'hex')::uuid`
)

// WaitlistKey identifies the jobs that wait for the same slots and have the same quiet hours and priority.
func WaitlistKey(j *Claimed) uuid.UUID {
	sum := sha256.Sum256(fmt.Appendf(nil, "%s\n%s\n%s\n%s\n%s\n%d", j.Tenant, j.Category, j.RecipientKey, j.TimeZone, j.Channel, j.Priority))
	return uuid.UUID(sum[:16])
}

// waitlistMark is the fraction of a second that marks the end of a waitlist. Workers of 0.3.0 would misread a new value of
// waits_for.
const waitlistMark = 999_983 * time.Microsecond

// IsWaitlistEnd reports whether a job that waits for a category limit is on a waitlist, given its due time.
func IsWaitlistEnd(due time.Time) bool { return time.Duration(due.Nanosecond()) == waitlistMark }

// Workers see different jobs of a waitlist, so it keeps the earliest First.
var openWaitlistSQL = register(`
insert into @category_usage as u (job_id, limit_key, claim_token, channel, used_at, keep_until)
values ($1, '00000000-0000-0000-0000-000000000000', $2, $3, statement_timestamp(), $4)
on conflict (job_id) do update
   set claim_token = least(u.claim_token, excluded.claim_token), channel = excluded.channel, used_at = excluded.used_at,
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

// AddToWaitlists creates the waitlists, which must be sorted by key, and adds the jobs that still wait.
func (s *Store) AddToWaitlists(ctx context.Context, pool *pgxpool.Pool, all []WaitlistJobs) error {
	return pinned(ctx, pool, func(b *pgx.Batch) {
		for _, w := range all {
			details := fmt.Sprintf(waitlistFormat, w.Channel, w.Priority, w.Batch, w.Last)
			b.Queue(s.sql(openWaitlistSQL), pgUUID(w.Key), pgUUID(w.First), details, w.End.Truncate(time.Second).Add(waitlistMark))
			b.Queue(s.sql(joinWaitlistSQL), pgUUID(w.Key), uuids(w.IDs), w.WaitsFor)
		}
	})
}

// DueWaitlist is a waitlist whose check is due, with the state of the jobs ahead of it.
type DueWaitlist struct {
	Waitlist
	Now, CheckAt time.Time
	// FirstDue and LastDue are zero unless the job is due or waits for its category, ahead of the waitlist.
	FirstDue, LastDue time.Time
	FirstUsedSlot     bool // or may be about to
}

const dueAheadSQL = `(select q.next_attempt_at from @notification_queue q
         where q.id = {id} and q.status + 0 = {pending} and q.next_attempt_at <> u.keep_until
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
	"{category}", WaitsForCategory, "{digested}", ReasonDigested)

// DueWaitlists returns up to limit waitlists whose checks are due.
func (s *Store) DueWaitlists(ctx context.Context, pool *pgxpool.Pool, limit int) (due []DueWaitlist, err error) {
	err = workerRead(ctx, pool, func(b *pgx.Batch) {
		each(b, s.sql(dueWaitlistsSQL), []any{limit}, func(row pgx.CollectableRow) error {
			var w DueWaitlist
			err := row.Scan(&w.Key, &w.Channel, &w.Priority, &w.Batch, &w.First, timeScanner{&w.End}, timeScanner{&w.Now},
				timeScanner{&w.CheckAt}, timeScanner{&w.FirstDue}, timeScanner{&w.LastDue}, &w.FirstUsedSlot)
			due = append(due, w)
			return err
		})
	})
	return due, err
}

// onWaitlistSQL selects the jobs of a waitlist. Other waitlists can have the same end.
const onWaitlistSQL = `from @notification_queue q
          where q.status = {pending} and q.channel = {list_channel} and q.priority = {list_priority} and q.next_attempt_at = {list_end}
            and (q.expires_at is null or q.expires_at > statement_timestamp())
            and (select ` + waitlistKeySQL + ` from @notifications n where n.id = q.id) = {list_key}`

// An overdue fallback waits for its primary's due time plus its own delay, so it moves with its primary in mine.
const fallbacksFollowSQL = `overdue as materialized (
    select q.id, f.due
      from mine
     cross join lateral (
         select f.id, f.fallback_after_us, {primary_due} + coalesce(f.fallback_after_us, 0) * interval '1 microsecond' as due
           from @notifications n join @notifications f on f.id = any(array[n.fallback_id]) where n.id = mine.id offset 0) f
     cross join lateral (
         select q.id from @notification_queue q
          where q.id = f.id and q.waits_for = '{fallback}' and (q.next_attempt_at > f.due) is true
            and (f.fallback_after_us > 0 or q.refunded_until is not null) for update skip locked) q
), fallbacks as (
    update @notification_queue q set next_attempt_at = overdue.due from overdue where q.id = any(array[overdue.id])
)`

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
), `+fallbacksFollowSQL+`, checked as (
    update @category_usage u
       set used_at = $8, claim_token = coalesce(batch.ids[1], u.claim_token),
           channel = coalesce(left(u.channel, -36) || batch.last, u.channel)
      from list, (select array_agg(id) as ids, max(id::text collate "C") as last from mine) batch
     where u.job_id = any(array[list.job_id])
)
select count(*) from mine`, "{fallback}", WaitsForFallback, "{primary_due}", `$7::timestamptz`,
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
	Jobs           int // to release; may be 0
	Due, NextCheck time.Time
}

// RefillFromWaitlists releases the oldest jobs of each waitlist and returns their number. It deletes an empty waitlist, and
// skips one that has changed since it was read.
func (s *Store) RefillFromWaitlists(ctx context.Context, pool *pgxpool.Pool, refills []Refill) (released int, err error) {
	err = pinned(ctx, pool, func(b *pgx.Batch) {
		for _, r := range refills {
			b.Queue(s.sql(refillSQL), pgUUID(r.Key), r.CheckAt, r.Channel, r.Priority, r.End, r.Jobs, r.Due, r.NextCheck).QueryRow(func(row pgx.Row) error {
				var n int
				err := row.Scan(&n)
				released += n
				return err
			})
			b.Queue(s.sql(closeWaitlistSQL), pgUUID(r.Key), r.NextCheck, r.Channel, r.Priority, r.End)
		}
	})
	return released, err
}
