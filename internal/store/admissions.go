package store

import (
	"context"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgtype"
	"github.com/jackc/pgx/v5/pgxpool"
)

// Reservation is a job's slot under the rolling limits of its recipient: it was admitted for At, or, booked, waits for it.
type Reservation struct {
	JobID   uuid.UUID
	Key     uuid.UUID
	Channel string
	At      time.Time
	Booked  bool
	Urgent  bool // booked by a HIGH job
}

// Reading selects the reservations of one key that one rule needs, in Channel or, if that is empty, in all channels:
//   - the latest Past admissions between Window ago and Ahead from now;
//   - the latest Past bookings that fell due within Window;
//   - the first Near and the last Last future reservations, and as many urgent ones.
type Reading struct {
	Key              uuid.UUID
	Channel          string
	Window, Ahead    time.Duration
	Past, Near, Last int
}

// Deferral sends a claimed job back until Due with its attempt refunded. With Book, Due is a slot that it books.
type Deferral struct {
	ID, Token uuid.UUID
	Due       time.Time
	Book      *Reservation
}

// Admissions of one recipient exclude each other: a row lock could not do that, since a recipient's first notification has
// no row to lock. The keys are hashes, so two recipients may share a lock, which only makes them wait. They are taken in
// ascending order, so that two admissions can't wait for each other, and of one transaction only, so PgBouncer is fine.
// The shared lock table holds about 6,400 of them: an admission takes at most 256, and the stripes of these.
//
// The transaction is open between two round trips. A process that is frozen there must not hold others up for long, and
// whoever waits for it must not wait long: what it waits for is one recipient, or a transaction of first admissions.
const impatientSQL = `select set_config('idle_in_transaction_session_timeout', '5s', true), set_config('lock_timeout', '1s', true),
       set_config('statement_timeout', '2s', true), ` + aliveSQL

// A machine that is gone in the middle of its request leaves the server with the locks, and waiting for the rest: within two hours
// by default.
const aliveSQL = `set_config('tcp_keepalives_idle', '5', true), set_config('tcp_keepalives_interval', '2', true),
       set_config('tcp_keepalives_count', '3', true)`

// busyKeysSQL tells which keys somebody else has locked. The locks it takes end with it.
const busyKeysSQL = `select k from unnest($1::bigint[]) k where not pg_try_advisory_xact_lock(k)`

// Counted, so that one row comes back and not one for each.
var lockKeysSQL = register(`select count(pg_advisory_xact_lock(k)), ` + noHurrySQL + ` from unnest($1::bigint[]) k`)

// A second statement, whose snapshot is newer than the locks: read in the same statement, the snapshot would precede the
// lock, and two admissions would both see the last slot free. The first row is the clock. Each part walks
// rate_limit_reservations_key from an end of its range and stops at its limit, whatever the recipient has booked.
// Admissions and urgent bookings are read separately, so that other bookings cannot hide them.
var reservationsSQL = register(`
select null::uuid, null::uuid, '', statement_timestamp(), false, false
union all
select r.job_id, r.limit_key, r.channel, r.reserved_at, r.booked, r.urgent
  from unnest($1::uuid[], $2::text[], $3::bigint[], $4::bigint[], $5::int[], $6::int[], $7::int[])
       as k(limit_key, channel, window_us, ahead_us, past, near, last)
 cross join lateral (
     (select r.job_id, r.limit_key, r.channel, r.reserved_at, r.booked, r.urgent
        from @rate_limit_reservations r
       where r.limit_key = k.limit_key and r.reserved_at > statement_timestamp() - k.window_us * interval '1 microsecond'
         and r.reserved_at <= statement_timestamp() + k.ahead_us * interval '1 microsecond'
         and (k.channel = '' or r.channel = k.channel) and not r.booked
       order by r.limit_key desc, r.reserved_at desc
       limit k.past)
     union all
     (select r.job_id, r.limit_key, r.channel, r.reserved_at, r.booked, r.urgent
        from @rate_limit_reservations r
       where r.limit_key = k.limit_key and r.reserved_at > statement_timestamp() - k.window_us * interval '1 microsecond'
         and r.reserved_at <= statement_timestamp() and (k.channel = '' or r.channel = k.channel) and r.booked
       order by r.limit_key desc, r.reserved_at desc
       limit k.past)
     union all
     (select r.job_id, r.limit_key, r.channel, r.reserved_at, r.booked, r.urgent
        from @rate_limit_reservations r
       where r.limit_key = k.limit_key and r.reserved_at > statement_timestamp() and (k.channel = '' or r.channel = k.channel)
       order by r.limit_key, r.reserved_at
       limit k.near)
     union all
     (select r.job_id, r.limit_key, r.channel, r.reserved_at, r.booked, r.urgent
        from @rate_limit_reservations r
       where r.limit_key = k.limit_key and r.reserved_at > statement_timestamp() and (k.channel = '' or r.channel = k.channel)
       order by r.limit_key desc, r.reserved_at desc
       limit k.last)
     union all
     (select r.job_id, r.limit_key, r.channel, r.reserved_at, r.booked, r.urgent
        from @rate_limit_reservations r
       where r.limit_key = k.limit_key and r.reserved_at > statement_timestamp() and (k.channel = '' or r.channel = k.channel) and r.urgent
       order by r.limit_key, r.reserved_at
       limit k.near)
     union all
     (select r.job_id, r.limit_key, r.channel, r.reserved_at, r.booked, r.urgent
        from @rate_limit_reservations r
       where r.limit_key = k.limit_key and r.reserved_at > statement_timestamp() and (k.channel = '' or r.channel = k.channel) and r.urgent
       order by r.limit_key desc, r.reserved_at desc
       limit k.last)) r
union all
select r.job_id, r.limit_key, r.channel, r.reserved_at, r.booked, r.urgent
  from @rate_limit_reservations r where r.job_id = any($8::uuid[])`)

var reserveSQL = register(`
insert into @rate_limit_reservations as r (job_id, limit_key, channel, reserved_at, booked)
select * from unnest($1::uuid[], $2::uuid[], $3::text[], $4::timestamptz[], $5::boolean[])
on conflict (job_id) do update
   set limit_key = excluded.limit_key, reserved_at = excluded.reserved_at, booked = excluded.booked`)

// The slot is booked in the statement that gives the job back, and only if its claim is not lost. A job that books nothing
// gives up what it had booked; an admission stays. See DeferredPastExpiry for the due time of a job that expires first.
var deferSQL = register(`
with back as (
    update @notification_queue q
       set status = 0, attempt_count = q.attempt_count - 1,
           next_attempt_at = case when d.limit_key is null and d.due >= q.expires_at then q.expires_at + interval '1 second' else d.due end,
           first_attempt_at = case when q.attempt_count = 1 and q.redrive_count = 0 then null else q.first_attempt_at end,
           claim_token = null, locked_by = null, locked_at = null, leased_until = null, started_at = null,
           updated_at = statement_timestamp()
      from unnest($1::uuid[], $2::uuid[], $3::timestamptz[], $4::uuid[], $5::text[]) as d(id, token, due, limit_key, channel)
     where q.id = any(array[d.id]) and q.claim_token = d.token
    returning q.id, q.priority, d.due, d.limit_key, d.channel
), booking as (
    insert into @rate_limit_reservations as r (job_id, limit_key, channel, reserved_at, booked, urgent)
    select id, limit_key, channel, due, true, priority = {high} from back where limit_key is not null
    on conflict (job_id) do update
       set limit_key = excluded.limit_key, reserved_at = excluded.reserved_at, booked = true, urgent = excluded.urgent
), given as (
    delete from @rate_limit_reservations r using back where r.job_id = any(array[back.id]) and back.limit_key is null and r.booked
)
select id from back`)

// DeferredPastExpiry reports whether a rate limit found no slot for a pending job before its expiry. Such a job has no
// booking, so deferSQL marks it by making it due exactly one second after it expires.
func DeferredPastExpiry(nextAttemptAt, expiresAt time.Time) bool {
	return !expiresAt.IsZero() && nextAttemptAt.Equal(expiresAt.Add(time.Second))
}

// Decide tells, from what is reserved, what to reserve and which jobs to defer. now is the database's, and sent the local
// time before it was asked for.
type Decide func(now, sent time.Time, reserved []Reservation) (reserve []Reservation, deferrals []Deferral)

// Admit runs one admission: it takes the locks, reads, asks decide, and writes what it said. It returns the ids of the jobs
// that it deferred; those that are missing had lost their claims.
func (s *Store) Admit(ctx context.Context, pool *pgxpool.Pool, locks []int64, readings []Reading, jobs []uuid.UUID, decide Decide) ([]uuid.UUID, error) {
	var deferred []uuid.UUID
	err := onConn(ctx, pool, func(conn *pgx.Conn) (err error) {
		if deferred, err = s.admit(ctx, conn, locks, readings, jobs, decide); err != nil {
			return leave(ctx, conn, err)
		}
		return nil
	})
	return deferred, err
}

func (s *Store) admit(ctx context.Context, conn *pgx.Conn, locks []int64, readings []Reading, jobs []uuid.UUID, decide Decide) ([]uuid.UUID, error) {
	var now time.Time
	var reserved []Reservation
	read := &pgx.Batch{}
	open(read, conn, beginSQL, patient)
	read.Queue(impatientSQL)
	s.queueStripes(read, shareStripesSQL, locks)
	read.Queue(s.sql(lockKeysSQL), locks)
	read.Queue(s.sql(reservationsSQL), append(readingArgs(readings), uuids(jobs))...).Query(func(rows pgx.Rows) (err error) {
		now, reserved, err = collectReservations(rows)
		return err
	})
	sent := time.Now()
	if err := conn.SendBatch(ctx, read).Close(); err != nil {
		return nil, err
	}
	reserve, deferrals := decide(now, sent, reserved)
	var deferred []uuid.UUID
	write := &pgx.Batch{}
	if len(reserve) > 0 {
		write.Queue(s.sql(reserveSQL), reserveArgs(reserve)...)
	}
	if len(deferrals) > 0 {
		write.Queue(s.sql(deferSQL), deferArgs(deferrals)...).Query(collectIDs(&deferred))
	}
	write.Queue(`commit`)
	err := conn.SendBatch(ctx, write).Close()
	return deferred, err
}

// IsBusy tells that Admit waited too long for a recipient's lock, or ClaimInTurn for its turn.
func IsBusy(err error) bool { return Code(err) == "55P03" || TookTooLong(err) }

// BusyKeys tells which of the locks somebody else has.
func (s *Store) BusyKeys(ctx context.Context, pool *pgxpool.Pool, locks []int64) ([]int64, error) {
	var busy []int64
	err := pipeline(ctx, pool, beginSQL, unpinned, func(b *pgx.Batch) {
		b.Queue(busyKeysSQL, locks).Query(func(rows pgx.Rows) (err error) {
			busy, err = pgx.CollectRows(rows, pgx.RowTo[int64])
			return err
		})
	})
	return busy, err
}

// Postpone sends claimed jobs back for a while with their attempts refunded, without asking the limit. It returns the ids
// that it sent back; those that are missing had lost their claims.
func (s *Store) Postpone(ctx context.Context, pool *pgxpool.Pool, claims Claims, d time.Duration) ([]uuid.UUID, error) {
	var batch Batch
	for i, id := range claims.IDs {
		batch.Released = append(batch.Released, Released{ID: id, Token: claims.Tokens[i], Delay: d})
	}
	return s.Record(ctx, pool, &batch)
}

func readingArgs(all []Reading) []any {
	return []any{
		column(all, func(r *Reading) pgtype.UUID { return pgUUID(r.Key) }),
		column(all, func(r *Reading) pgtype.Text { return text(r.Channel) }),
		column(all, func(r *Reading) pgtype.Int8 { return int8(micros(r.Window)) }),
		column(all, func(r *Reading) pgtype.Int8 { return int8(micros(r.Ahead)) }),
		column(all, func(r *Reading) pgtype.Int4 { return int4(r.Past) }),
		column(all, func(r *Reading) pgtype.Int4 { return int4(r.Near) }),
		column(all, func(r *Reading) pgtype.Int4 { return int4(r.Last) }),
	}
}

func collectReservations(rows pgx.Rows) (now time.Time, out []Reservation, err error) {
	defer rows.Close()
	for rows.Next() {
		var job, key pgtype.UUID
		var r Reservation
		if err := rows.Scan(&job, &key, &r.Channel, moment{&r.At}, &r.Booked, &r.Urgent); err != nil {
			return now, nil, err
		}
		if !job.Valid {
			now = r.At
			continue
		}
		if r.At.Equal(farFuture) || r.At.Equal(farPast) {
			continue // nothing can be put behind it
		}
		r.JobID, r.Key = job.Bytes, key.Bytes
		out = append(out, r)
	}
	return now, out, rows.Err()
}

func reserveArgs(all []Reservation) []any {
	return []any{
		column(all, func(r *Reservation) pgtype.UUID { return pgUUID(r.JobID) }),
		column(all, func(r *Reservation) pgtype.UUID { return pgUUID(r.Key) }),
		column(all, func(r *Reservation) pgtype.Text { return text(r.Channel) }),
		column(all, func(r *Reservation) pgtype.Timestamptz { return optionalTime(r.At) }),
		column(all, func(r *Reservation) pgtype.Bool { return boolean(r.Booked) }),
	}
}

func deferArgs(all []Deferral) []any {
	return []any{
		column(all, func(d *Deferral) pgtype.UUID { return pgUUID(d.ID) }),
		column(all, func(d *Deferral) pgtype.UUID { return pgUUID(d.Token) }),
		column(all, func(d *Deferral) pgtype.Timestamptz { return optionalTime(d.Due) }),
		column(all, func(d *Deferral) (key pgtype.UUID) {
			if d.Book != nil {
				key = pgUUID(d.Book.Key)
			}
			return key
		}),
		column(all, func(d *Deferral) (channel pgtype.Text) {
			if d.Book != nil {
				channel = text(d.Book.Channel)
			}
			return channel
		}),
	}
}
