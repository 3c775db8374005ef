package store

import (
	"context"
	"hash/fnv"
	"slices"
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
	High    bool // booked by a HIGH job
}

// Reading selects the reservations of one key that one rule needs, in Channel or, if that is empty, in all channels:
//   - the latest Past admissions between Window ago and Ahead from now;
//   - the latest Past bookings that fell due within Window;
//   - the first Near and the last Last future reservations, and as many of HIGH jobs.
type Reading struct {
	Key     uuid.UUID
	Channel string
	Window  time.Duration
	Ahead   time.Duration
	Past    int
	Near    int
	Last    int
}

// Deferral requeues a claimed job until Due and refunds its attempt. If Book is set, it also books that slot.
type Deferral struct {
	ID    uuid.UUID
	Token uuid.UUID
	Due   time.Time
	Book  *Reservation
}

// Advisory locks serialize a recipient's admissions, because a new recipient has no row to lock. Keys are hashes; a
// collision only causes a wait. Locks are taken in ascending order to prevent deadlocks, and are transaction-scoped, so
// they are safe with PgBouncer. The shared lock table holds about 6,400; an admission takes at most 256 plus their
// stripes.
//
// The transaction stays open between two round trips, so timeouts limit how long a frozen process can block others.
// Lock waits are short too, because they are for a single recipient or one AdmitFirst transaction.
const admissionTimeoutsSQL = `select set_config('idle_in_transaction_session_timeout', '5s', true), set_config('lock_timeout', '1s', true),
       set_config('statement_timeout', '2s', true), ` + tcpKeepaliveSQL

// If the client's host fails in mid-request, the server keeps its locks until TCP keepalive fails, which takes two
// hours by default.
const tcpKeepaliveSQL = `set_config('tcp_keepalives_idle', '5', true), set_config('tcp_keepalives_interval', '2', true),
       set_config('tcp_keepalives_count', '3', true)`

// busyKeysSQL returns the keys that other sessions have locked. Its own locks end with the statement.
const busyKeysSQL = `select k from unnest($1::bigint[]) k where not pg_try_advisory_xact_lock(k)`

// count reduces the result to one row.
var lockKeysSQL = register(`select count(pg_advisory_xact_lock(k)), ` + noTimeoutSQL + ` from unnest($1::bigint[]) k`)

// A separate statement, so that its snapshot is taken after the locks; otherwise two admissions could both see
// the last slot free. The first row is the clock. Each part scans
// rate_limit_reservations_key from an end of its range and stops at its limit, whatever the recipient has booked.
// Admissions and HIGH jobs' bookings are read separately, so that other bookings cannot hide them.
//
// A row with only a key means that one of the recipient's first bookings, or the last one, is dangling; see repair.go.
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
         and {counted} and not r.booked
       order by r.limit_key desc, r.reserved_at desc
       limit k.past)
     union all
     (select r.job_id, r.limit_key, r.channel, r.reserved_at, r.booked, r.urgent
        from @rate_limit_reservations r
       where r.limit_key = k.limit_key and r.reserved_at > statement_timestamp() - k.window_us * interval '1 microsecond'
         and r.reserved_at <= statement_timestamp() and {counted} and r.booked
       order by r.limit_key desc, r.reserved_at desc
       limit k.past)
     union all
     (select r.job_id, r.limit_key, r.channel, r.reserved_at, r.booked, r.urgent
        from @rate_limit_reservations r
       where r.limit_key = k.limit_key and r.reserved_at > statement_timestamp() and {counted}
       order by r.limit_key, r.reserved_at
       limit k.near)
     union all
     (select r.job_id, r.limit_key, r.channel, r.reserved_at, r.booked, r.urgent
        from @rate_limit_reservations r
       where r.limit_key = k.limit_key and r.reserved_at > statement_timestamp() and {counted}
       order by r.limit_key desc, r.reserved_at desc
       limit k.last)
     union all
     (select r.job_id, r.limit_key, r.channel, r.reserved_at, r.booked, r.urgent
        from @rate_limit_reservations r
       where r.limit_key = k.limit_key and r.reserved_at > statement_timestamp() and {counted} and r.urgent
       order by r.limit_key, r.reserved_at
       limit k.near)
     union all
     (select r.job_id, r.limit_key, r.channel, r.reserved_at, r.booked, r.urgent
        from @rate_limit_reservations r
       where r.limit_key = k.limit_key and r.reserved_at > statement_timestamp() and {counted} and r.urgent
       order by r.limit_key desc, r.reserved_at desc
       limit k.last)) r
union all
select r.job_id, r.limit_key, r.channel, r.reserved_at, r.booked, r.urgent
  from @rate_limit_reservations r where r.job_id = any($8::uuid[])
union all
select null, k.limit_key, '', statement_timestamp(), false, false
  from unnest($1::uuid[], $2::text[]) as k(limit_key, channel)
 cross join lateral (
     ({bookings} order by r.limit_key, r.reserved_at limit 50)
     union all
     ({bookings} order by r.limit_key desc, r.reserved_at desc limit 1)
     offset 0) r
 where `+isDanglingBookingSQL,
	"{bookings}", `select r.job_id, r.reserved_at, r.booked from @rate_limit_reservations r
       where r.limit_key = k.limit_key and r.reserved_at > statement_timestamp() and {counted} and r.booked`,
	"{counted}", `(k.channel in ('', r.channel) or `+coversSQL("k.channel", "r.channel")+`)`)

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
// deferred jobs, omitting jobs whose claims were lost. It applies category limits in the same transaction.
func (s *Store) Admit(
	ctx context.Context, pool *pgxpool.Pool, locks []int64, readings []Reading, jobs []uuid.UUID, usage *UsageCheck, decide Decide,
) ([]uuid.UUID, error) {
	var deferred []uuid.UUID
	err := onConn(ctx, pool, func(conn *pgx.Conn) (err error) {
		deferred, err = s.admit(ctx, conn, locks, readings, jobs, usage, decide)
		if err != nil {
			return rollBack(ctx, conn, err)
		}
		return nil
	})
	return deferred, err
}

func (s *Store) admit(
	ctx context.Context, conn *pgx.Conn, locks []int64, readings []Reading, jobs []uuid.UUID, usage *UsageCheck, decide Decide,
) ([]uuid.UUID, error) {
	// The first round trip takes the locks and reads the slots.
	read := &pgx.Batch{}
	queueBegin(read, conn, beginSQL, writePrelude)
	read.Queue(admissionTimeoutsSQL)
	s.queueStripes(read, shareStripesSQL, locks)
	read.Queue(s.sql(lockKeysSQL), locks)

	var now time.Time
	var reserved []Reservation
	args := append(readingArgs(readings), uuids(jobs))
	read.Queue(s.sql(reservationsSQL), args...).Query(func(rows pgx.Rows) (err error) {
		now, reserved, err = collectReservations(rows)
		return err
	})
	s.queueUsageRead(read, usage)

	sent := time.Now()
	if err := conn.SendBatch(ctx, read).Close(); err != nil {
		return nil, err
	}

	// The second round trip writes the decision and commits, which releases the locks.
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
	write.Queue(commitSQL)

	err := conn.SendBatch(ctx, write).Close()
	return deferred, err
}

// IsBusy reports whether Admit or ClaimWithLock timed out waiting for a lock.
func IsBusy(err error) bool { return Code(err) == lockTimeoutCode || TookTooLong(err) }

// BusyKeys returns the locks that other sessions hold.
func (s *Store) BusyKeys(ctx context.Context, pool *pgxpool.Pool, locks []int64) ([]int64, error) {
	var busy []int64
	err := pipeline(ctx, pool, beginSQL, freePlansPrelude, func(b *pgx.Batch) {
		b.Queue(busyKeysSQL, locks).Query(collectInto(&busy, pgx.RowTo[int64]))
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
		column(all, func(r *Reading) pgtype.Int8 { return pgInt8(micros(r.Window)) }),
		column(all, func(r *Reading) pgtype.Int8 { return pgInt8(micros(r.Ahead)) }),
		column(all, func(r *Reading) pgtype.Int4 { return int4(r.Past) }),
		column(all, func(r *Reading) pgtype.Int4 { return int4(r.Near) }),
		column(all, func(r *Reading) pgtype.Int4 { return int4(r.Last) }),
	}
}

func collectReservations(rows pgx.Rows) (now time.Time, out []Reservation, err error) {
	defer rows.Close()

	var dangling []uuid.UUID
	for rows.Next() {
		var job, key pgtype.UUID
		var r Reservation
		if err := rows.Scan(&job, &key, &r.Channel, timeScanner{&r.At}, &r.Booked, &r.High); err != nil {
			return now, nil, err
		}

		if !key.Valid { // the row with the clock
			now = r.At
			continue
		}
		if !job.Valid {
			dangling = append(dangling, key.Bytes)
			continue
		}
		if r.At.Equal(farFuture) || r.At.Equal(farPast) {
			continue // no slot can follow it
		}

		r.JobID = job.Bytes
		r.Key = key.Bytes
		out = append(out, r)
	}

	if dangling != nil {
		return now, out, &DanglingBookingsError{keys: dangling}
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
		column(all, func(d *Deferral) pgtype.UUID {
			if d.Book == nil {
				return pgtype.UUID{}
			}
			return pgUUID(d.Book.Key)
		}),
		column(all, func(d *Deferral) pgtype.Text {
			if d.Book == nil {
				return pgtype.Text{}
			}
			return text(d.Book.Channel)
		}),
	}
}

// FirstAdmission requests admission for one job of a recipient that is clearly below its limits.
type FirstAdmission struct {
	JobID     uuid.UUID
	Key       uuid.UUID
	Lock      int64 // the recipient's lock key
	Channel   string
	Usage     *Usage // nil if no category limit applies
	UsageOnly bool   // none of the worker's limits applies

	// OthersAllowed is how many slots the recipient may already have within Usage.Keep.
	OthersAllowed int
}

// Every rule admits a job whose recipient has no reservation in the longest window or in the future. Jobs with a
// reservation of any age are excluded, because a plain insert costs a third less than ON CONFLICT. The preceding
// statement takes the locks, so this snapshot sees all writes made under them. OFFSET 0 forces one lookup per
// recipient; a join scanned the whole index when the planner underestimated its size.
var admitFirstSQL = register(`
with free as materialized (
select c.job_id, c.limit_key, c.channel
  from (select unnest($1::uuid[]) as job_id, unnest($2::uuid[]) as limit_key, unnest($3::text[]) as channel) c
 where not exists (
     select from @rate_limit_reservations o
      where o.limit_key = c.limit_key and o.reserved_at > statement_timestamp() - $4::bigint * interval '1 microsecond'
     offset 0)
   and not exists (select from @rate_limit_reservations o where o.job_id = c.job_id offset 0)
)
insert into @rate_limit_reservations as r (job_id, limit_key, channel, reserved_at, booked)
select job_id, limit_key, channel, statement_timestamp() + $5::bigint * interval '1 microsecond', false from free
returning r.job_id`)

// AdmitFirst admits and returns the jobs whose recipients have no reservation within window, and room under their category
// limits. Each slot is offset by lead plus waited, the time spent acquiring locks. Keys must be distinct. It is the
// single-round-trip fast path of Admit for low-volume recipients.
func (s *Store) AdmitFirst(
	ctx context.Context, pool *pgxpool.Pool, jobs []FirstAdmission, window, lead time.Duration,
) (admitted []uuid.UUID, waited time.Duration, err error) {
	locks := make([]int64, len(jobs))

	// Jobs with a category limit need a statement of their own.
	var withUsage []FirstAdmission
	for i := range jobs {
		locks[i] = jobs[i].Lock
		if jobs[i].Usage != nil {
			withUsage = append(withUsage, jobs[i])
		}
	}

	if withUsage != nil {
		jobs = slices.DeleteFunc(slices.Clone(jobs), func(j FirstAdmission) bool { return j.Usage != nil })
	}

	admitted = make([]uuid.UUID, 0, len(locks))
	var waitedMicros int64
	err = poolWrite(ctx, pool, func(b *pgx.Batch) {
		b.Queue(stripeTimeoutsSQL)
		s.queueStripes(b, lockStripesSQL, locks)
		b.Queue(waitedSQL).QueryRow(scanInto(&waitedMicros, nil))

		if len(jobs) > 0 {
			b.Queue(s.sql(admitFirstSQL), firstAdmissionArgs(jobs, window, lead)...).Query(collectIDs(&admitted))
		}
		if withUsage != nil {
			b.Queue(s.sql(admitFirstUsageSQL), firstUsageArgs(withUsage, window, lead)...).Query(collectArray(&admitted))
		}
	})

	return admitted, time.Duration(waitedMicros) * time.Microsecond, err
}

func firstAdmissionArgs(all []FirstAdmission, window, lead time.Duration) []any {
	return []any{
		column(all, func(j *FirstAdmission) pgtype.UUID { return pgUUID(j.JobID) }),
		column(all, func(j *FirstAdmission) pgtype.UUID { return pgUUID(j.Key) }),
		column(all, func(j *FirstAdmission) pgtype.Text { return text(j.Channel) }),
		micros(window), micros(lead),
	}
}

// Recipients are locked in two ways. Admit locks its few recipients individually, so a frozen process blocks no others.
// AdmitFirst handles up to two thousand, which would exhaust the server's lock table of about 6,400 entries, so it
// locks their stripes exclusively. Admit first locks its recipients' stripes in shared mode. To prevent deadlocks,
// stripes are locked before recipients, in ascending order.
const (
	stripes = 64

	lockStripesSQL  = `select count(pg_advisory_xact_lock($1::int, k)) from unnest($2::int[]) k`
	shareStripesSQL = `select count(pg_advisory_xact_lock_shared($1::int, k)) from unnest($2::int[]) k`

	// The wait is short, because shared requests queue behind it and Admit is available as a fallback.
	stripeTimeoutsSQL = `select set_config('lock_timeout', '200ms', true), set_config('statement_timeout', '1s', true), ` + tcpKeepaliveSQL

	// How long the locks took, in microseconds.
	waitedSQL = `select (extract(epoch from statement_timestamp() - transaction_timestamp()) * 1000000)::bigint, ` + noTimeoutSQL
)

// queueStripes queues the statement that locks the stripes of the given recipient lock keys.
func (s *Store) queueStripes(b *pgx.Batch, sql string, locks []int64) {
	stripeNumbers := make([]int32, len(locks))
	for i, lock := range locks {
		stripeNumbers[i] = int32(uint64(lock) % stripes)
	}

	slices.Sort(stripeNumbers)
	h := fnv.New32a()
	_, _ = h.Write([]byte("notifyq limit\x00" + s.schema))
	b.Queue(sql, int32(h.Sum32()), slices.Compact(stripeNumbers))
}
