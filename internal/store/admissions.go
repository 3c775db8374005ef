package store

import (
	"context"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgtype"
	"github.com/jackc/pgx/v5/pgxpool"
)

// Reservation is a job's slot under its recipient's rate limits: an admission or a booking for At.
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

// Deferral requeues a claimed job until Due and refunds its attempt. If Book is set, it also books that slot.
type Deferral struct {
	ID, Token uuid.UUID
	Due       time.Time
	Book      *Reservation
}

// Advisory locks serialize a recipient's admissions, because a new recipient has no row to lock. Keys are hashes; a
// collision only causes a wait. Locks are taken in ascending order to prevent deadlocks, and are transaction-scoped, so
// they are safe with PgBouncer. The shared lock table holds about 6,400; an admission takes at most 256 plus their
// stripes.
//
// The transaction stays open between two round trips, so timeouts limit how long a frozen process can block others.
// Lock waits are short too, because they are for a single recipient or one AdmitFirst transaction.
const impatientSQL = `select set_config('idle_in_transaction_session_timeout', '5s', true), set_config('lock_timeout', '1s', true),
       set_config('statement_timeout', '2s', true), ` + aliveSQL

// If the client's host fails in mid-request, the server keeps its locks until TCP keepalive fails, which takes two
// hours by default.
const aliveSQL = `set_config('tcp_keepalives_idle', '5', true), set_config('tcp_keepalives_interval', '2', true),
       set_config('tcp_keepalives_count', '3', true)`

// busyKeysSQL returns the keys that other sessions have locked. Its own locks end with the statement.
const busyKeysSQL = `select k from unnest($1::bigint[]) k where not pg_try_advisory_xact_lock(k)`

// count reduces the result to one row.
var lockKeysSQL = register(`select count(pg_advisory_xact_lock(k)), ` + noHurrySQL + ` from unnest($1::bigint[]) k`)

// A separate statement, so that its snapshot is taken after the locks; otherwise two admissions could both see
// the last slot free. The first row is the clock. Each part scans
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

// One statement requeues the job and books its slot, provided that the claim is still held. A job that books no slot
// loses its earlier booking but keeps an admission. See DeferredPastExpiry for the due time of a job that expires
// first.
var deferSQL = register(`
with back as (
    update @notification_queue q
       set status = 0, attempt_count = q.attempt_count - 1,
           next_attempt_at = case when d.limit_key is null and d.due >= q.expires_at
                                  then (q.expires_at at time zone 'UTC' + interval '1 second') at time zone 'UTC' else d.due end,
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

// Decide returns the reservations to write and the jobs to defer. now is the database's time, and sent is the local
// time before it was queried.
type Decide func(now, sent time.Time, reserved []Reservation) (reserve []Reservation, deferrals []Deferral)

// Admit locks the recipients, reads their reservations, calls decide and writes the result. It returns the IDs of the
// deferred jobs, omitting jobs whose claims were lost.
func (s *Store) Admit(ctx context.Context, pool *pgxpool.Pool, locks []int64, readings []Reading, jobs []uuid.UUID, decide Decide) ([]uuid.UUID, error) {
	return s.AdmitWith(ctx, pool, locks, readings, jobs, &UsageCheck{}, decide)
}

// AdmitWith is like Admit, and applies category limits in the same transaction.
func (s *Store) AdmitWith(
	ctx context.Context, pool *pgxpool.Pool, locks []int64, readings []Reading, jobs []uuid.UUID, usage *UsageCheck, decide Decide,
) ([]uuid.UUID, error) {
	var deferred []uuid.UUID
	err := onConn(ctx, pool, func(conn *pgx.Conn) (err error) {
		if deferred, err = s.admit(ctx, conn, locks, readings, jobs, usage, decide); err != nil {
			return leave(ctx, conn, err)
		}
		return nil
	})
	return deferred, err
}

func (s *Store) admit(
	ctx context.Context, conn *pgx.Conn, locks []int64, readings []Reading, jobs []uuid.UUID, usage *UsageCheck, decide Decide,
) ([]uuid.UUID, error) {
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
	s.queueUsageRead(read, usage)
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
	s.queueUsageWrite(write, usage, deferrals)
	write.Queue(`commit`)
	err := conn.SendBatch(ctx, write).Close()
	return deferred, err
}

// IsBusy reports whether Admit or ClaimInTurn timed out waiting for a lock.
func IsBusy(err error) bool { return Code(err) == "55P03" || TookTooLong(err) }

// BusyKeys returns the locks that other sessions hold.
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

// Postpone requeues claimed jobs with a delay and refunds their attempts, without a rate limit check. It returns their
// IDs, omitting jobs whose claims were lost.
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
			continue // no slot can follow it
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
