package store

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgtype"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/notifyq/notifyq/internal/wire/content"
	"github.com/notifyq/notifyq/notifyqtype"
)

// Pruned is the result of one retention batch.
type Pruned struct {
	Read    int
	Deleted int
	Last    uuid.UUID // cursor for the next batch
}

// IDs are time-ordered, and a job that finished before the cutoff was also created before it. Scanning the primary key
// up to the cutoff therefore finds all such jobs without an index on finished_at, which would slow every job. The scan
// skips jobs that were scheduled far ahead. The ID bound is built from the cutoff's milliseconds.
//
// A request's jobs stay while they are needed for its outcome. A primary or an item stays while its carrier, the fallback
// or digest, is in the queue or can be redriven, and while the event for either is still to be written. A carrier is deleted with the last of
// its requests or later. Those have lower IDs, so they are in the same batch or an earlier one. The fallbacks for a user's other
// devices count as carriers too.
//
// An archive reads the jobs in a later statement. This one's snapshot could predate the lock and expose data that was erased
// in between. Erasure locks the same rows.
var takeOldSQL = register(`
with walk as materialized (
    select o.id, {outlived} as old
      from @notification_outcomes o
     where o.id > $1
       and o.id < (lpad(to_hex(((extract(epoch from statement_timestamp()) * 1000000)::bigint - $2::bigint) / 1000), 12, '0') || repeat('0', 20))::uuid
     order by o.id
     limit $3
), ended as materialized (
    select o.id, o.status, o.redrive_count, o.reason, n.fallback_for, n.digest_size
      from walk join @notification_outcomes o on o.id = any(array[walk.id])
      left join lateral (select n.id, coalesce(n.fallback_id, n.digest_id) as carrier, n.fallback_for, n.digest_size,
                                case when n.fallback_id is not null then n.shared_fallbacks end as siblings
                           from @notifications n where n.id = walk.id and walk.old offset 0) n on true
     where walk.old and {outlived} and (n.id is not null or not `+rowsMayBeHiddenSQL+`)
       and not exists (select from @notification_queue q where q.id = any(n.carrier || n.siblings) offset 0)
       and not exists (select from @notification_outcomes c
                        where c.id = any(n.carrier || n.siblings) and c.status + 0 in ({failed}, {dead_lettered})
                          and c.finished_at >= statement_timestamp() - $2::bigint * interval '1 microsecond' offset 0)
       and not exists (select from @finished_jobs f where f.job_id = any(array[o.id, n.carrier]) offset 0)
       for update of o skip locked
), mine as materialized (
    select e.id, e.status, e.redrive_count, e.reason from ended e
     where (e.fallback_for is null or not exists (
               select from @notifications r where r.id = e.fallback_for and r.id not in (select id from ended) offset 0))
       and (e.digest_size is null or not exists (
               select from @notifications r where r.digest_id = e.id and r.id not in (select id from ended) offset 0))
)
select (select count(*) from walk), (select max(id::text)::uuid from walk), array(select mine.id from mine order by mine.id)`,
	"{outlived}", `greatest(o.finished_at, o.repeated_at) < statement_timestamp() - $2::bigint * interval '1 microsecond'`)

// Unpublished events get a copy of their notification's details, because their bodies must not change. A job's event IDs
// differ only in status and redrive count, so they can be enumerated.
var deleteOldSQL = register(`
with mine as materialized (
    select o.id, o.status, o.redrive_count, o.reason from unnest($1::uuid[]) x (id) join @notification_outcomes o on o.id = any(array[x.id])
), outcome as (
    delete from @notification_outcomes o using mine where o.id = any(array[mine.id]) returning o.id
), attempt as (
    delete from @notification_attempts a using mine where a.id = any(array[mine.id])
), ` + deleteJobReportsSQL + `, asked as (
    delete from @notifications n using mine where n.id = any(array[mine.id])
    returning n.id, n.tenant, n.channel, coalesce(n.masked_key, n.idempotency_key) as idempotency_key, n.group_name, n.category,
              n.user_id, n.recipient_key, ` + addressHashSQL + ` as address_hash, mine.status, mine.redrive_count,
              mine.reason = 'reported' as reported
), detached as (
    update @outbox_events e
       set tenant = n.tenant, channel = n.channel, idempotency_key = n.idempotency_key, group_name = n.group_name,
           category = n.category, user_id = n.user_id, recipient_key = nullif(n.recipient_key, ''), address_hash = n.address_hash
      from (select n.*, @event_id(n.id, s.status::smallint, r.number) as event
              from asked n, generate_series(0, n.redrive_count) r(number), generate_series({sent}, {dead_lettered}) s(status)
             where s.status = n.status or n.redrive_count > 0 or n.reported
            offset 0) n
     where e.id = any(array[n.event]) and coalesce(e.published_at, 'infinity') = 'infinity'
)
select count(*) from outcome`)

// PruneJobs scans up to limit jobs after the given ID and deletes each one that finished more than keep ago. The commit is
// asynchronous.
func (s *Store) PruneJobs(
	ctx context.Context, pool *pgxpool.Pool, after uuid.UUID, keep time.Duration, limit int,
) (Pruned, error) {
	var pruned Pruned
	err := onConn(ctx, pool, func(conn *pgx.Conn) error {
		var ids []pgtype.UUID
		take := &pgx.Batch{}
		queueBegin(take, conn, beginSQL, asyncWritePrelude)
		s.queueTakeOld(take, after, keep, limit, &pruned, &ids)

		if err := conn.SendBatch(ctx, take).Close(); err != nil {
			return rollBack(ctx, conn, err)
		}

		remove := &pgx.Batch{}
		s.queueDeleteOld(remove, ids, keep, &pruned)
		remove.Queue(commitSQL)

		if err := conn.SendBatch(ctx, remove).Close(); err != nil {
			return rollBack(ctx, conn, err)
		}
		return nil
	})
	return pruned, err
}

func (s *Store) queueTakeOld(b *pgx.Batch, after uuid.UUID, keep time.Duration, limit int, pruned *Pruned, ids *[]pgtype.UUID) {
	b.Queue(s.sql(takeOldSQL), pgUUID(after), micros(keep), limit).QueryRow(func(row pgx.Row) error {
		var last pgtype.UUID
		if err := row.Scan(&pruned.Read, &last, ids); err != nil {
			return err
		}

		pruned.Last = last.Bytes
		return nil
	})
}

func (s *Store) queueDeleteOld(b *pgx.Batch, ids []pgtype.UUID, keep time.Duration, pruned *Pruned) {
	if len(ids) == 0 {
		return
	}

	// Reports can still arrive after the jobs are deleted, and need their owners.
	if keep < OwnerRetention {
		b.Queue(s.sql(keepOwnersSQL), ids)
	}

	b.Queue(s.sql(releaseUnsentCopiesSQL), ids)
	b.Queue(s.sql(deleteOldSQL), ids).QueryRow(scanInto(&pruned.Deleted))
}

// Archived is a job about to be deleted, with its related data.
type Archived struct {
	Job      Job
	Payload  []byte
	Attempts []notifyqtype.Attempt
	Reports  []Report
	packed   bool
}

// ArchiveError wraps an error from the archive callback.
type ArchiveError struct{ Err error }

func (e *ArchiveError) Error() string { return "not archived: " + e.Err.Error() }

func (e *ArchiveError) Unwrap() error { return e.Err }

var archivedSQL = register(`
select` + jobColumns + `, ` + visiblePayloadSQL + `
  from unnest($1::uuid[]) x (id)
  join @notifications n on n.id = any(array[x.id])
  left join @notification_queue q on q.id = any(array[x.id])
  left join @notification_outcomes o on o.id = any(array[x.id])`)

// The successful attempt is derived from the outcome. An ORDER BY would make the planner scan the index from the start.
var archivedAttemptsSQL = register(`
select ` + attemptColumnsSQL + `, a.id
  from unnest($1::uuid[]) x (id)
  join @notification_attempts a on a.id = any(array[x.id])`)

// ArchiveJobs is like PruneJobs, but first passes the jobs to take in the same transaction, whose commit is durable. Nothing
// is deleted if take fails.
func (s *Store) ArchiveJobs(ctx context.Context, pool *pgxpool.Pool, after uuid.UUID, keep time.Duration, limit int,
	take func(tx pgx.Tx, jobs []Archived) error,
) (Pruned, error) {
	var pruned Pruned
	err := InTx(ctx, pool, func(q Querier) error {
		tx, ok := q.(pgx.Tx)
		if !ok {
			return fmt.Errorf("%T is not a transaction", q)
		}

		var ids []pgtype.UUID
		lock := &pgx.Batch{}
		s.queueTakeOld(lock, after, keep, limit, &pruned, &ids)

		if err := tx.SendBatch(ctx, lock).Close(); err != nil {
			return err
		}
		if len(ids) == 0 {
			return nil
		}

		n, err := s.archiveLocked(ctx, tx, ids, take)
		if err != nil {
			return err
		}

		// Not all payloads fit. Report a full batch, so that the next one continues after the last archived job.
		if n < len(ids) {
			ids = ids[:n]
			pruned.Read = limit
			pruned.Last = ids[n-1].Bytes
		}

		remove := &pgx.Batch{}
		s.queueDeleteOld(remove, ids, keep, &pruned)
		return tx.SendBatch(ctx, remove).Close()
	})
	return pruned, err
}

// archiveLocked passes the first n of the locked jobs to take.
func (s *Store) archiveLocked(
	ctx context.Context, tx pgx.Tx, ids []pgtype.UUID, take func(pgx.Tx, []Archived) error,
) (n int, err error) {
	jobs, err := s.readArchived(ctx, tx, ids)
	if err != nil {
		return 0, err
	}

	fit, err := s.unpackArchived(ctx, tx, jobs)
	if err != nil {
		return 0, err
	}

	n = len(ids)
	if fit < len(jobs) {
		n = slices.Index(ids, pgUUID(jobs[fit-1].Job.ID)) + 1
	}

	if err := take(tx, jobs[:fit]); err != nil {
		return 0, &ArchiveError{err}
	}
	return n, nil
}

// maxArchivedBytes ends a batch of packed jobs early.
const maxArchivedBytes = 8 << 20

// unpackArchived loads payloads up to maxArchivedBytes, and returns how many of the jobs fit. A job whose content is lost
// gets a null payload, because an error would stop retention permanently.
func (s *Store) unpackArchived(ctx context.Context, q Querier, jobs []Archived) (int, error) {
	var total int
	for i := range jobs {
		archived := &jobs[i]
		if !archived.packed {
			continue
		}

		payload, err := s.unpackPayload(ctx, q, archived.Job.Tenant, archived.Payload)
		if errors.Is(err, content.ErrMissing) {
			payload = []byte("null")
		} else if err != nil {
			return 0, err
		}
		archived.Payload = payload

		total += len(payload)
		if total >= maxArchivedBytes {
			return i + 1, nil
		}
	}

	return len(jobs), nil
}

// readArchived reads jobs with their attempts, the oldest first.
func (s *Store) readArchived(ctx context.Context, q Querier, ids []pgtype.UUID) ([]Archived, error) {
	jobs, err := collect(ctx, q, s.sql(archivedSQL), []any{ids}, func(row pgx.CollectableRow) (Archived, error) {
		var archived Archived
		err := archived.Job.scan(row, &archived.Payload, &archived.packed)
		return archived, err
	})
	if err != nil {
		return nil, err
	}

	indexOf := make(map[uuid.UUID]int, len(jobs))
	for i := range jobs {
		indexOf[jobs[i].Job.ID] = i
	}

	reports, err := s.Reports(ctx, q, slices.Collect(maps.Keys(indexOf))...)
	if err != nil {
		return nil, err
	}
	for _, r := range reports {
		job := &jobs[indexOf[r.JobID]]
		job.Reports = append(job.Reports, r)
	}

	attempts, err := s.attemptsByJob(ctx, q, ids)
	if err != nil {
		return nil, err
	}
	for i := range jobs {
		jobs[i].Attempts = attempts[jobs[i].Job.ID]
	}

	return jobs, nil
}

// attemptsByJob reads the attempts of each job, the oldest first.
func (s *Store) attemptsByJob(ctx context.Context, q Querier, ids []pgtype.UUID) (map[uuid.UUID][]notifyqtype.Attempt, error) {
	byJob := make(map[uuid.UUID][]notifyqtype.Attempt, len(ids))
	err := query(ctx, q, s.sql(archivedAttemptsSQL), []any{ids}, func(rows pgx.Rows) error {
		var id uuid.UUID
		var attempt notifyqtype.Attempt
		_, err := pgx.ForEachRow(rows, append(attemptTargets(&attempt), &id), func() error {
			byJob[id] = append(byJob[id], attempt)
			return nil
		})
		return err
	})
	if err != nil {
		return nil, err
	}

	for _, attempts := range byJob {
		slices.SortFunc(attempts, func(a, b notifyqtype.Attempt) int {
			return cmp.Or(cmp.Compare(a.RedriveCount, b.RedriveCount), cmp.Compare(a.Number, b.Number))
		})
	}
	return byJob, nil
}

var pruneEventsSQL = register(`
with walk as materialized (
    select e.id, e.published_at < statement_timestamp() - $2::bigint * interval '1 microsecond' as old
      from @outbox_events e
     where e.id > $1
       and e.id < (lpad(to_hex(((extract(epoch from statement_timestamp()) * 1000000)::bigint - $2::bigint) / 1000), 12, '0') || repeat('0', 20))::uuid
     order by e.id
     limit $3
), gone as (
    delete from @outbox_events e
     using (select e.id from walk join @outbox_events e on e.id = any(array[walk.id]) where walk.old for update of e skip locked) mine
     where e.id = any(array[mine.id])
    returning e.id
)
select (select count(*) from walk), (select count(*) from gone), (select max(id::text)::uuid from walk)`)

// Failed and paused redrives are kept, because an operator can resume them.
var pruneRedrivesSQL = register(`
with walk as materialized (
    select r.id, r.ended_at < statement_timestamp() - $2::bigint * interval '1 microsecond' as old
      from @redrives r
     where r.id > $1
       and r.id < (lpad(to_hex(((extract(epoch from statement_timestamp()) * 1000000)::bigint - $2::bigint) / 1000), 12, '0') || repeat('0', 20))::uuid
     order by r.id
     limit $3
), gone as (
    delete from @redrives r using walk where walk.old and r.id = any(array[walk.id]) returning r.id
)
select (select count(*) from walk), (select count(*) from gone), (select max(id::text)::uuid from walk)`)

// PruneRedrives deletes redrives that ended longer than keep ago.
func (s *Store) PruneRedrives(
	ctx context.Context, pool *pgxpool.Pool, after uuid.UUID, keep time.Duration, limit int,
) (Pruned, error) {
	return s.prune(ctx, pool, s.sql(pruneRedrivesSQL), after, keep, limit)
}

// The cursor holds an entry's ID in its last eight bytes; see operationID. Entries that are still read stay: the declarations of
// package users, the reason of a current pause, and the pace of a redrive. Skipping locked rows would need the UPDATE privilege.
var pruneAuditSQL = register(`
with walk as materialized (
    select o.id, greatest(o.at, o.paced_until) < statement_timestamp() - $2::bigint * interval '1 microsecond' and o.actor <> 'users.Open'
           and not exists (select from @channel_states c
                            where c.channel = o.channel and o.what = 'pause' and c.paused_at is not null offset 0) as old
      from @operations o
     where o.id > ('x' || right(replace($1::uuid::text, '-', ''), 16))::bit(64)::bigint
       and o.id < ((extract(epoch from statement_timestamp()) * 1000000)::bigint - $2::bigint) << 11
     order by o.id
     limit $3
), gone as (
    delete from @operations o using walk where walk.old and o.id = any(array[walk.id]) returning o.id
)
select (select count(*) from walk), (select count(*) from gone), (select lpad(to_hex(max(id)), 32, '0')::uuid from walk)`)

// PruneAudit deletes audit entries that are older than keep.
func (s *Store) PruneAudit(
	ctx context.Context, pool *pgxpool.Pool, after uuid.UUID, keep time.Duration, limit int,
) (Pruned, error) {
	return s.prune(ctx, pool, s.sql(pruneAuditSQL), after, keep, limit)
}

// AuditIsProtected reports whether the role is known to lack the privilege for PruneAudit.
func (s *Store) AuditIsProtected(ctx context.Context, pool *pgxpool.Pool) bool {
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()

	// A limit of 0 deletes nothing, but the server still checks the privilege.
	_, err := s.PruneAudit(ctx, pool, uuid.Nil, 0, 0)
	return Code(err) == noPrivilegeCode
}

// PruneEvents deletes events published more than keep ago. It never deletes unpublished events.
func (s *Store) PruneEvents(
	ctx context.Context, pool *pgxpool.Pool, after uuid.UUID, keep time.Duration, limit int,
) (Pruned, error) {
	return s.prune(ctx, pool, s.sql(pruneEventsSQL), after, keep, limit)
}

// IDs do not show when events were parked, so this scans all parked events, which are few. Rechecking parked_at
// protects concurrently redriven events; the recheck is written so that it cannot use an index.
var pruneParkedSQL = register(`
with walk as materialized (
    select e.id, e.order_key is null and e.parked_at < statement_timestamp() - $2::bigint * interval '1 microsecond' as old
      from @outbox_events e
     where e.parked_at is not null and e.id > $1
     order by e.id
     limit $3
), gone as (
    delete from @outbox_events e
     using (select e.id from walk join @outbox_events e on e.id = any(array[walk.id])
             where walk.old and coalesce(e.parked_at, 'infinity') < statement_timestamp() - $2::bigint * interval '1 microsecond'
               for update of e skip locked) mine
     where e.id = any(array[mine.id])
    returning e.id
)
select (select count(*) from walk), (select count(*) from gone), (select max(id::text)::uuid from walk)`)

// PruneParked deletes events that were parked longer than keep ago. It spares ordered events, whose successors would overtake them.
func (s *Store) PruneParked(
	ctx context.Context, pool *pgxpool.Pool, after uuid.UUID, keep time.Duration, limit int,
) (Pruned, error) {
	return s.prune(ctx, pool, s.sql(pruneParkedSQL), after, keep, limit)
}

// A service's own events can have arbitrary IDs, so this scans by publication time from the previous cursor.
var pruneOwnEventsSQL = register(`
with mine as materialized (
    select e.id, e.published_at from @outbox_events e
     where e.topic is not null and e.published_at >= $1::timestamptz
       and e.published_at < statement_timestamp() - $2::bigint * interval '1 microsecond'
     order by e.published_at limit $3 for update skip locked
), gone as (
    delete from @outbox_events e using mine where e.id = any(array[mine.id]) returning e.id
)
select (select count(*) from gone), (select max(published_at) from mine)`)

// PruneOwnEvents is PruneEvents for a service's own events. It starts at from and returns the next cursor as last. It also
// deletes expired discards.
func (s *Store) PruneOwnEvents(
	ctx context.Context, pool *pgxpool.Pool, from time.Time, keep time.Duration, limit int,
) (deleted int, last time.Time, err error) {
	return pruneFrom(ctx, pool, s.sql(pruneOwnEventsSQL), from, keep, limit, s.sql(pruneDiscardsSQL))
}

// pruneFrom runs a deletion that scans an index on a time. The cursor skips the entries of the rows that are already
// deleted, which an old snapshot keeps.
func pruneFrom(
	ctx context.Context, pool *pgxpool.Pool, sql string, from time.Time, keep time.Duration, limit int, also ...string,
) (deleted int, last time.Time, err error) {
	err = poolWriteAsync(ctx, pool, func(b *pgx.Batch) {
		b.Queue(sql, cursorTime(Cursor{At: from}), micros(keep), limit).QueryRow(scanInto(&deleted, timeScanner{&last}))
		for _, other := range also {
			b.Queue(other)
		}
	})
	if err != nil {
		return 0, from, err
	}
	if deleted == 0 {
		return 0, from, nil
	}

	return deleted, last, nil
}

// The recheck of reserved_at is written so that it cannot use an index. PostgreSQL 18 would otherwise skip-scan all of
// rate_limit_reservations_key.
var pruneReservationsSQL = register(`
with walk as materialized (
    select r.job_id as id, r.reserved_at < statement_timestamp() - $2::bigint * interval '1 microsecond' as old
      from @rate_limit_reservations r
     where r.job_id > $1
       and r.job_id < (lpad(to_hex(((extract(epoch from statement_timestamp()) * 1000000)::bigint - $2::bigint) / 1000), 12, '0') || repeat('0', 20))::uuid
     order by r.job_id
     limit $3
), gone as (
    delete from @rate_limit_reservations r
     using (select r.job_id from walk join @rate_limit_reservations r on r.job_id = any(array[walk.id])
             where walk.old and r.reserved_at + $2::bigint * interval '1 microsecond' < statement_timestamp()
               for update of r skip locked) mine
     where r.job_id = any(array[mine.job_id])
    returning r.job_id
)
select (select count(*) from walk), (select count(*) from gone), (select max(id::text)::uuid from walk)`)

// PruneReservations deletes reservations that have left every window of length keep.
func (s *Store) PruneReservations(
	ctx context.Context, pool *pgxpool.Pool, after uuid.UUID, keep time.Duration, limit int,
) (Pruned, error) {
	return s.prune(ctx, pool, s.sql(pruneReservationsSQL), after, keep, limit)
}

// Cursors are useful for one second; see claimSQL. Rows are matched on the whole key, because without statistics
// PostgreSQL 14 searched by channel alone.
var pruneCursorsSQL = register(`
with old as materialized (
    select o.channel, o.priority, o.marked_at, o.id from @claim_marks o
     where o.marked_at < statement_timestamp() - interval '1 minute' limit $1
)
delete from @claim_marks m using old o
 where (m.channel, m.priority, m.marked_at, m.id) >= (o.channel, o.priority, o.marked_at, o.id)
   and (m.channel, m.priority, m.marked_at, m.id) <= (o.channel, o.priority, o.marked_at, o.id)`)

// PruneCursors deletes up to limit obsolete claim cursors.
func (s *Store) PruneCursors(ctx context.Context, pool *pgxpool.Pool, limit int) (deleted int, err error) {
	return deleteUpTo(ctx, pool, s.sql(pruneCursorsSQL), limit)
}

func deleteUpTo(ctx context.Context, pool *pgxpool.Pool, sql string, limit int) (deleted int, err error) {
	err = poolWrite(ctx, pool, func(b *pgx.Batch) {
		b.Queue(sql, limit).Exec(func(tag pgconn.CommandTag) error {
			deleted = int(tag.RowsAffected())
			return nil
		})
	})
	return deleted, err
}

func (s *Store) prune(
	ctx context.Context, pool *pgxpool.Pool, sql string, after uuid.UUID, keep time.Duration, limit int,
) (Pruned, error) {
	var p Pruned
	err := poolWriteAsync(ctx, pool, func(b *pgx.Batch) {
		b.Queue(sql, pgUUID(after), micros(keep), limit).QueryRow(func(row pgx.Row) error {
			var last pgtype.UUID
			if err := row.Scan(&p.Read, &p.Deleted, &last); err != nil {
				return err
			}

			p.Last = last.Bytes
			return nil
		})
	})
	return p, err
}
