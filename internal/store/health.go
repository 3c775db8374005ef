package store

import (
	"context"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
)

// Writability describes what currently prevents writes to the schema.
type Writability struct {
	Now      time.Time
	ReadOnly bool
	Locked   []string // tables
}

// Reads only catalogs, so it works while the tables are locked. A waiting lock blocks later writers too.
var writabilitySQL = register(`
select statement_timestamp(), pg_catalog.pg_is_in_recovery() or current_setting('default_transaction_read_only')::boolean,
       array(select distinct c.relname::text
               from pg_catalog.pg_locks l
               join pg_catalog.pg_class c on c.oid = l.relation
               join pg_catalog.pg_class queue on queue.relnamespace = c.relnamespace
              where queue.oid = '@notification_queue'::regclass and c.relkind = 'r' and l.locktype = 'relation'
                and l.mode in ('ShareLock', 'ShareRowExclusiveLock', 'ExclusiveLock', 'AccessExclusiveLock')
                and l.database = (select d.oid from pg_catalog.pg_database d where d.datname = pg_catalog.current_database())
              order by 1)`)

// Writability checks for table locks and read-only mode.
func (s *Store) Writability(ctx context.Context, pool *pgxpool.Pool) (w Writability, err error) {
	err = pipeline(ctx, pool, beginReadSQL, prelude{}, func(b *pgx.Batch) {
		b.Queue(s.sql(writabilitySQL)).QueryRow(func(row pgx.Row) error { return row.Scan(moment{&w.Now}, &w.ReadOnly, &w.Locked) })
	})
	return w, err
}

// Stalled counts a channel's processing jobs that make no progress.
type Stalled struct {
	Channel string
	Jobs    int
	Since   time.Time
	Job     uuid.UUID
}

var stalledSQL = register(`
select q.channel, count(*), min(q.locked_at), min(q.id::text)::uuid
  from (select q.id, q.tenant, q.channel, q.locked_at, q.leased_until from @notification_queue q where q.status = {processing} offset 0) q
 where ($1::text is null or q.tenant = $1)
   and (q.leased_until < statement_timestamp() - $2::bigint * interval '1 microsecond'
        or q.locked_at < statement_timestamp() - $3::bigint * interval '1 microsecond')
 group by q.channel`)

// Stalled finds jobs whose lease expired, or that were claimed, longer ago than the given durations.
func (s *Store) Stalled(ctx context.Context, pool *pgxpool.Pool, tenant *string, expired, claimed time.Duration) (all []Stalled, err error) {
	err = pinnedRead(ctx, pool, func(b *pgx.Batch) {
		each(b, s.sql(stalledSQL), []any{tenant, micros(expired), micros(claimed)}, func(row pgx.CollectableRow) error {
			var c Stalled
			err := row.Scan(&c.Channel, &c.Jobs, moment{&c.Since}, (*[16]byte)(&c.Job))
			all = append(all, c)
			return err
		})
	})
	return all, err
}

// Results counts a channel's recent jobs by the result of their last attempt.
type Results struct {
	Channel                string
	Sent, Retrying, Failed int
}

// resultsSample is how many of the latest jobs Results examines.
const resultsSample = 1000

// A redriven job keeps its last error, but is not retrying until it fails again.
const resultsSQL = `
select x.channel, count(*) filter (where o.status = {sent}),
       count(*) filter (where q.last_error is not null and (q.redrive_count = 0 or q.attempt_count > q.status)),
       count(*) filter (where o.status in ({failed}, {dead_lettered}))
  from (select x.id, x.tenant, x.channel from {latest} limit $2) x
  left join @notification_queue q on q.id = any(array[x.id])
  left join lateral (select o.status, o.finished_at from @notification_outcomes o where o.id = x.id offset 0) o
    on o.finished_at > statement_timestamp() - $3::bigint * interval '1 microsecond'
 where $1::text is null or x.tenant = $1
 group by x.channel`

// Results samples the latest jobs, ignoring jobs that finished before the window.
func (s *Store) Results(ctx context.Context, pool *pgxpool.Pool, tenant *string, window time.Duration) (all []Results, err error) {
	err = pinnedRead(ctx, pool, func(b *pgx.Batch) {
		each(b, s.resultsText(tenant), []any{tenant, resultsSample, micros(window)}, func(row pgx.CollectableRow) error {
			var r Results
			err := row.Scan(&r.Channel, &r.Sent, &r.Retrying, &r.Failed)
			all = append(all, r)
			return err
		})
	})
	return all, err
}

func (s *Store) resultsText(tenant *string) string {
	return s.expand(resultsSQL, "{latest}", jobsOf(tenant, "$1").latest("x"))
}
