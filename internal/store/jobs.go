package store

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/notifyq/notifyq/notifyqtype"
)

// Job is a job's current state, with the fields that callers do not see. Pass it to them through package jobs, which masks
// the key of an erased job and redacts it for tenants.
type Job struct {
	notifyqtype.Job
	WaitsFor      string    // see Waiting
	FinishedAt    time.Time // whichever terminal status the job has
	PrivateReason bool      // tenants do not see Reason

	// These are documented on Options.
	Templated      bool
	Transit        time.Duration
	SharedFallback uuid.UUID
	Withdrawn      string
}

// Options returns the job's options in the form that the engine uses.
func (j *Job) Options() *Options {
	return &Options{
		Group:           j.Group,
		Category:        j.Category,
		TimeZone:        j.TimeZone,
		Sensitive:       j.Sensitive,
		User:            j.User,
		Templated:       j.Templated,
		Transit:         j.Transit,
		DigestKey:       j.Digest.Key,
		DigestWindow:    j.Digest.Window,
		DigestID:        j.DigestID,
		DigestSize:      j.DigestSize,
		FallbackStarted: j.FallbackStarted,
		FallbackID:      j.FallbackID,
		FallbackFor:     j.FallbackFor,
		SharedFallback:  j.SharedFallback,
		Withdrawn:       j.Withdrawn,
	}
}

func (j *Job) setOptions(o *Options) {
	j.Group = o.Group
	j.Category = o.Category
	j.TimeZone = o.TimeZone
	j.Sensitive = o.Sensitive
	j.User = o.User
	j.Templated = o.Templated
	j.Transit = o.Transit
	j.Digest.Key = o.DigestKey
	j.Digest.Window = o.DigestWindow
	j.DigestID = o.DigestID
	j.DigestSize = o.DigestSize
	j.FallbackStarted = o.FallbackStarted
	j.FallbackID = o.FallbackID
	j.FallbackFor = o.FallbackFor
	j.SharedFallback = o.SharedFallback
	j.Withdrawn = o.Withdrawn
}

// jobColumns reads a job from its three tables. Each transition is one statement, so a job is never seen halfway
// between tables.
var jobColumns = `
       n.id, coalesce(o.status, q.status, {pending}), n.tenant, coalesce(n.masked_key, n.idempotency_key), n.recipient, n.channel, n.priority,
       coalesce(o.attempt_count, q.attempt_count, 0), coalesce(o.max_attempts, q.max_attempts, n.max_attempts),
       coalesce(o.redrive_count, q.redrive_count, 0), coalesce(o.reconciliation_granted, q.reconciliation_granted, false),
       coalesce(o.last_error, q.last_error, ''), coalesce(o.reason, ''), coalesce(o.provider_id, ''), coalesce(q.locked_by, ''),
       coalesce(o.error_code, q.error_code, ''), coalesce(o.provider, q.provider, ''), coalesce(o.warning, ''), o.private_reason is true,
       ` + optionsSQL + `, coalesce(q.waits_for, ''), coalesce(n.delivery_state, ''), n.delivery_state_at,
       n.scheduled_at, q.next_attempt_at, n.expires_at, q.leased_until, o.finished_at,
       coalesce(o.last_redriven_at, q.last_redriven_at), n.erased_at, n.created_at, coalesce(o.finished_at, q.updated_at, n.created_at)`

// joinJobStateSQL looks up the queue row and the outcome of each job n. With "=", the planner may scan a queue that it
// believes to be empty; see forcePlansSQL.
const joinJobStateSQL = `
  left join @notification_queue q on q.id = any(array[n.id])
  left join @notification_outcomes o on o.id = any(array[n.id])`

// GREATEST cannot use an index, which stops the planner from scanning all of a tenant's jobs.
var jobsSQL = register(`
select` + jobColumns + `
  from @notifications n` + joinJobStateSQL + `
 where n.id = any($1::uuid[]) and ($2::text is null or greatest(n.tenant) = $2)`)

var jobByKeySQL = register(`
select` + jobColumns + `
  from @notifications n` + joinJobStateSQL + `
 where n.tenant = $1 and n.idempotency_key = $2`)

// Without the CTE, the planner would avoid the sort by scanning the primary key.
var jobsByKeySQL = register(`
with found as materialized (
    select n.id from @notifications n where n.idempotency_key = $1
)
select` + jobColumns + `
  from found f
  join @notifications n on n.id = any(array[f.id])` + joinJobStateSQL + `
 order by f.id desc
 limit 1000`)

// Keys sort bytewise, so a prefix is an index range. The inner limit bounds the scan when filtering by tenant.
var jobsByPrefixSQL = register(`
with found as materialized (
    select k.*
      from (select n.id, n.idempotency_key, n.tenant from @notifications n where n.idempotency_key >= $1 and n.idempotency_key < $2
             order by n.idempotency_key, n.tenant limit 10000) k
     where $3::text is null or k.tenant = $3
     limit 50
)
select` + jobColumns + `
  from found f
  join @notifications n on n.id = any(array[f.id])` + joinJobStateSQL + `
 order by f.idempotency_key, f.tenant`)

// Jobs returns jobs by ID, in any order. A nil tenant means all tenants.
func (s *Store) Jobs(ctx context.Context, q Querier, tenant *string, ids ...uuid.UUID) ([]Job, error) {
	return s.collectJobs(ctx, q, s.sql(jobsSQL), uuids(ids), tenant)
}

// JobByKey returns the job with an idempotency key, if any.
func (s *Store) JobByKey(ctx context.Context, q Querier, tenant, key string) ([]Job, error) {
	return s.collectJobs(ctx, q, s.sql(jobByKeySQL), tenant, key)
}

// JobsByKey returns all tenants' jobs with an idempotency key, newest first.
func (s *Store) JobsByKey(ctx context.Context, q Querier, key string) ([]Job, error) {
	return s.collectJobs(ctx, q, s.sql(jobsByKeySQL), key)
}

// JobsByPrefix returns the first 50 jobs whose keys start with prefix, in key order. A nil tenant means all tenants.
func (s *Store) JobsByPrefix(ctx context.Context, q Querier, prefix string, tenant *string) ([]Job, error) {
	return s.collectJobs(ctx, q, s.sql(jobsByPrefixSQL), prefix, prefix+"\U0010ffff", tenant)
}

var allRecipientsSQL = register(`select n.id, n.recipient, n.recipient_key, coalesce(n.user_id, '') from @notifications n`)

// JobsByRecipient returns the jobs whose recipient, recipient key or user matches. It reads the whole table, so it is only for
// notifyqtest.
func (s *Store) JobsByRecipient(ctx context.Context, q Querier, matches func(recipient, key, user string) bool) ([]Job, error) {
	var ids []uuid.UUID
	err := query(ctx, q, s.sql(allRecipientsSQL), nil, func(rows pgx.Rows) error {
		var id uuid.UUID
		var recipient, key, user string
		_, err := pgx.ForEachRow(rows, []any{&id, &recipient, &key, &user}, func() error {
			if matches(recipient, key, user) {
				ids = append(ids, id)
			}
			return nil
		})
		return err
	})
	if err != nil {
		return nil, err
	}

	return s.Jobs(ctx, q, nil, ids...)
}

func (s *Store) collectJobs(ctx context.Context, q Querier, sql string, args ...any) ([]Job, error) {
	return collectWithForcedPlan(ctx, s, q, sql, args, func(row pgx.CollectableRow) (Job, error) {
		var j Job
		err := j.scan(row)
		return j, err
	})
}

// scan reads jobColumns into a zero Job, and any further columns into extra.
func (j *Job) scan(row pgx.Row, extra ...any) error {
	var status int16
	var options Options
	targets := []any{
		&j.ID,
		&status,
		&j.Tenant,
		&j.IdempotencyKey,
		&j.Recipient,
		(*string)(&j.Channel),
		(*int)(&j.Priority),
		&j.AttemptCount,
		&j.MaxAttempts,
		&j.RedriveCount,
		&j.ReconciliationGranted,
		&j.LastError,
		&j.Reason,
		&j.ProviderID,
		&j.LockedBy,
		&j.ErrorCode,
		&j.Provider,
		&j.Warning,
		&j.PrivateReason,
		optionsScanner{&options},
		&j.WaitsFor,
		(*string)(&j.DeliveryState),
		timeScanner{&j.DeliveryStateAt},
		timeScanner{&j.ScheduledAt},
		timeScanner{&j.NextAttemptAt},
		timeScanner{&j.ExpiresAt},
		timeScanner{&j.LeasedUntil},
		timeScanner{&j.FinishedAt},
		timeScanner{&j.LastRedrivenAt},
		timeScanner{&j.ErasedAt},
		timeScanner{&j.CreatedAt},
		timeScanner{&j.UpdatedAt},
	}
	if err := row.Scan(append(targets, extra...)...); err != nil {
		return err
	}

	j.setOptions(&options)
	j.Status = StatusOf(status)
	switch status {
	case StatusSent:
		j.SentAt = j.FinishedAt
	case StatusFailed:
		j.FailedAt = j.FinishedAt
	case StatusDeadLettered:
		j.DeadLetteredAt = j.FinishedAt
	case StatusCancelled:
		j.CancelledAt = j.FinishedAt
	}
	return nil
}

const attemptColumnsSQL = `a.redrive_count, a.number, a.started_at, a.ended_at, a.class, coalesce(a.error, ''), a.worker,
       coalesce(a.error_code, ''), coalesce(a.provider, '')`

// attemptTargets returns the scan destinations for attemptColumnsSQL.
func attemptTargets(a *notifyqtype.Attempt) []any {
	return []any{
		&a.RedriveCount,
		&a.Number,
		timeScanner{&a.StartedAt},
		timeScanner{&a.EndedAt},
		&a.Class,
		&a.Error,
		&a.Worker,
		&a.ErrorCode,
		&a.Provider,
	}
}

var attemptsSQL = register(`
select ` + attemptColumnsSQL + `
  from @notification_attempts a where a.id = $1
union all
select o.redrive_count, o.attempt_count, null, o.finished_at, 'sent', '', '', '', coalesce(o.provider, '')
  from @notification_outcomes o where o.id = $1 and o.status = {sent} and o.reason is distinct from 'reported'
 order by 1, 2`)

// Attempts reads the attempts of a job, oldest first. The last attempt of a sent job is derived from its outcome, unless a
// report settled it.
func (s *Store) Attempts(ctx context.Context, q Querier, id uuid.UUID) ([]notifyqtype.Attempt, error) {
	return collect(ctx, q, s.sql(attemptsSQL), []any{pgUUID(id)}, func(row pgx.CollectableRow) (notifyqtype.Attempt, error) {
		var a notifyqtype.Attempt
		err := row.Scan(attemptTargets(&a)...)
		return a, err
	})
}

var lockRecipientSQL = register(`select n.recipient from @notifications n where n.id = $1::uuid for key share`)

// LockRecipient returns a job's recipient, or "" if the job was deleted or erased. The job cannot be erased until the
// transaction ends, so that erasure also finds any copy that the caller stores.
func (s *Store) LockRecipient(ctx context.Context, q Querier, id uuid.UUID) (recipient string, err error) {
	err = q.QueryRow(ctx, s.sql(lockRecipientSQL), pgUUID(id)).Scan(&recipient)
	if errors.Is(err, pgx.ErrNoRows) {
		return "", nil
	}
	return recipient, err
}

// historyCap limits a job's history to the latest operations and events.
const historyCap = 100

var jobOperationsSQL = register(`
select o.at, o.what, o.actor, o.reason from @operations o where o.job_id = $1 order by o.id desc limit $2`)

// An operation's ID starts with its time, which a bulk action also stores in its jobs; see operationID.
var bulkOperationSQL = register(`
select o.actor, o.reason from @operations o
 where o.id >= $1::bigint and o.id < $1::bigint + 2048 and o.at = $2 and o.what = $3 limit 2`)

// Operations returns the operator actions on a job, oldest first. ok is false if the job does not exist. Bulk actions
// have no per-job row, so only the latest of each kind is found, by its timestamp.
func (s *Store) Operations(
	ctx context.Context, pool *pgxpool.Pool, id uuid.UUID, tenant *string,
) (operations []notifyqtype.JobOperation, ok bool, err error) {
	var job Job
	err = poolRead(ctx, pool, func(b *pgx.Batch) {
		queueForEachRow(b, s.sql(jobsSQL), []any{uuids([]uuid.UUID{id}), tenant}, func(row pgx.CollectableRow) error {
			ok = true
			return job.scan(row)
		})

		queueForEachRow(b, s.sql(jobOperationsSQL), []any{pgUUID(id), historyCap}, func(row pgx.CollectableRow) error {
			var o notifyqtype.JobOperation
			if err := row.Scan(timeScanner{&o.At}, &o.What, &o.Actor, &o.Reason); err != nil {
				return err
			}

			operations = append(operations, o)
			return nil
		})
	})
	if err != nil {
		return nil, false, err
	}
	if !ok {
		return nil, false, nil
	}

	operations, err = s.addBulkOperations(ctx, pool, &job, operations)
	if err != nil {
		return nil, false, err
	}

	// The rows were read newest first. Reversing them first keeps operations with equal times in order.
	slices.Reverse(operations)
	slices.SortStableFunc(operations, func(a, b notifyqtype.JobOperation) int { return a.At.Compare(b.At) })
	if len(operations) > historyCap {
		operations = operations[len(operations)-historyCap:]
	}
	return operations, true, nil
}

// addBulkOperations appends the job's last redrive and its cancellation to operations, if they were part of a bulk action.
func (s *Store) addBulkOperations(
	ctx context.Context, pool *pgxpool.Pool, job *Job, operations []notifyqtype.JobOperation,
) ([]notifyqtype.JobOperation, error) {
	isLastRedrive := func(o notifyqtype.JobOperation) bool { return o.What == "redrive" && o.At.Equal(job.LastRedrivenAt) }
	if !job.LastRedrivenAt.IsZero() && !slices.ContainsFunc(operations, isLastRedrive) {
		by, _, err := s.bulkOperation(ctx, pool, "redrive_many", job.LastRedrivenAt)
		if err != nil {
			return nil, err
		}
		operations = append(operations, notifyqtype.JobOperation{At: job.LastRedrivenAt, What: "redrive_many", Operation: by})
	}

	cancelled := job.Status == notifyqtype.StatusCancelled && job.Reason != "erased"
	listed := slices.ContainsFunc(operations, func(o notifyqtype.JobOperation) bool { return o.What == "cancel" })
	if cancelled && !listed && len(operations) < historyCap {
		by, found, err := s.bulkOperation(ctx, pool, "cancel_many", job.FinishedAt)
		if err != nil {
			return nil, err
		}
		if found { // workers and replacements also cancel jobs
			operations = append(operations, notifyqtype.JobOperation{At: job.FinishedAt, What: "cancel_many", Operation: by})
		}
	}

	return operations, nil
}

// bulkOperation returns the actor and reason of the bulk action at the given time, if it is unambiguous. ok is false if
// there was no such action.
func (s *Store) bulkOperation(ctx context.Context, pool *pgxpool.Pool, what string, at time.Time) (by notifyqtype.Operation, ok bool, err error) {
	var found []notifyqtype.Operation
	err = poolRead(ctx, pool, func(b *pgx.Batch) {
		lowestID := at.UnixMicro() << operationTimeShift
		queueForEachRow(b, s.sql(bulkOperationSQL), []any{lowestID, storedTime(at), what}, func(row pgx.CollectableRow) error {
			var by notifyqtype.Operation
			if err := row.Scan(&by.Actor, &by.Reason); err != nil {
				return err
			}

			found = append(found, by)
			return nil
		})
	})
	if err != nil {
		return notifyqtype.Operation{}, false, err
	}

	if len(found) == 1 {
		return found[0], true, nil
	}
	return notifyqtype.Operation{}, len(found) > 0, nil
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

// JobEvents reads the events of a job, including those before a redrive, oldest first. ok is false if there is no such job.
func (s *Store) JobEvents(
	ctx context.Context, pool *pgxpool.Pool, id uuid.UUID, tenant *string,
) (events []notifyqtype.JobEvent, ok bool, err error) {
	err = poolRead(ctx, pool, func(b *pgx.Batch) {
		queueForEachRow(b, s.sql(jobsSQL), []any{uuids([]uuid.UUID{id}), tenant}, func(pgx.CollectableRow) error {
			ok = true
			return nil
		})

		queueForEachRow(b, s.sql(jobEventsSQL), []any{pgUUID(id), historyCap}, func(row pgx.CollectableRow) error {
			var event notifyqtype.JobEvent
			var status int16
			err := row.Scan(
				(*[16]byte)(&event.ID),
				&status,
				&event.RedriveCount,
				timeScanner{&event.CreatedAt},
				&event.LastError,
				timeScanner{&event.PublishedAt},
				timeScanner{&event.ParkedAt},
				timeScanner{&event.NextAttemptAt},
				&event.Failures,
				&event.Reason,
				&event.Endpoint,
			)
			if err != nil {
				return err
			}

			event.Topic = OutcomeTopic(status)
			if !event.PublishedAt.IsZero() || !event.ParkedAt.IsZero() {
				event.NextAttemptAt = time.Time{}
			}
			events = append(events, event)
			return nil
		})
	})
	if err != nil {
		return nil, false, err
	}
	if !ok {
		return nil, false, nil
	}

	return events, true, nil
}

var auditRevealSQL = register(`
with seen as materialized (
    select n.tenant, n.id from @notifications n where n.id = $1 and ($2::text is null or greatest(n.tenant) = $2)
)
insert into @operations (id, what, tenant, job_id, actor, reason) overriding system value
select {operation_id}, 'reveal', tenant, id, $3, $4 from seen`)

var revealSQL = register(`
select` + jobColumns + `, ` + visiblePayloadSQL + `
  from @notifications n` + joinJobStateSQL + `
 where n.id = $1`)

// Revealed is a job with its payload.
type Revealed struct {
	Job     Job
	Payload []byte
}

// Reveal writes an audit record and returns the job, if it exists. Do not display the result until q has committed.
func (s *Store) Reveal(ctx context.Context, q Querier, id uuid.UUID, tenant *string, by notifyqtype.Operation) ([]Revealed, error) {
	tag, err := q.Exec(ctx, s.sql(auditRevealSQL), pgUUID(id), tenant, by.Actor, by.Reason)
	if err != nil {
		return nil, err
	}
	if tag.RowsAffected() == 0 {
		return nil, nil
	}
	return s.JobWithPayload(ctx, q, id)
}

// JobWithPayload is Reveal for a caller that has checked the tenant and written its own audit entry.
func (s *Store) JobWithPayload(ctx context.Context, q Querier, id uuid.UUID) ([]Revealed, error) {
	var packed bool
	found, err := collect(ctx, q, s.sql(revealSQL), []any{pgUUID(id)}, func(row pgx.CollectableRow) (Revealed, error) {
		var r Revealed
		err := r.Job.scan(row, &r.Payload, &packed)
		return r, err
	})
	if err != nil {
		return nil, err
	}

	if packed {
		found[0].Payload, err = s.unpackPayload(ctx, q, found[0].Job.Tenant, found[0].Payload)
	}
	return found, err
}
