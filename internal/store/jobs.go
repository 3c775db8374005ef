package store

import (
	"context"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
)

// Job is one job as it stands, without its payload.
type Job struct {
	ID                                                     uuid.UUID
	Status                                                 int16
	Tenant, Key, Recipient, Channel                        string
	Priority, AttemptCount, MaxAttempts                    int16
	RedriveCount                                           int32
	Granted                                                bool
	LastError, Reason, ProviderID, LockedBy                string
	ScheduledAt, NextAttemptAt, ExpiresAt, LeasedUntil     time.Time
	FinishedAt, LastRedrivenAt, ErasedAt, Created, Updated time.Time
}

// jobColumns reads a job from its three tables. A job that is being moved between two of them is seen in one, since a
// transition is one statement.
const jobColumns = `
       n.id, coalesce(o.status, q.status, {pending}), n.tenant, n.idempotency_key, n.recipient, n.channel, n.priority,
       coalesce(o.attempt_count, q.attempt_count, 0), coalesce(o.max_attempts, q.max_attempts, n.max_attempts),
       coalesce(o.redrive_count, q.redrive_count, 0), coalesce(o.reconciliation_granted, q.reconciliation_granted, false),
       coalesce(o.last_error, q.last_error, ''), coalesce(o.reason, ''), coalesce(o.provider_id, ''), coalesce(q.locked_by, ''),
       n.scheduled_at, q.next_attempt_at, n.expires_at, q.leased_until, o.finished_at,
       coalesce(o.last_redriven_at, q.last_redriven_at), n.erased_at, n.created_at, coalesce(o.finished_at, q.updated_at, n.created_at)`

// No index serves IS NOT DISTINCT FROM: that of tenants would be walked for all jobs of one. The plan is not pinned, here as in
// readBackSQL: where the planner takes an index for empty, a lookup costs all of it, and it may read a table from end to end until the
// next ANALYZE.
var jobsSQL = register(`
select` + jobColumns + `
  from @notifications n
  left join @notification_queue q on q.id = n.id
  left join @notification_outcomes o on o.id = n.id
 where n.id = any($1::uuid[]) and ($2::text is null or n.tenant is not distinct from $2)`)

var jobByKeySQL = register(`
select` + jobColumns + `
  from @notifications n
  left join @notification_queue q on q.id = n.id
  left join @notification_outcomes o on o.id = n.id
 where n.tenant = $1 and n.idempotency_key = $2`)

var jobsByKeySQL = register(`
select` + jobColumns + `
  from @notifications n
  left join @notification_queue q on q.id = n.id
  left join @notification_outcomes o on o.id = n.id
 where n.idempotency_key = $1
 order by n.id desc
 limit 1000`)

// Keys compare by bytes, so those that begin alike stand together. The inner limit bounds how many are looked at for a tenant.
var jobsByPrefixSQL = register(`
with found as materialized (
    select k.id
      from (select n.id, n.tenant from @notifications n where n.idempotency_key >= $1 and n.idempotency_key < $2
             order by n.idempotency_key, n.tenant limit 10000) k
     where $3::text is null or k.tenant = $3
     limit 50
)
select` + jobColumns + `
  from found f
  join @notifications n on n.id = any(array[f.id])
  left join @notification_queue q on q.id = n.id
  left join @notification_outcomes o on o.id = n.id
 order by n.idempotency_key, n.tenant`)

// Jobs reads jobs by id, in no order; a nil tenant means every tenant's.
func (s *Store) Jobs(ctx context.Context, q Querier, tenant *string, ids ...uuid.UUID) ([]Job, error) {
	return collectJobs(ctx, q, s.sql(jobsSQL), uuids(ids), tenant)
}

// JobByKey reads the job that holds a key; no rows if none does.
func (s *Store) JobByKey(ctx context.Context, q Querier, tenant, key string) ([]Job, error) {
	return collectJobs(ctx, q, s.sql(jobByKeySQL), tenant, key)
}

// JobsByKey reads the jobs of all tenants that hold a key, newest first.
func (s *Store) JobsByKey(ctx context.Context, q Querier, key string) ([]Job, error) {
	return collectJobs(ctx, q, s.sql(jobsByKeySQL), key)
}

// JobsByPrefix reads the first 50 jobs whose keys begin so, by key; a nil tenant means every tenant's.
func (s *Store) JobsByPrefix(ctx context.Context, q Querier, prefix string, tenant *string) ([]Job, error) {
	return collectJobs(ctx, q, s.sql(jobsByPrefixSQL), prefix, prefix+"\U0010ffff", tenant)
}

func collectJobs(ctx context.Context, q Querier, sql string, args ...any) ([]Job, error) {
	return collect(ctx, q, sql, args, func(row pgx.CollectableRow) (Job, error) {
		var j Job
		err := row.Scan(j.targets()...)
		return j, err
	})
}

// targets take the values of jobColumns.
func (j *Job) targets() []any {
	return []any{
		&j.ID, &j.Status, &j.Tenant, &j.Key, &j.Recipient, &j.Channel, &j.Priority,
		&j.AttemptCount, &j.MaxAttempts, &j.RedriveCount, &j.Granted,
		&j.LastError, &j.Reason, &j.ProviderID, &j.LockedBy,
		moment{&j.ScheduledAt},
		moment{&j.NextAttemptAt},
		moment{&j.ExpiresAt},
		moment{&j.LeasedUntil},
		moment{&j.FinishedAt},
		moment{&j.LastRedrivenAt},
		moment{&j.ErasedAt},
		moment{&j.Created},
		moment{&j.Updated},
	}
}

// Attempt is one recorded attempt; the last attempt of a SENT job is made up from its outcome.
type Attempt struct {
	RedriveCount         int32
	Number               int16
	StartedAt, EndedAt   time.Time
	Class, Error, Worker string
}

var attemptsSQL = register(`
select a.redrive_count, a.number, a.started_at, a.ended_at, a.class, coalesce(a.error, ''), a.worker
  from @notification_attempts a where a.id = $1
union all
select o.redrive_count, o.attempt_count, null, o.finished_at, 'sent', '', ''
  from @notification_outcomes o where o.id = $1 and o.status = {sent}
 order by 1, 2`)

// Attempts reads the attempts of a job, oldest first.
func (s *Store) Attempts(ctx context.Context, q Querier, id uuid.UUID) ([]Attempt, error) {
	return collect(ctx, q, s.sql(attemptsSQL), []any{pgUUID(id)}, func(row pgx.CollectableRow) (Attempt, error) {
		var a Attempt
		err := row.Scan(&a.RedriveCount, &a.Number, moment{&a.StartedAt}, moment{&a.EndedAt}, &a.Class, &a.Error, &a.Worker)
		return a, err
	})
}
