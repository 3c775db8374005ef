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
	"github.com/jackc/pgx/v5/pgtype"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/notifyq/notifyq/internal/wire/content"
)

// Archived is a job about to be deleted, with its related data.
type Archived struct {
	Job      Job
	Payload  []byte
	Attempts []Attempt
	Reports  []Report
	packed   bool
}

// UntakenError wraps an error from the archive callback.
type UntakenError struct{ Err error }

func (e *UntakenError) Error() string { return "not archived: " + e.Err.Error() }

func (e *UntakenError) Unwrap() error { return e.Err }

// Jobs are read by a separate statement after locking. A single statement's snapshot could predate the lock and expose
// data that was erased in between. Erasure locks the same rows.
var takeOldSQL = register(oldJobsSQL + `
select (select count(*) from walk), (select max(id::text)::uuid from walk), array(select mine.id from mine order by mine.id)`)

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

var deleteOldSQL = register(`
with mine as materialized (
    select o.id, o.status, o.redrive_count, o.reason from unnest($1::uuid[]) x (id) join @notification_outcomes o on o.id = any(array[x.id])
), outcome as (
    delete from @notification_outcomes o using mine where o.id = any(array[mine.id]) returning o.id
), attempt as (
    delete from @notification_attempts a using mine where a.id = any(array[mine.id])
), ` + deleteJobReportsSQL + `, ` + deleteNotificationsSQL + `
select count(*) from outcome`)

// ArchiveJobs is like PruneJobs, but first passes the jobs to take in the same transaction. Nothing is deleted if take
// fails.
func (s *Store) ArchiveJobs(ctx context.Context, pool *pgxpool.Pool, after uuid.UUID, keep time.Duration, limit int,
	take func(tx pgx.Tx, jobs []Archived) error,
) (done Pruned, err error) {
	err = InTx(ctx, pool, func(q Querier) error {
		var last pgtype.UUID
		var ids []pgtype.UUID
		err := q.QueryRow(ctx, s.sql(takeOldSQL), pgUUID(after), micros(keep), limit).Scan(&done.Read, &last, &ids)
		done.Last = last.Bytes
		if err != nil || len(ids) == 0 {
			return err
		}
		jobs, err := s.archived(ctx, q, ids)
		if err != nil {
			return err
		}
		n, err := s.unpackArchived(ctx, q, jobs)
		if err != nil {
			return err
		}
		if n < len(jobs) { // the next batch continues after the last job that fits
			jobs, done.Read, done.Last = jobs[:n], limit, jobs[n-1].Job.ID
			ids = ids[:slices.Index(ids, pgUUID(done.Last))+1]
		}
		tx, ok := q.(pgx.Tx)
		if !ok {
			return fmt.Errorf("%T is not a transaction", q)
		}
		if err := take(tx, jobs); err != nil {
			return &UntakenError{err}
		}
		return q.QueryRow(ctx, s.sql(deleteOldSQL), ids).Scan(&done.Deleted)
	})
	return done, err
}

// maxArchivedBytes ends a batch of packed jobs early.
const maxArchivedBytes = 8 << 20

// unpackArchived loads the payloads of the first n jobs. A job whose content is lost gets a null payload, because an
// error would stop retention permanently.
func (s *Store) unpackArchived(ctx context.Context, q Querier, jobs []Archived) (n int, err error) {
	for total := 0; n < len(jobs) && total < maxArchivedBytes; n++ {
		a := &jobs[n]
		if !a.packed {
			continue
		}
		a.Payload, err = s.unpack(ctx, q, a.Job.Tenant, a.Payload)
		if errors.Is(err, content.ErrMissing) {
			a.Payload = []byte("null")
		} else if err != nil {
			return 0, err
		}
		total += len(a.Payload)
	}
	return n, nil
}

// archived reads jobs with their attempts, the oldest first.
func (s *Store) archived(ctx context.Context, q Querier, ids []pgtype.UUID) ([]Archived, error) {
	found, err := collect(ctx, q, s.sql(archivedSQL), []any{ids}, func(row pgx.CollectableRow) (a Archived, err error) {
		err = row.Scan(append(a.Job.targets(), &a.Payload, &a.packed)...)
		return a, err
	})
	if err != nil {
		return nil, err
	}
	place := make(map[uuid.UUID]int, len(found))
	for i := range found {
		place[found[i].Job.ID] = i
	}
	reports, err := s.Reports(ctx, q, slices.Collect(maps.Keys(place))...)
	if err != nil {
		return nil, err
	}
	for _, r := range reports {
		a := &found[place[r.JobID]]
		a.Reports = append(a.Reports, r)
	}
	_, err = collect(ctx, q, s.sql(archivedAttemptsSQL), []any{ids}, func(row pgx.CollectableRow) (none struct{}, err error) {
		var id uuid.UUID
		var a Attempt
		err = row.Scan(append(a.targets(), &id)...)
		if i, ok := place[id]; ok {
			found[i].Attempts = append(found[i].Attempts, a)
		}
		return none, err
	})
	for i := range found {
		slices.SortFunc(found[i].Attempts, func(a, b Attempt) int {
			return cmp.Or(cmp.Compare(a.RedriveCount, b.RedriveCount), cmp.Compare(a.Number, b.Number))
		})
	}
	return found, err
}
