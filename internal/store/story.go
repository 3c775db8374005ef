package store

import (
	"context"
	"slices"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
)

// storyCap limits a job's history to the latest operations and events.
const storyCap = 100

// Operation is an operator's action on a job.
type Operation struct {
	At   time.Time
	What string
	By   By
}

var jobOperationsSQL = register(`
select o.at, o.what, o.actor, o.reason from @operations o where o.job_id = $1 order by o.id desc limit $2`)

// An operation's ID starts with its time, which a bulk action also stores in its jobs; see operationID.
var bulkOperationSQL = register(`
select o.actor, o.reason from @operations o
 where o.id >= $1::bigint and o.id < $1::bigint + 2048 and o.at = $2 and o.what = $3 limit 2`)

// Operations returns the operator actions on a job, oldest first. ok is false if the job does not exist. Bulk actions
// have no per-job row, so only the latest of each kind is found, by its timestamp.
func (s *Store) Operations(ctx context.Context, pool *pgxpool.Pool, id uuid.UUID, tenant *string) (done []Operation, ok bool, err error) {
	var job Job
	err = pinnedRead(ctx, pool, func(b *pgx.Batch) {
		each(b, s.sql(jobsSQL), []any{uuids([]uuid.UUID{id}), tenant}, func(row pgx.CollectableRow) error {
			ok = true
			return row.Scan(job.targets()...)
		})
		each(b, s.sql(jobOperationsSQL), []any{pgUUID(id), storyCap}, func(row pgx.CollectableRow) error {
			var o Operation
			err := row.Scan(moment{&o.At}, &o.What, &o.By.Actor, &o.By.Reason)
			done = append(done, o)
			return err
		})
	})
	if err != nil || !ok {
		return nil, false, err
	}
	isLastRedrive := func(o Operation) bool { return o.What == "redrive" && o.At.Equal(job.LastRedrivenAt) }
	if !job.LastRedrivenAt.IsZero() && !slices.ContainsFunc(done, isLastRedrive) {
		by, _, err := s.bulkOperation(ctx, pool, "redrive_many", job.LastRedrivenAt)
		if err != nil {
			return nil, false, err
		}
		done = append(done, Operation{At: job.LastRedrivenAt, What: "redrive_many", By: by})
	}
	cancelled := slices.ContainsFunc(done, func(o Operation) bool { return o.What == "cancel" })
	if job.Status == StatusCancelled && job.Reason != "erased" && !cancelled && len(done) < storyCap {
		by, found, err := s.bulkOperation(ctx, pool, "cancel_many", job.FinishedAt)
		if err != nil {
			return nil, false, err
		}
		if found { // workers and replacements also cancel jobs
			done = append(done, Operation{At: job.FinishedAt, What: "cancel_many", By: by})
		}
	}
	slices.Reverse(done)
	slices.SortStableFunc(done, func(a, b Operation) int { return a.At.Compare(b.At) })
	return done[max(0, len(done)-storyCap):], true, nil
}

// bulkOperation returns the actor and reason of the bulk action at the given time, if it is unambiguous. ok is false if
// there was no such action.
func (s *Store) bulkOperation(ctx context.Context, pool *pgxpool.Pool, what string, at time.Time) (by By, ok bool, err error) {
	var found []By
	err = pinnedRead(ctx, pool, func(b *pgx.Batch) {
		each(b, s.sql(bulkOperationSQL), []any{at.UnixMicro() << 11, stored(at), what}, func(row pgx.CollectableRow) error {
			var by By
			err := row.Scan(&by.Actor, &by.Reason)
			found = append(found, by)
			return err
		})
	})
	if len(found) == 1 {
		by = found[0]
	}
	return by, len(found) > 0, err
}

// PastEvent is an event for one of a job's outcomes, including outcomes before a redrive.
type PastEvent struct {
	JobEvent
	Status       int16
	RedriveCount int32
	CreatedAt    time.Time
	LastError    string
}

// Events are not indexed by job. Their IDs can be computed, because a job finishes once per redrive, in one of three
// statuses.
// A report can add a sent event after a failure with the same redrive count, so SENT sorts last.
var jobEventsSQL = register(`
with job as materialized (
    select q.redrive_count as redrives from @notification_queue q where q.id = $1
    union all
    select o.redrive_count from @notification_outcomes o where o.id = $1
)
select e.id, e.status, e.redrive_count, e.created_at, coalesce(e.last_error, ''),
       e.published_at, e.parked_at, e.next_attempt_at, e.failure_count, coalesce(e.parked_reason, ''), coalesce(e.endpoint, '')
  from job
 cross join lateral generate_series(greatest(job.redrives - $2::integer + 1, 0), job.redrives) redrive(number)
 cross join (values ({sent}::smallint), ({failed}::smallint), ({dead_lettered}::smallint)) ended(status)
  join @outbox_events e on e.id = any(array[@event_id($1, ended.status, redrive.number)]) and e.job_id is not null
 order by e.redrive_count, e.status desc`)

// JobEvents reads the events of a job, oldest first; ok is false if there is no such job.
func (s *Store) JobEvents(ctx context.Context, pool *pgxpool.Pool, id uuid.UUID, tenant *string) (events []PastEvent, ok bool, err error) {
	err = pinnedRead(ctx, pool, func(b *pgx.Batch) {
		each(b, s.sql(jobsSQL), []any{uuids([]uuid.UUID{id}), tenant}, func(pgx.CollectableRow) error {
			ok = true
			return nil
		})
		each(b, s.sql(jobEventsSQL), []any{pgUUID(id), storyCap}, func(row pgx.CollectableRow) error {
			var e PastEvent
			err := row.Scan((*[16]byte)(&e.ID), &e.Status, &e.RedriveCount, moment{&e.CreatedAt}, &e.LastError,
				moment{&e.PublishedAt}, moment{&e.ParkedAt}, moment{&e.NextAttemptAt}, &e.Failures, &e.Reason, &e.Endpoint)
			events = append(events, e)
			return err
		})
	})
	if !ok {
		events = nil
	}
	return events, ok, err
}

var noteRevealSQL = register(`
with seen as materialized (
    select n.tenant, n.id from @notifications n where n.id = $1 and ($2::text is null or n.tenant is not distinct from $2)
)
insert into @operations (id, what, tenant, job_id, actor, reason) overriding system value
select {operation_id}, 'reveal', tenant, id, $3, $4 from seen`)

var revealSQL = register(`
select` + jobColumns + `, ` + visiblePayloadSQL + `
  from @notifications n
  left join @notification_queue q on q.id = n.id
  left join @notification_outcomes o on o.id = n.id
 where n.id = $1`)

// Revealed is a job with its payload.
type Revealed struct {
	Job     Job
	Payload []byte
}

// Reveal writes an audit record and returns the job, if it exists. Do not display the result until q has committed.
func (s *Store) Reveal(ctx context.Context, q Querier, id uuid.UUID, tenant *string, by By) ([]Revealed, error) {
	tag, err := q.Exec(ctx, s.sql(noteRevealSQL), pgUUID(id), tenant, by.Actor, by.Reason)
	if err != nil || tag.RowsAffected() == 0 {
		return nil, err
	}
	var packed bool
	found, err := collect(ctx, q, s.sql(revealSQL), []any{pgUUID(id)}, func(row pgx.CollectableRow) (Revealed, error) {
		var r Revealed
		err := row.Scan(append(r.Job.targets(), &r.Payload, &packed)...)
		return r, err
	})
	if err == nil && packed {
		found[0].Payload, err = s.unpack(ctx, q, found[0].Job.Tenant, found[0].Payload)
	}
	return found, err
}
