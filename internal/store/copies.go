package store

// This file finds out whether the database is a copy, and holds back what the copy has brought along. Package
// internal/policy/copied has the design.

import (
	"context"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
)

const (
	// WaitsForCopy marks a job that came with a copy of the database.
	WaitsForCopy = "copy"
)

// CopyDecision says what becomes of the work that came with a copy. The work waits while it is empty.
type CopyDecision string

// The decisions.
const (
	ReleaseCopy CopyDecision = "release"
	CancelCopy  CopyDecision = "cancel"
)

// OIDs identify a database and its schema. A dump or a template copy changes them, but a failover or pg_upgrade does not.
type OIDs struct {
	Database int64
	Table    int64 // of notifications
}

// Origin says whether the database is a copy.
type Origin struct {
	// Recorded is false until RecordOrigin has run in this database. The fields after Foreign are then zero.
	Recorded bool
	Foreign  bool // workers have run in another database, and this is its copy

	CopiedAt time.Time // zero in an original, and after a release
	Decision CopyDecision
}

// Holds reports whether older work waits for a decision.
func (o Origin) Holds() bool { return !o.CopiedAt.IsZero() && o.Decision == "" }

// stopsBefore returns the time before which work must not be sent, or zero.
func (o Origin) stopsBefore() time.Time {
	switch {
	case !o.Recorded:
		return lastTime
	case o.Decision == ReleaseCopy:
		return time.Time{}
	}
	return o.CopiedAt
}

// FirstOwnJob returns the lowest ID of a job that may be sent. Until the origin is recorded, no job may.
func (o Origin) FirstOwnJob() uuid.UUID {
	if !o.Recorded {
		return uuid.Max
	}
	return FirstIDAt(o.stopsBefore())
}

// StopsJob reports whether a job waits for the decision, or is cancelled by it.
func (o Origin) StopsJob(id uuid.UUID) bool { return isOlder(id, o.FirstOwnJob()) }

// This names no table of the schema, because Citus would then run it on a node, whose OIDs differ.
var liveOIDsSQL = register(`
select d.oid::bigint, '@notifications'::regclass::oid::bigint from pg_catalog.pg_database d where d.datname = pg_catalog.current_database()`)

func (s *Store) liveOIDs(ctx context.Context, q Querier) (live OIDs, err error) {
	err = q.QueryRow(ctx, s.sql(liveOIDsSQL)).Scan(&live.Database, &live.Table)
	return live, err
}

func (s *Store) queueLiveOIDs(b *pgx.Batch, live *OIDs) {
	b.Queue(s.sql(liveOIDsSQL)).QueryRow(scanInto(&live.Database, &live.Table))
}

// QueryWithOIDs is like Query, and also returns the database's OIDs. With a pool, that takes no further round trip.
func (s *Store) QueryWithOIDs(ctx context.Context, q Querier, sql string, args []any, collect func(pgx.Rows) error) (live OIDs, err error) {
	if pool, ok := q.(*pgxpool.Pool); ok {
		err := poolRead(ctx, pool, func(b *pgx.Batch) {
			s.queueLiveOIDs(b, &live)
			b.Queue(sql, args...).Query(collect)
		})
		return live, err
	}

	if err := s.Query(ctx, q, sql, args, collect); err != nil {
		return OIDs{}, err
	}

	return s.liveOIDs(ctx, q)
}

// The table has one row. The order keeps forced plans from adding the cost of a sequential scan.
var originsSQL = register(`
select o.database_oid, o.table_oid, o.copied_at, coalesce(o.decision, '') from @database_origins o order by o.database_oid, o.table_oid`)

// queueOrigin reads the origin in the transaction of a claim. A staging database is often replaced under running workers.
func (s *Store) queueOrigin(b *pgx.Batch, origin *Origin) {
	var live OIDs
	s.queueLiveOIDs(b, &live)
	b.Queue(s.sql(originsSQL)).Query(func(rows pgx.Rows) (err error) {
		*origin, err = collectOrigin(rows, live)
		return err
	})
}

func (s *Store) readOrigin(ctx context.Context, q Querier, live OIDs) (origin Origin, err error) {
	err = query(ctx, q, s.sql(originsSQL), nil, func(rows pgx.Rows) (err error) {
		origin, err = collectOrigin(rows, live)
		return err
	})
	return origin, err
}

func collectOrigin(rows pgx.Rows, live OIDs) (Origin, error) {
	var origin Origin
	var stored OIDs
	targets := []any{&stored.Database, &stored.Table, timeScanner{&origin.CopiedAt}, (*string)(&origin.Decision)}
	_, err := pgx.ForEachRow(rows, targets, func() error {
		origin.Recorded = true
		origin.Foreign = origin.Foreign || stored != live
		return nil
	})
	if err != nil {
		return Origin{}, err
	}

	if origin.Foreign {
		return Origin{Foreign: true}, nil
	}
	return origin, nil
}

// readsOriginSQL tests whether the role may read the origin. A reporting role may not.
var readsOriginSQL = register(`select coalesce(has_table_privilege(to_regclass('@database_origins'), 'select'), false)`)

// Origin changes nothing. The result is zero if the role may not read it.
func (s *Store) Origin(ctx context.Context, pool *pgxpool.Pool) (Origin, error) {
	var readable bool
	if err := pool.QueryRow(ctx, s.sql(readsOriginSQL)).Scan(&readable); err != nil {
		return Origin{}, err
	}
	if !readable {
		return Origin{}, nil
	}

	var origin Origin
	err := poolRead(ctx, pool, func(b *pgx.Batch) { s.queueOrigin(b, &origin) })
	return origin, err
}

// ON CONFLICT needs the primary key, which pg_restore creates after it has loaded the table. A worker that runs during a restore
// thus cannot mistake the table for that of a new database. A restore of only the data lacks that protection.
var recordOriginSQL = register(`
with others as (
    delete from @database_origins o where o.database_oid <> $1::bigint or o.table_oid <> $2::bigint returning 1
)
insert into @database_origins as o (database_oid, table_oid, copied_at)
select $1::bigint, $2::bigint, max(t.now) from others, (select statement_timestamp() as now offset 0) t
on conflict (database_oid, table_oid) do update set copied_at = excluded.copied_at, decision = null, sweep_after = null
 where excluded.copied_at is not null`)

// recordOrigin stores the database's OIDs, and the time if it is a copy. tx must be a transaction.
func (s *Store) recordOrigin(ctx context.Context, tx Querier) (Origin, error) {
	live, err := s.liveOIDs(ctx, tx)
	if err != nil {
		return Origin{}, err
	}

	if _, err := tx.Exec(ctx, s.sql(recordOriginSQL), live.Database, live.Table); err != nil {
		return Origin{}, err
	}
	return s.readOrigin(ctx, tx, live)
}

// RecordOrigin returns the origin, and records it if nobody has yet.
func (s *Store) RecordOrigin(ctx context.Context, pool *pgxpool.Pool) (Origin, error) {
	var origin Origin
	if err := workerRead(ctx, pool, func(b *pgx.Batch) { s.queueOrigin(b, &origin) }); err != nil {
		return Origin{}, err
	}
	return s.ensureRecorded(ctx, pool, origin)
}

// ensureRecorded returns a zero origin with an error. Without RecordsOrigin, the database counts as an original until another
// process has recorded it.
func (s *Store) ensureRecorded(ctx context.Context, pool *pgxpool.Pool, origin Origin) (Origin, error) {
	if origin.Recorded {
		return origin, nil
	}
	if !s.RecordsOrigin {
		return Origin{Recorded: true}, nil
	}

	err := InTx(ctx, pool, func(tx Querier) (err error) {
		origin, err = s.recordOrigin(ctx, tx)
		return err
	})
	if err != nil {
		return Origin{}, err
	}
	return origin, nil
}

// copyHoldsSQL is true if work may wait without a due time. The lock orders that with DecideCopy, whose sweep would otherwise
// miss the work.
const copyHoldsSQL = `exists (
               select from @database_origins o where o.copied_at is not null and o.decision is null
                order by o.database_oid, o.table_oid for share skip locked)`

// heldUntilSQL is the due time of held work. If the decision has just been made, the next claim applies it.
const heldUntilSQL = `case when ` + copyHoldsSQL + ` then 'infinity' else statement_timestamp() + interval '1 second' end`

var holdNoticeSQL = register(`
update @notice_requests r set postponed = true, next_attempt_at = t.due, new_users = case when not $2::boolean then r.new_users end,
       opt_outs_kept = case when $3::boolean then true else r.opt_outs_kept end
  from (select ` + heldUntilSQL + ` as due offset 0) t where r.id = $1`)

var holdDeliveriesSQL = register(`
update @webhook_deliveries e set claim_token = null, locked_by = null, next_attempt_at = t.due
  from (select ` + heldUntilSQL + ` as due offset 0) t
 where e.id = any($1::uuid[]) and e.claim_token = $2`)

var cancelDeliveriesSQL = register(`
update @webhook_deliveries e
   set claim_token = null, locked_by = null, parked_at = statement_timestamp(), parked_reason = 'refused',
       last_error = 'not_sent: an operator cancelled what came with a copy of the database'
 where e.id = any($1::uuid[]) and e.claim_token = $2`)

// stopsDelivery also covers a new event about a copied job, such as its expiry. The tenant would get that from both databases.
func (o Origin) stopsDelivery(event *ClaimedEvent) bool {
	job := event.Delivery.JobID
	return event.CreatedAt.Before(o.stopsBefore()) || (job != uuid.Nil && o.StopsJob(job))
}

// stopCopiedDeliveries ends the claims of the deliveries that came with a copy, and returns the others.
func (s *Store) stopCopiedDeliveries(
	ctx context.Context, pool *pgxpool.Pool, origin Origin, token uuid.UUID, events []ClaimedEvent,
) ([]ClaimedEvent, error) {
	origin, err := s.ensureRecorded(ctx, pool, origin)
	if err != nil {
		return nil, err
	}

	var stopped []uuid.UUID
	own := events[:0]
	for i := range events {
		if origin.stopsDelivery(&events[i]) {
			stopped = append(stopped, events[i].ID)
		} else {
			own = append(own, events[i])
		}
	}
	if len(stopped) == 0 {
		return own, nil
	}

	stop := holdDeliveriesSQL
	if origin.Decision == CancelCopy {
		stop = cancelDeliveriesSQL
	}

	err = poolWrite(ctx, pool, func(b *pgx.Batch) { b.Queue(s.sql(stop), uuids(stopped), pgUUID(token)) })
	return own, err
}
