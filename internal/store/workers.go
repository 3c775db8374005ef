package store

import (
	"context"
	"errors"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgtype"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/notifyq/notifyq/internal/base/registration"
)

// WorkerRow is a worker's self-reported state.
type WorkerRow struct {
	ID           uuid.UUID // unique to each run
	LockKey      int64     // see HoldLock
	Beats        bool      // it holds no lock, and writes its row every HeartbeatInterval instead
	Resumed      bool      // its previous write failed; Workers does not read this
	Draining     bool
	Name         string
	Version      string
	Channels     []string
	OpenCircuits []OpenCircuit
	Hooks        Hooks
	Settings     []registration.Setting // Workers does not read them; see Processes
}

// OpenCircuit is a channel whose circuit is open on a worker.
type OpenCircuit struct {
	Channel string
	Until   time.Time // on the reporter's clock; zero if unknown
	Job     uuid.UUID // a job whose last error shows the cause; Nil if unknown
}

// HeartbeatInterval is the heartbeat interval. heartbeatTTL is how long a heartbeat stays valid.
const (
	HeartbeatInterval = 30 * time.Second
	heartbeatTTL      = `interval '75 seconds'`
)

// offlineRetention is how long an offline worker stays listed.
const offlineRetention = `interval '1 day'`

// Unchanged settings keep their stored value, so that a heartbeat does not write it to the TOAST table again.
var writeWorkerSQL = register(`
insert into @workers as w (id, lock_key, beats, draining, name, version, channels, left_alone, left_until, left_for, known_rules, settings,
                           resumed_at)
select $1::uuid, $2::bigint, $3::boolean, $4::boolean, $5::text, $6::text, $7::text[], $8::text[], t.until, $10::uuid[], $11::smallint,
       $12::text::jsonb, case when $13::boolean then statement_timestamp() end
  from (select array(select statement_timestamp() + t.us * interval '1 microsecond' from unnest($9::bigint[]) t(us)) as until) t
on conflict (id) do update
   set beats = excluded.beats, draining = excluded.draining, left_alone = excluded.left_alone, left_until = excluded.left_until,
       left_for = excluded.left_for, seen_at = excluded.seen_at, gone_at = null, resumed_at = coalesce(excluded.resumed_at, w.resumed_at),
       settings = case when excluded.settings = w.settings then w.settings else excluded.settings end`)

var removeWorkerSQL = register(`delete from @workers where id = $1`)

// WriteWorker inserts or updates a worker's row.
func (s *Store) WriteWorker(ctx context.Context, pool *pgxpool.Pool, worker *WorkerRow) error {
	channels := column(worker.Channels, func(name *string) pgtype.Text { return text(*name) })

	return pipeline(ctx, pool, beginSQL, freePlansPrelude, func(b *pgx.Batch) {
		circuitChannels := column(worker.OpenCircuits, func(c *OpenCircuit) pgtype.Text { return text(c.Channel) })
		circuitJobs := column(worker.OpenCircuits, func(c *OpenCircuit) pgtype.UUID { return optionalUUID(c.Job) })
		circuitWaits := column(worker.OpenCircuits, func(c *OpenCircuit) pgtype.Int8 {
			return pgtype.Int8{Int64: micros(time.Until(c.Until)), Valid: !c.Until.IsZero()}
		})

		b.Queue(s.sql(writeWorkerSQL),
			pgUUID(worker.ID),
			worker.LockKey,
			worker.Beats,
			worker.Draining,
			worker.Name,
			worker.Version,
			channels,
			circuitChannels,
			circuitWaits,
			circuitJobs,
			int16(worker.Hooks)<<hooksShift,
			settingsJSON(worker.Settings),
			worker.Resumed,
		)
	})
}

// The worker that started last decides whether events are recorded.
var registrationSQL = register(`
select true, not ` + recordsEventsSQL + `
             and not exists (select from @workers later where later.started_at > own.started_at and later.gone_at is null)
  from @workers own where own.id = $1`)

// Registration is what remains of the rows that a worker wrote at its start.
type Registration struct {
	Listed      bool
	EventsUnset bool // the option of SetRecordEvents is off, although no later worker runs that could have turned it off
}

// Registration reads a worker's registration.
func (s *Store) Registration(ctx context.Context, pool *pgxpool.Pool, id uuid.UUID) (Registration, error) {
	var found Registration
	err := pipeline(ctx, pool, beginReadSQL, prelude{}, func(b *pgx.Batch) {
		b.Queue(s.sql(registrationSQL), pgUUID(id)).Query(func(rows pgx.Rows) error {
			return scanOptional(rows, &found.Listed, &found.EventsUnset)
		})
	})
	return found, err
}

// RemoveWorker deletes the row of a worker that has stopped.
func (s *Store) RemoveWorker(ctx context.Context, pool *pgxpool.Pool, id uuid.UUID) error {
	return pipeline(ctx, pool, beginSQL, freePlansPrelude, func(b *pgx.Batch) {
		s.queueRememberRelay(b, id)
		b.Queue(s.sql(removeWorkerSQL), pgUUID(id))
	})
}

// Server-side keepalives end the session, and so release the lock, if the worker's host fails.
var keepAliveSQL = []string{
	`set tcp_keepalives_idle = 10; set tcp_keepalives_interval = 5; set tcp_keepalives_count = 4`,
	`set tcp_user_timeout = 30000`, // not supported on every system
}

// errLocksNotVisible occurs on Citus, where readers see only the locks on the node that stores the schema.
var errLocksNotVisible = errors.New("sessions and tables are on different servers")

const holdLockSQL = `select pg_catalog.pg_advisory_lock_shared($1), set_config('notifyq.worker', $1::bigint::text, false)
 where pg_catalog.to_regclass('pg_catalog.pg_dist_node') is null`

// HoldLock takes the session-level lock that proves a worker is running. The lock is shared, so a stale session does
// not block a new one.
func HoldLock(ctx context.Context, conn *pgx.Conn, key int64) error {
	for _, sql := range keepAliveSQL {
		_, _ = conn.Exec(ctx, sql, pgx.QueryExecModeSimpleProtocol)
	}

	tag, err := conn.Exec(ctx, holdLockSQL, key)
	if err != nil {
		return err
	}
	if tag.RowsAffected() == 0 {
		return errLocksNotVisible
	}
	return nil
}

// A frozen process keeps its locks, and an idle worker must not write. Its heartbeat is therefore a second lock, whose two
// keys are the low half of the worker's key and the time in seconds. Session settings remember both. As in StayIdle, the
// SQL starts with LISTEN.
const heartbeatSQL = `listen ` + notifyChannel + `;
select pg_catalog.pg_try_advisory_lock_shared(t.key, t.now), pg_catalog.pg_advisory_unlock_shared(t.key, t.previous),
       set_config('notifyq.pulse', t.now::text, false)
  from (select current_setting('notifyq.worker')::bigint::bit(32)::int as key,
               nullif(current_setting('notifyq.pulse', true), '')::int as previous,
               floor(extract(epoch from statement_timestamp()))::bigint::bit(32)::int as now offset 0) t`

// Heartbeat records a heartbeat on the connection that called HoldLock.
func Heartbeat(ctx context.Context, conn *pgx.Conn) error {
	return conn.PgConn().Exec(ctx, heartbeatSQL).Close()
}

// observedSQL adds each worker's liveness to its row.
const observedSQL = `
locks as materialized (
    select l.classid::bigint as high, l.objid::bigint as low, l.objsubid as keys
      from pg_catalog.pg_locks l
     where l.locktype = 'advisory' and l.granted
       and l.database = (select d.oid from pg_catalog.pg_database d where d.datname = pg_catalog.current_database())
), signs as (
    select w.*, w.lock_key in (select (high << 32) | low from locks where keys = 1) as connected,
           greatest(w.seen_at, p.pulse) as last_seen
      from @workers w
      left join (select high, to_timestamp(max(low)) as pulse from locks where keys = 2 group by high) p on p.high = w.lock_key & 4294967295
), observed as (
    select s.*, (s.connected or s.beats) and s.last_seen > statement_timestamp() - ` + heartbeatTTL + ` as alive
      from signs s
)`

// Writes nothing and uses no transaction ID unless a worker has gone offline or come back. A worker that has lost its lock
// still had it at the previous sweep, $1 ago. The result saves workers without request events a query of their own.
var sweepWorkersSQL = register(`
with` + observedSQL + `, changed as (
    update @workers w
       set gone_at = case when o.alive then null when o.connected then o.last_seen else t.now end,
           seen_at = greatest(o.last_seen, case when not o.connected and not o.beats then t.previous end)
      from observed o,
           (select statement_timestamp() as now, statement_timestamp() - nullif($1::bigint, 0) * interval '1 microsecond' as previous offset 0) t
     where o.id = w.id and o.seen_at = w.seen_at and o.alive = (w.gone_at is not null)
), deleted as (
    delete from @workers w using observed o
     where o.id = w.id and not o.connected and w.gone_at < statement_timestamp() - ` + offlineRetention + `
)
select ` + requestsOverdueSQL)

// SweepFleet marks workers as offline, and deletes them after offlineRetention. previous is the age of the caller's last sweep,
// or 0. overdue reports whether finished jobs have waited a minute for their request events; see ExpireRequestEvents.
func (s *Store) SweepFleet(ctx context.Context, pool *pgxpool.Pool, previous time.Duration) (overdue bool, err error) {
	err = pipeline(ctx, pool, beginSQL, freePlansPrelude, func(b *pgx.Batch) {
		b.Queue(s.sql(sweepWorkersSQL), micros(previous)).QueryRow(scanInto(&overdue))
	})
	return overdue, err
}

// KnownWorker is a worker's row with its observed state.
type KnownWorker struct {
	WorkerRow
	Alive     bool
	Connected bool
	StartedAt time.Time
	SeenAt    time.Time
	GoneAt    time.Time // when a sweep marked it offline
}

// OfflineSince returns when the worker went offline, or zero if it is alive or the time is unknown.
func (w *KnownWorker) OfflineSince() time.Time {
	switch {
	case w.Alive:
		return time.Time{}
	case w.Connected, w.Beats: // its heartbeats stopped
		return w.SeenAt
	case w.GoneAt.Sub(w.SeenAt) <= HeartbeatInterval:
		return w.GoneAt
	}
	return time.Time{}
}

var workersSQL = register(`
with` + observedSQL + `
select w.id, w.name, w.version, w.draining, w.channels, w.started_at, w.alive, w.gone_at,
       w.left_alone, w.left_until, w.left_for, w.connected, w.beats, w.last_seen, w.known_rules
  from observed w
 order by w.alive desc, w.started_at desc, w.id
 limit $1`)

// MaxWorkers limits the result of Workers.
const MaxWorkers = 1000

// Workers returns the workers, with offline workers last.
func (s *Store) Workers(ctx context.Context, pool *pgxpool.Pool) ([]KnownWorker, error) {
	var known []KnownWorker
	err := pipeline(ctx, pool, beginReadSQL, prelude{}, func(b *pgx.Batch) {
		b.Queue(s.sql(workersSQL), MaxWorkers).Query(collectInto(&known, scanWorker))
	})
	return known, err
}

func scanWorker(row pgx.CollectableRow) (KnownWorker, error) {
	var worker KnownWorker
	var circuitChannels []string
	var circuitEnds []pgtype.Timestamptz
	var circuitJobs []pgtype.UUID
	var rules Rules
	err := row.Scan(
		(*[16]byte)(&worker.ID),
		&worker.Name,
		&worker.Version,
		&worker.Draining,
		&worker.Channels,
		timeScanner{&worker.StartedAt},
		&worker.Alive,
		timeScanner{&worker.GoneAt},
		&circuitChannels,
		&circuitEnds,
		&circuitJobs,
		&worker.Connected,
		&worker.Beats,
		timeScanner{&worker.SeenAt},
		&rules,
	)
	if err != nil {
		return KnownWorker{}, err
	}

	worker.Hooks = Hooks(rules >> hooksShift) //nolint:gosec // three bits

	for i, channel := range circuitChannels {
		circuit := OpenCircuit{Channel: channel, Job: circuitJobs[i].Bytes}
		_ = timeScanner{&circuit.Until}.ScanTimestamptz(circuitEnds[i]) // never fails
		worker.OpenCircuits = append(worker.OpenCircuits, circuit)
	}
	return worker, nil
}
