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

// WorkerRow is what a worker tells of itself.
type WorkerRow struct {
	ID            uuid.UUID // of one run
	LockKey       int64     // see HoldLock
	Beats         bool      // it holds no lock, and writes its row every BeatEvery instead
	Draining      bool
	Name, Version string
	Channels      []string
	LeftAlone     []LeftAlone
}

// LeftAlone is a channel whose provider a worker does not call for a while.
type LeftAlone struct {
	Channel string
	Until   time.Time // by the clock of who says so; zero: nobody knows
	Job     uuid.UUID // whose last error says why; Nil: nobody knows of one
}

// BeatEvery is how often a worker writes its row that holds no lock, and beatsFor how long after that it is taken to be alive.
const (
	BeatEvery = 30 * time.Second
	beatsFor  = `interval '75 seconds'`
)

// goneFor is how long a worker is shown that went without a word.
const goneFor = `interval '1 day'`

var writeWorkerSQL = register(`
insert into @workers as w (id, lock_key, beats, draining, name, version, channels, left_alone, left_until, left_for)
select $1::uuid, $2::bigint, $3::boolean, $4::boolean, $5::text, $6::text, $7::text[], $8::text[], t.until, $10::uuid[]
  from (select array(select statement_timestamp() + t.us * interval '1 microsecond' from unnest($9::bigint[]) t(us)) as until) t
on conflict (id) do update
   set beats = excluded.beats, draining = excluded.draining, left_alone = excluded.left_alone, left_until = excluded.left_until,
       left_for = excluded.left_for, seen_at = excluded.seen_at, gone_at = null`)

var removeWorkerSQL = register(`delete from @workers where id = $1`)

// WriteWorker tells of a worker.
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

// RemoveWorker tells that a worker has stopped.
func (s *Store) RemoveWorker(ctx context.Context, pool *pgxpool.Pool, id uuid.UUID) error {
	return pipeline(ctx, pool, beginSQL, unpinned, func(b *pgx.Batch) { b.Queue(s.sql(removeWorkerSQL), pgUUID(id)) })
}

// A session that nobody is behind any more is ended by the server's own clocks, so that the lock goes with a host that vanished.
var keepAliveSQL = []string{
	`set tcp_keepalives_idle = 10; set tcp_keepalives_interval = 5; set tcp_keepalives_count = 4`,
	`set tcp_user_timeout = 30000`, // which not every system has
}

// errLocksApart is for Citus: whoever asks for the workers looks at the locks of the node that has the schema.
var errLocksApart = errors.New("sessions and tables are on different servers")

// HoldLock shows by a session that a worker lives, for as long as it lasts. The lock is shared: a session that has not ended yet keeps no
// other one waiting.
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

// workerLivesSQL tells of a worker w whether it lives, with workerLocksSQL before it.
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

// Nothing is written, and no transaction id taken, while nobody is gone.
var sweepWorkersSQL = register(`
with` + workerLocksSQL + `, missed as (
    update @workers w set gone_at = statement_timestamp() where w.gone_at is null and not ` + workerLivesSQL + `
)
delete from @workers w where w.gone_at < statement_timestamp() - ` + goneFor)

// SweepWorkers notes which workers live no more, and removes those that have not for long.
func (s *Store) SweepWorkers(ctx context.Context, pool *pgxpool.Pool) error {
	return pipeline(ctx, pool, beginSQL, unpinned, func(b *pgx.Batch) { b.Queue(s.sql(sweepWorkersSQL)) })
}

// KnownWorker is a worker as others see it.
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

// MaxWorkers is how many are read.
const MaxWorkers = 1000

// Workers reads the workers, those that live first.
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
