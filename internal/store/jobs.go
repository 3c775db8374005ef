package store

import (
	"context"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
)

// Job is a job's current state, without its payload.
type Job struct {
	Options
	WaitsFor                                               string // see Waiting
	ID                                                     uuid.UUID
	Status                                                 int16
	Tenant, Key, Recipient, Channel                        string
	Priority, AttemptCount, MaxAttempts                    int16
	RedriveCount                                           int32
	Granted, PrivateReason                                 bool
	LastError, Reason, ProviderID, LockedBy                string
	ErrorCode, Provider, Warning                           string
	ScheduledAt, NextAttemptAt, ExpiresAt, LeasedUntil     time.Time
	DeliveryState                                          string
	DeliveryStateAt                                        time.Time
	FinishedAt, LastRedrivenAt, ErasedAt, Created, Updated time.Time
}

// jobColumns reads a job from its three tables. Each transition is one statement, so a job is never seen halfway
// between tables.
const jobColumns = `
       n.id, coalesce(o.status, q.status, {pending}), n.tenant, coalesce(n.masked_key, n.idempotency_key), n.recipient, n.channel, n.priority,
       coalesce(o.attempt_count, q.attempt_count, 0), coalesce(o.max_attempts, q.max_attempts, n.max_attempts),
       coalesce(o.redrive_count, q.redrive_count, 0), coalesce(o.reconciliation_granted, q.reconciliation_granted, false),
       coalesce(o.last_error, q.last_error, ''), coalesce(o.reason, ''), coalesce(o.provider_id, ''), coalesce(q.locked_by, ''),
       coalesce(o.error_code, q.error_code, ''), coalesce(o.provider, q.provider, ''), coalesce(o.warning, ''), o.private_reason is true,
       ` + optionsSQL + `, coalesce(q.waits_for, ''), coalesce(n.delivery_state, ''), n.delivery_state_at,
       n.scheduled_at, q.next_attempt_at, n.expires_at, q.leased_until, o.finished_at,
       coalesce(o.last_redriven_at, q.last_redriven_at), n.erased_at, n.created_at, coalesce(o.finished_at, q.updated_at, n.created_at)`

// IS NOT DISTINCT FROM cannot use an index, which stops the planner from scanning all of a tenant's jobs. As in
// readBackSQL, the plan is not pinned: if the planner believes that an index is empty, a lookup scans all of it, and it
// may scan a whole table until the next ANALYZE.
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

// Keys sort bytewise, so a prefix is an index range. The inner limit bounds the scan when filtering by tenant.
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

// Jobs returns jobs by ID, in any order. A nil tenant means all tenants.
func (s *Store) Jobs(ctx context.Context, q Querier, tenant *string, ids ...uuid.UUID) ([]Job, error) {
	return collectJobs(ctx, q, s.sql(jobsSQL), uuids(ids), tenant)
}

// JobByKey returns the job with an idempotency key, if any.
func (s *Store) JobByKey(ctx context.Context, q Querier, tenant, key string) ([]Job, error) {
	return collectJobs(ctx, q, s.sql(jobByKeySQL), tenant, key)
}

// JobsByKey returns all tenants' jobs with an idempotency key, newest first.
func (s *Store) JobsByKey(ctx context.Context, q Querier, key string) ([]Job, error) {
	return collectJobs(ctx, q, s.sql(jobsByKeySQL), key)
}

// JobsByPrefix returns the first 50 jobs whose keys start with prefix, in key order. A nil tenant means all tenants.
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

// targets returns the scan destinations for jobColumns.
func (j *Job) targets() []any {
	return []any{
		&j.ID, &j.Status, &j.Tenant, &j.Key, &j.Recipient, &j.Channel, &j.Priority,
		&j.AttemptCount, &j.MaxAttempts, &j.RedriveCount, &j.Granted,
		&j.LastError, &j.Reason, &j.ProviderID, &j.LockedBy, &j.ErrorCode, &j.Provider, &j.Warning,
		&j.PrivateReason,
		optionsScanner{&j.Options},
		&j.WaitsFor,
		&j.DeliveryState,
		moment{&j.DeliveryStateAt},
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

// Attempt is one recorded attempt. The last attempt of a sent job is derived from its outcome, unless a report settled it.
type Attempt struct {
	RedriveCount         int32
	Number               int16
	StartedAt, EndedAt   time.Time
	Class, Error, Worker string
	ErrorCode, Provider  string
}

const attemptColumnsSQL = `a.redrive_count, a.number, a.started_at, a.ended_at, a.class, coalesce(a.error, ''), a.worker,
       coalesce(a.error_code, ''), coalesce(a.provider, '')`

// targets returns the scan destinations for attemptColumnsSQL.
func (a *Attempt) targets() []any {
	return []any{&a.RedriveCount, &a.Number, moment{&a.StartedAt}, moment{&a.EndedAt}, &a.Class, &a.Error, &a.Worker, &a.ErrorCode, &a.Provider}
}

var attemptsSQL = register(`
select ` + attemptColumnsSQL + `
  from @notification_attempts a where a.id = $1
union all
select o.redrive_count, o.attempt_count, null, o.finished_at, 'sent', '', '', '', coalesce(o.provider, '')
  from @notification_outcomes o where o.id = $1 and o.status = {sent} and o.reason is distinct from 'reported'
 order by 1, 2`)

// Attempts reads the attempts of a job, oldest first.
func (s *Store) Attempts(ctx context.Context, q Querier, id uuid.UUID) ([]Attempt, error) {
	return collect(ctx, q, s.sql(attemptsSQL), []any{pgUUID(id)}, func(row pgx.CollectableRow) (Attempt, error) {
		var a Attempt
		err := row.Scan(a.targets()...)
		return a, err
	})
}
