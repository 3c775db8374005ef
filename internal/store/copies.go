package store

// This file finds out whether the database is a copy, and holds back what the copy has brought along. Package
// internal/policy/copied has the design.

import (
	"context"
	"slices"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgtype"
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

// Origin says whether the database is a copy.
type Origin struct {
	// Recorded is false until RecordOrigin has run in this database. The fields after Foreign are then zero.
	Recorded bool
	Foreign  bool // workers have run in another database, and this is its copy

	CopiedAt time.Time // zero in an original, and after a release
	Decision CopyDecision

	isMarked bool // false if only a release without marks has recorded it
}

// Holds reports whether older work waits for a decision.
func (o Origin) Holds() bool { return !o.CopiedAt.IsZero() && o.Decision == "" }

// HoldsBeside is like Holds, and is also true for a copy that its first worker will record. A worker that runs without recording
// it has a list of allowed recipients, and holds nothing.
func (o Origin) HoldsBeside(workers []KnownWorker) bool {
	return o.Holds() || (o.Foreign && !slices.ContainsFunc(workers, func(w KnownWorker) bool { return w.Alive }))
}

// isUndecided is like Holds, and is also true for a copy that nobody has recorded.
func (o Origin) isUndecided() bool { return o.Foreign || o.Holds() }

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

// The table has one row. The order keeps forced plans from adding the cost of a sequential scan.
var originsSQL = register(`
select o.database_oid, o.table_oid, o.copied_at, coalesce(o.decision, ''),
       (select bool_or(m.copied) from ` + marksSQL + ` m where m.database_oid = o.database_oid and m.table_oid = o.table_oid)
  from @database_origins o order by o.database_oid, o.table_oid`)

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

func (s *Store) readLiveOrigin(ctx context.Context, q Querier) (Origin, error) {
	live, err := s.liveOIDs(ctx, q)
	if err != nil {
		return Origin{}, err
	}
	return s.readOrigin(ctx, q, live)
}

func collectOrigin(rows pgx.Rows, live OIDs) (Origin, error) {
	var origin Origin
	var stored OIDs
	var markCopied pgtype.Bool
	targets := []any{&stored.Database, &stored.Table, timeScanner{&origin.CopiedAt}, (*string)(&origin.Decision), &markCopied}
	_, err := pgx.ForEachRow(rows, targets, func() error {
		origin.Recorded = true
		origin.Foreign = origin.Foreign || stored != live || markCopied.Bool
		origin.isMarked = markCopied.Valid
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
var readsOriginSQL = register(`
select coalesce(has_table_privilege(to_regclass('@database_origins'), 'select') and has_table_privilege(to_regclass('@database_marks'), 'select'), false)`)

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

// Requests and deliveries have no index by age. A delivery is also held if it is newer, but about an older job.
var olderWorkSQL = register(`
select (select true from @notification_queue q where q.id < $1::uuid order by q.id limit 1) is not null
    or (select true from @notice_requests r where r.ended_at is null and not r.postponed and r.created_at < $2::timestamptz
         order by r.priority, r.tenant, r.next_attempt_at limit 1) is not null
    or (select true from @notice_requests r where r.ended_at is null and r.postponed and r.created_at < $2::timestamptz
         order by r.next_attempt_at limit 1) is not null
    or (select true from @webhook_deliveries e
         where e.published_at is null and e.parked_at is null and (e.created_at < $2::timestamptz or e.job_id < $1::uuid)
         order by e.next_attempt_at, e.id limit 1) is not null`)

// CopyHasWork reports whether the database is an undecided copy, in which older work waits.
func (s *Store) CopyHasWork(ctx context.Context, pool *pgxpool.Pool, origin Origin) (waits bool, err error) {
	if !origin.isUndecided() {
		return false, nil
	}

	err = poolRead(ctx, pool, func(b *pgx.Batch) {
		b.Queue(s.sql(olderWorkSQL), pgUUID(origin.FirstOwnJob()), origin.stopsBefore()).QueryRow(scanInto(&waits))
	})
	return waits, err
}

// The insert locks the row even if it changes nothing.
var recordOriginSQL = register(`
with others as (
    delete from @database_origins o where o.database_oid <> $1::bigint or o.table_oid <> $2::bigint returning 1
)
insert into @database_origins as o (database_oid, table_oid, copied_at)
select $1::bigint, $2::bigint, max(t.now) from others, (select statement_timestamp() as now offset 0) t
on conflict (database_oid, table_oid) do update set copied_at = excluded.copied_at, decision = null, sweep_after = null
 where excluded.copied_at is not null`)

var recordCopySQL = register(`update @database_origins o set copied_at = statement_timestamp(), decision = null, sweep_after = null`)

// recordOrigin stores the database's OIDs and its mark, and the time if it is a copy. tx must be a transaction.
func (s *Store) recordOrigin(ctx context.Context, tx Querier) (Origin, error) {
	if _, err := s.checkRestored(ctx, tx); err != nil {
		return Origin{}, err
	}

	live, err := s.liveOIDs(ctx, tx)
	if err != nil {
		return Origin{}, err
	}
	if _, err := tx.Exec(ctx, s.sql(recordOriginSQL), live.Database, live.Table); err != nil {
		return Origin{}, err
	}

	origin, err := s.readOrigin(ctx, tx, live)
	if err != nil {
		return Origin{}, err
	}
	if origin.isMarked {
		return origin, nil
	}

	if origin.Foreign { // only by its mark
		if _, err := tx.Exec(ctx, s.sql(recordCopySQL)); err != nil {
			return Origin{}, err
		}
	}
	if err := s.writeMark(ctx, tx, live); err != nil {
		return Origin{}, err
	}
	return s.readOrigin(ctx, tx, live)
}

func (s *Store) recordOriginInTx(ctx context.Context, pool *pgxpool.Pool) (origin Origin, err error) {
	err = InTx(ctx, pool, func(tx Querier) (err error) {
		origin, err = s.recordOrigin(ctx, tx)
		return err
	})
	if err != nil {
		return Origin{}, err
	}
	return origin, nil
}

func (s *Store) workerOrigin(ctx context.Context, pool *pgxpool.Pool) (origin Origin, err error) {
	err = workerRead(ctx, pool, func(b *pgx.Batch) { s.queueOrigin(b, &origin) })
	return origin, err
}

// RecordOrigin returns the origin, and records it if nobody has yet.
func (s *Store) RecordOrigin(ctx context.Context, pool *pgxpool.Pool) (Origin, error) {
	origin, err := s.workerOrigin(ctx, pool)
	if err != nil {
		return Origin{}, err
	}

	if s.RecordsOrigin && !origin.isMarked {
		return s.recordOriginInTx(ctx, pool)
	}
	return s.ensureRecorded(ctx, pool, origin)
}

// RecordCopy records the origin only if the database is a copy. It returns a *RestoreError if that is not yet known.
func (s *Store) RecordCopy(ctx context.Context, pool *pgxpool.Pool) error {
	if err := s.CheckRestored(ctx, pool); err != nil {
		return err
	}

	origin, err := s.Origin(ctx, pool)
	if err != nil {
		return err
	}
	if !origin.Foreign {
		return nil
	}

	_, err = s.recordOriginInTx(ctx, pool)
	return err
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
	return s.recordOriginInTx(ctx, pool)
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
