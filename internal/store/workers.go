package store

import (
	"context"
	"errors"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgtype"
	"github.com/jackc/pgx/v5/pgxpool"
)

// WorkerRow is a worker's self-reported state.
type WorkerRow struct {
	ID            uuid.UUID // unique to each run
	LockKey       int64     // see HoldLock
	Beats         bool      // it holds no lock, and writes its row every BeatEvery instead
	Draining      bool
	Name, Version string
	Channels      []string
	LeftAlone     []LeftAlone
}

// LeftAlone is a channel whose circuit is open on a worker.
type LeftAlone struct {
	Channel string
	Until   time.Time // on the reporter's clock; zero if unknown
	Job     uuid.UUID // a job whose last error shows the cause; Nil if unknown
}

// BeatEvery is the heartbeat interval of a worker without a liveness lock. beatsFor is how long a heartbeat stays
// valid.
const (
	BeatEvery = 30 * time.Second
	beatsFor  = `interval '75 seconds'`
)

// goneFor is how long an offline worker stays listed.
const goneFor = `interval '1 day'`

var writeWorkerSQL = register(`
insert into @workers as w (id, lock_key, beats, draining, name, version, channels, left_alone, left_until, left_for)
select $1::uuid, $2::bigint, $3::boolean, $4::boolean, $5::text, $6::text, $7::text[], $8::text[], t.until, $10::uuid[]
  from (select array(select statement_timestamp() + t.us * interval '1 microsecond' from unnest($9::bigint[]) t(us)) as until) t
on conflict (id) do update
   set beats = excluded.beats, draining = excluded.draining, left_alone = excluded.left_alone, left_until = excluded.left_until,
       left_for = excluded.left_for, seen_at = excluded.seen_at, gone_at = null`)

var removeWorkerSQL = register(`delete from @workers where id = $1`)

// WriteWorker inserts or updates a worker's row.
func (s *Store) WriteWorker(ctx context.Context, pool *pgxpool.Pool, w *WorkerRow) error {
	named := func(l *LeftAlone) pgtype.Text { return text(l.Channel) }
	pause := func(l *LeftAlone) pgtype.Int8 {
		return pgtype.Int8{Int64: micros(time.Until(l.Until)), Valid: !l.Until.IsZero()}
	}
	job := func(l *LeftAlone) pgtype.UUID { return pgtype.UUID{Bytes: l.Job, Valid: l.Job != uuid.Nil} }
	channels := column(w.Channels, func(name *string) pgtype.Text { return text(*name) })
	return pipeline(ctx, pool, beginSQL, unpinned, func(b *pgx.Batch) {
		b.Queue(s.sql(writeWorkerSQL), pgUUID(w.ID), w.LockKey, w.Beats, w.Draining, w.Name, w.Version, channels,
			column(w.LeftAlone, named), column(w.LeftAlone, pause), column(w.LeftAlone, job))
	})
}

// RemoveWorker deletes the row of a worker that has stopped.
func (s *Store) RemoveWorker(ctx context.Context, pool *pgxpool.Pool, id uuid.UUID) error {
	return pipeline(ctx, pool, beginSQL, unpinned, func(b *pgx.Batch) { b.Queue(s.sql(removeWorkerSQL), pgUUID(id)) })
}

// Server-side keepalives end the session, and so release the lock, if the worker's host fails.
var keepAliveSQL = []string{
	`set tcp_keepalives_idle = 10; set tcp_keepalives_interval = 5; set tcp_keepalives_count = 4`,
	`set tcp_user_timeout = 30000`, // not supported on every system
}

// errLocksApart occurs on Citus, where readers see only the locks on the node that stores the schema.
var errLocksApart = errors.New("sessions and tables are on different servers")

// HoldLock takes the session-level lock that proves a worker is running. The lock is shared, so a stale session does
// not block a new one.
func HoldLock(ctx context.Context, conn *pgx.Conn, key int64) error {
	for _, sql := range keepAliveSQL {
		_, _ = conn.Exec(ctx, sql, pgx.QueryExecModeSimpleProtocol)
	}
	done, err := conn.Exec(ctx, `select pg_catalog.pg_advisory_lock_shared($1) where pg_catalog.to_regclass('pg_catalog.pg_dist_node') is null`, key)
	if err == nil && done.RowsAffected() == 0 {
		return errLocksApart
	}
	return err
}

// workerLivesSQL tests whether worker w is running. It must follow workerLocksSQL.
const (
	workerLocksSQL = `
locks as materialized (
    select (l.classid::bigint << 32) | l.objid::bigint as key
      from pg_catalog.pg_locks l
     where l.locktype = 'advisory' and l.objsubid = 1 and l.granted
       and l.database = (select d.oid from pg_catalog.pg_database d where d.datname = pg_catalog.current_database())
)`
	workerLivesSQL = `(w.lock_key in (select key from locks) or (w.beats and w.seen_at > statement_timestamp() - ` + beatsFor + `))`
)

// Writes nothing and uses no transaction ID unless a worker is offline.
var sweepWorkersSQL = register(`
with` + workerLocksSQL + `, missed as (
    update @workers w set gone_at = statement_timestamp() where w.gone_at is null and not ` + workerLivesSQL + `
)
delete from @workers w where w.gone_at < statement_timestamp() - ` + goneFor)

// SweepWorkers marks workers as offline, and deletes them after goneFor.
func (s *Store) SweepWorkers(ctx context.Context, pool *pgxpool.Pool) error {
	return pipeline(ctx, pool, beginSQL, unpinned, func(b *pgx.Batch) { b.Queue(s.sql(sweepWorkersSQL)) })
}

// KnownWorker is a worker's row with its observed state.
type KnownWorker struct {
	WorkerRow
	Alive             bool
	StartedAt, GoneAt time.Time
}

var workersSQL = register(`
with` + workerLocksSQL + `
select w.id, w.name, w.version, w.draining, w.channels, w.started_at, ` + workerLivesSQL + ` as alive, w.gone_at,
       w.left_alone, w.left_until, w.left_for
  from @workers w
 order by alive desc, w.started_at desc, w.id
 limit $1`)

// MaxWorkers limits the result of Workers.
const MaxWorkers = 1000

// Workers returns the workers, with offline workers last.
func (s *Store) Workers(ctx context.Context, pool *pgxpool.Pool) (known []KnownWorker, err error) {
	err = pipeline(ctx, pool, beginReadSQL, prelude{}, func(b *pgx.Batch) {
		b.Queue(s.sql(workersSQL), MaxWorkers).Query(func(rows pgx.Rows) (err error) {
			known, err = pgx.CollectRows(rows, scanWorker)
			return err
		})
	})
	return known, err
}

func scanWorker(row pgx.CollectableRow) (w KnownWorker, err error) {
	var left []string
	var ends []pgtype.Timestamptz
	var jobs []pgtype.UUID
	err = row.Scan((*[16]byte)(&w.ID), &w.Name, &w.Version, &w.Draining, &w.Channels, moment{&w.StartedAt}, &w.Alive, moment{&w.GoneAt},
		&left, &ends, &jobs)
	for i := range left {
		l := LeftAlone{Channel: left[i], Job: jobs[i].Bytes}
		_ = moment{&l.Until}.ScanTimestamptz(ends[i])
		w.LeftAlone = append(w.LeftAlone, l)
	}
	return w, err
}
