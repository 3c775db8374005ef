package store

import (
	"context"
	"slices"
	"strings"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/notifyq/notifyq/notifyqtype"
)

// Situation is a job and the state that explains it. Fields that do not apply are zero.
type Situation struct {
	ExpiresByPolicy bool // Job.ExpiresAt is derived from the current policy

	Job       Job
	Now       time.Time // by the database's clock
	Workers   []KnownWorker
	ForTenant bool // the reader may not learn about other tenants

	LockedAt   time.Time // when it was claimed
	PausedAt   time.Time // the channel
	PausedBy   notifyqtype.Operation
	PausedWith string    // see ChannelRow
	SlotAt     time.Time // the booked rate limit slot
	Ahead      int       // due jobs of a higher priority or earlier in the same partition, up to AheadCap+1
	Subqueue   string

	Holds []HoldRow // on the job's scopes; the caller reads them with HoldsOn

	Unanswered  int  // calls without a response; 0 unless they have caused a long wait
	Resumable   bool // a success can end the current wait
	LastUnknown bool // the last attempt timed out or was ambiguous, and OnAmbiguous allows retries

	Proven  bool // a report has shown that an attempt sent the job
	InDoubt bool // it is not Proven, but an attempt may have sent it

	LastActionBy notifyqtype.Operation // the latest operator action
	LastActionAt time.Time
	What         string

	Event *JobEvent // the job's outcome event
}

// JobEvent is the publication state of a job's event.
type JobEvent struct {
	ID            uuid.UUID
	PublishedAt   time.Time
	ParkedAt      time.Time
	NextAttemptAt time.Time
	Failures      int32
	Reason        string // why it is parked
	Endpoint      string // for which it is parked
	LastError     string
	DeferredFor   string // the endpoint that it waits for
}

// AheadCap bounds the count of jobs ahead.
const AheadCap = 10_000

// Partitions are served round-robin within a priority, so only the job's own partition is ahead of it there. {higher} selects
// the jobs of higher priorities that the reader may know about.
var situationTemplate = `
with job as materialized (
    select q.id, q.tenant, q.channel, q.priority, q.status, q.next_attempt_at, q.locked_at, q.subqueue, q.unanswered, q.resume_on
      from @notification_queue q where q.id = $1
)
select statement_timestamp(), j.locked_at, pause.paused_at, coalesce(nullif(pause.channel, j.channel), ''),
       coalesce(p.actor, ''), coalesce(p.reason, ''), r.reserved_at,
       (select count(*)
          from ((select 1 from @notification_queue q
                  where {own} and (q.next_attempt_at, q.id) < (j.next_attempt_at, j.id) and q.next_attempt_at <= j.next_attempt_at
                  order by q.next_attempt_at, q.id
                  limit $2)
                union all
                select 1
                  from (values ({high}::smallint), ({normal}::smallint)) as higher(priority)
                 cross join lateral (
                     select from @notification_queue q
                      where {higher} and q.next_attempt_at <= statement_timestamp()
                      order by q.next_attempt_at, q.id
                      limit $2) x
                 where higher.priority > j.priority
                 limit $2) x
         where j.status = {pending} and j.next_attempt_at <= statement_timestamp()),
       coalesce(case when j.resume_on is not null then j.unanswered end, 0), coalesce(j.resume_on <> '', false), coalesce(j.subqueue, '')
  from (select) one
  left join job j on true
  left join @rate_limit_reservations r on r.job_id = any(array[j.id]) and r.booked
  ` + joinPauseSQL("j.channel")

var (
	situationSQL = register(situationTemplate,
		"{own}", inPartition(partitionOf("j")),
		"{higher}", "q.status = {pending} and q.channel = j.channel and q.priority = higher.priority",
	)
	situationForTenantSQL = register(situationTemplate,
		"{own}", inPartition(partitionOf("j")),
		"{higher}", inPartition(partitionKey("j.channel", "higher.priority", "j.tenant", "''")),
	)
)

var lastUnknownSQL = register(`
select a.class in ('timeout', 'ambiguous') and exists (select from @notifications n where n.id = $1 and n.on_ambiguous & {park} = 0),
       e.proven is true, e.in_doubt
  from @notification_attempts a,
       (select bool_or(` + provenAttemptSQL + `) as proven, ` + inDoubtSQL + ` as in_doubt from @notification_attempts a where a.id = $1) e
 where a.id = $1 order by a.redrive_count desc, a.number desc limit 1`)

var lastOperationSQL = register(`
select o.what, o.at, o.actor, o.reason from @operations o where o.job_id = $1 and o.what <> 'reveal' order by o.at desc, o.id desc limit 1`)

var jobEventSQL = register(`
select e.id, e.published_at, e.parked_at, e.next_attempt_at, e.failure_count, coalesce(e.parked_reason, ''), coalesce(e.endpoint, ''),
       coalesce(e.last_error, ''), coalesce(e.deferred_for, '')
  from @notification_outcomes o
  join @outbox_events e on e.id = any(array[@event_id(o.id, o.status, o.redrive_count)])
 where o.id = $1 and o.status <> {cancelled}`)

// Situation reads a job and the state that explains it. ok is false if the job does not exist or belongs to another
// tenant. If tenant is set, only that tenant's jobs count as ahead.
func (s *Store) Situation(
	ctx context.Context, pool *pgxpool.Pool, id uuid.UUID, tenant *string,
) (sit Situation, ok bool, err error) {
	sql := s.sql(situationSQL)
	args := []any{pgUUID(id), AheadCap + 1}

	if tenant != nil {
		sql = s.sql(situationForTenantSQL)
		sit.ForTenant = true
	}

	err = poolRead(ctx, pool, func(b *pgx.Batch) {
		queueForEachRow(b, s.sql(jobsSQL), []any{uuids([]uuid.UUID{id}), tenant}, func(row pgx.CollectableRow) error {
			ok = true
			return sit.Job.scan(row)
		})

		queueForEachRow(b, sql, args, sit.scanState)
		s.queueExpiries(b, []uuid.UUID{id}, func(_ uuid.UUID, e Expiry) { sit.setExpiry(e) })

		queueForEachRow(b, s.sql(lastUnknownSQL), []any{pgUUID(id)}, func(row pgx.CollectableRow) error {
			return row.Scan(&sit.LastUnknown, &sit.Proven, &sit.InDoubt)
		})

		queueForEachRow(b, s.sql(lastOperationSQL), []any{pgUUID(id)}, func(row pgx.CollectableRow) error {
			return row.Scan(&sit.What, &sit.LastActionAt, &sit.LastActionBy.Actor, &sit.LastActionBy.Reason)
		})

		queueForEachRow(b, s.sql(jobEventSQL), []any{pgUUID(id)}, sit.scanEvent)

		queueForEachRow(b, s.sql(workersSQL), []any{MaxWorkers}, func(row pgx.CollectableRow) error {
			worker, err := scanWorker(row)
			if err != nil {
				return err
			}

			sit.Workers = append(sit.Workers, worker)
			return nil
		})
	})
	return sit, ok, err
}

// scanState reads a row of situationTemplate.
func (sit *Situation) scanState(row pgx.CollectableRow) error {
	return row.Scan(
		&sit.Now,
		timeScanner{&sit.LockedAt},
		timeScanner{&sit.PausedAt},
		&sit.PausedWith,
		&sit.PausedBy.Actor,
		&sit.PausedBy.Reason,
		timeScanner{&sit.SlotAt},
		&sit.Ahead,
		&sit.Unanswered,
		&sit.Resumable,
		&sit.Subqueue,
	)
}

// scanEvent reads a row of jobEventSQL.
func (sit *Situation) scanEvent(row pgx.CollectableRow) error {
	sit.Event = &JobEvent{}
	return row.Scan(
		(*[16]byte)(&sit.Event.ID),
		timeScanner{&sit.Event.PublishedAt},
		timeScanner{&sit.Event.ParkedAt},
		timeScanner{&sit.Event.NextAttemptAt},
		&sit.Event.Failures,
		&sit.Event.Reason,
		&sit.Event.Endpoint,
		&sit.Event.LastError,
		&sit.Event.DeferredFor,
	)
}

func (sit *Situation) setExpiry(e Expiry) {
	j := &sit.Job
	if !j.ExpiresAt.IsZero() || j.Status == notifyqtype.StatusSent || j.Status == notifyqtype.StatusCancelled {
		return
	}

	j.ExpiresAt = e.At
	sit.ExpiresByPolicy = !e.At.IsZero()
}

var situationsSQL = register(`
select n.id, statement_timestamp(), (select max(c.paused_at)` + coveringStatesSQL("n.channel") + `),
       (select r.reserved_at from @rate_limit_reservations r where r.job_id = any(array[n.id]) and r.booked)
  from @notifications n where n.id = any($1::uuid[])`)

// Situations is [Store.Situation] for a list of jobs, in one round trip. It sets only the jobs, their expiries, Now, Workers,
// ForTenant, PausedAt and SlotAt.
func (s *Store) Situations(ctx context.Context, pool *pgxpool.Pool, ids []uuid.UUID, tenant *string) ([]Situation, error) {
	var all []Situation
	var workers []KnownWorker
	situationOf := func(id uuid.UUID) *Situation {
		if i := slices.IndexFunc(all, func(sit Situation) bool { return sit.Job.ID == id }); i >= 0 {
			return &all[i]
		}
		return new(Situation) // another tenant's job
	}

	err := poolRead(ctx, pool, func(b *pgx.Batch) {
		queueForEachRow(b, s.sql(workersSQL), []any{MaxWorkers}, func(row pgx.CollectableRow) error {
			worker, err := scanWorker(row)
			if err != nil {
				return err
			}

			workers = append(workers, worker)
			return nil
		})

		queueForEachRow(b, s.sql(jobsSQL), []any{uuids(ids), tenant}, func(row pgx.CollectableRow) error {
			all = append(all, Situation{Workers: workers, ForTenant: tenant != nil})
			return all[len(all)-1].Job.scan(row)
		})

		queueForEachRow(b, s.sql(situationsSQL), []any{uuids(ids)}, func(row pgx.CollectableRow) error {
			var id uuid.UUID
			var now, pausedAt, slotAt time.Time
			if err := row.Scan((*[16]byte)(&id), &now, timeScanner{&pausedAt}, timeScanner{&slotAt}); err != nil {
				return err
			}

			sit := situationOf(id)
			sit.Now = now
			sit.PausedAt = pausedAt
			sit.SlotAt = slotAt
			return nil
		})

		s.queueExpiries(b, ids, func(id uuid.UUID, e Expiry) { situationOf(id).setExpiry(e) })
	})
	return all, err
}

// Redrivable reports whether a redrive would accept the job, provided that it has failed or was dead-lettered.
func (sit *Situation) Redrivable() bool {
	j := &sit.Job
	expired := j.Reason == "expired" || (!j.ExpiresAt.IsZero() && !j.ExpiresAt.After(sit.Now))
	hasPayload := j.ErasedAt.IsZero() && !j.Sensitive
	wanted := !j.Options().Superseded() && j.Withdrawn == ""

	return !expired && hasPayload && wanted && j.RedriveCount < MaxRedrives
}

// dueJobsSQL selects the due times of up to limit jobs that match a condition on q, oldest first. It skips the fallbacks that
// are marked as waiting for their primaries, because they may never be needed. Of a primary's failures, only its expiry leaves that mark
// in place. To bound the scan, it skips them only among the first 1,000 jobs.
func dueJobsSQL(condition, limit string) string {
	return `select d.next_attempt_at
      from (select d.*, row_number() over () as position
              from (select q.id, q.next_attempt_at, q.waits_for from @notification_queue q
                     where ` + condition + ` and q.next_attempt_at <= statement_timestamp()
                     order by q.next_attempt_at limit ` + limit + ` + 1000) d) d
     where d.waits_for is distinct from '` + WaitsForFallback + `' or d.position > 1000 or exists (
               select from @notifications n join @notification_outcomes o on o.id = any(array[n.fallback_for])
                where n.id = d.id and o.reason = 'expired' offset 0)
     limit ` + limit
}

// Writability describes what currently prevents writes to the schema.
type Writability struct {
	Now      time.Time
	ReadOnly bool
	Locked   []string // tables

	ReadsNotices bool // the role may read notice_requests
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
              order by 1),
       ` + ReadsNoticesSQL)

// Writability checks for table locks and read-only mode.
func (s *Store) Writability(ctx context.Context, pool *pgxpool.Pool) (Writability, error) {
	var w Writability
	err := pipeline(ctx, pool, beginReadSQL, prelude{}, func(b *pgx.Batch) {
		b.Queue(s.sql(writabilitySQL)).QueryRow(scanInto(timeScanner{&w.Now}, &w.ReadOnly, &w.Locked, &w.ReadsNotices))
	})
	return w, err
}

// Stalled counts a channel's processing jobs that make no progress.
type Stalled struct {
	Channel string
	Jobs    int
	Since   time.Time
	Job     uuid.UUID
	Leased  bool // a worker still holds the lease of one, so it is probably waiting for a call

	OwnAccount bool // the jobs wait for tenants' own accounts; a channel's other jobs have a separate entry
}

var stalledSQL = register(`
select q.channel, count(*), min(q.locked_at), min(q.id::text)::uuid, bool_or(q.leased_until > statement_timestamp()), q.own_account
  from (select q.id, q.tenant, q.channel, q.locked_at, q.leased_until, ` + callsAccountSQL + ` as own_account
          from @notification_queue q where q.status = {processing} offset 0) q
 where ($1::text is null or q.tenant = $1)
   and (q.leased_until < statement_timestamp() - $2::bigint * interval '1 microsecond'
        or q.locked_at < statement_timestamp() - $3::bigint * interval '1 microsecond')
 group by q.channel, q.own_account`)

// Stalled finds jobs whose lease expired, or that were claimed, longer ago than the given durations.
func (s *Store) Stalled(
	ctx context.Context, pool *pgxpool.Pool, tenant *string, expired, claimed time.Duration,
) ([]Stalled, error) {
	var all []Stalled
	err := poolRead(ctx, pool, func(b *pgx.Batch) { s.queueStalled(b, tenant, expired, claimed, &all) })
	return all, err
}

func (s *Store) queueStalled(b *pgx.Batch, tenant *string, expired, claimed time.Duration, into *[]Stalled) {
	queueForEachRow(b, s.sql(stalledSQL), []any{tenant, micros(expired), micros(claimed)}, func(row pgx.CollectableRow) error {
		var c Stalled
		if err := row.Scan(&c.Channel, &c.Jobs, timeScanner{&c.Since}, (*[16]byte)(&c.Job), &c.Leased, &c.OwnAccount); err != nil {
			return err
		}

		*into = append(*into, c)
		return nil
	})
}

// WarningNoLink is the warning of a job that was sent with its unsubscribe placeholder. It is stored and searched for,
// so it must not change.
const WarningNoLink = "the unsubscribe placeholder was sent as text, because no policy enables links for this job"

// The fixed parts of the warnings about ignored payload members, and about a category that differs from a policy's only in case.
// They are stored and searched for, so they must not change.
const (
	WarningIgnored  = "the provider ignored payload members: "
	WarningCategory = "because category names are case-sensitive"
)

// WarningHint and WarningHintEnd surround the suggestion that follows a misspelled name in those warnings. They are also stored
// and searched for.
const (
	WarningHint    = " (did you mean "
	WarningHintEnd = "?)"
)

// Warned counts the sent jobs with one kind of warning that names a misspelling.
type Warned struct {
	Jobs    int
	Job     uuid.UUID // the latest one
	Warning string    // one of theirs, which may contain personal data
}

// warnedSQL aggregates the fields of a Warned.
func warnedSQL(warning string) string {
	filter := ` filter (where o.warning ~ '` + warning + `[^;]*` + strings.Replace(WarningHint, "(", "[(]", 1) + `')`
	return `count(*)` + filter + `, coalesce(max(n.id::text collate "C")` + filter + `, '` + uuid.Nil.String() + `')::uuid,
       coalesce(max(o.warning)` + filter + `, '')`
}

// ManyUsers is how many users' webhooks must fail before that is an incident.
const ManyUsers = 5

// Results counts a channel's recent jobs by the result of their last attempt.
type Results struct {
	Channel       string
	Sent          int
	Retrying      int
	Failed        int
	Replaced      int // the failed jobs whose fallbacks have started
	Repeated      int // the other failures at users' webhooks, except each user's first
	Unlinked      int // the sent jobs with WarningNoLink
	Ignored       Warned
	WrongCategory Warned
	Refused       int       // the retrying jobs that have an account error
	RetryingJob   uuid.UUID // the latest one, or Nil
	OwnAccount    bool      // some of the jobs used their tenant's own account

	SentByAccounts    int // for the operator, whose Sent leaves these out
	NoAccount         int // the failed jobs whose tenant has no account
	NoAccountReplaced int // the part of NoAccount that Replaced counts
}

// resultsSample is how many of the latest jobs Results examines.
const resultsSample = 1000

// irrelevantFailureSQL is true if nobody wanted the failed job n to be sent: it was withdrawn, or is a fallback that expired
// without starting. o is its outcome.
const irrelevantFailureSQL = `(n.withdrawn is not null
       or n.fallback_for is not null and n.fallback_state is distinct from 'started' and o.reason is not distinct from 'expired')`

// supersededSQL is true if the fallback of job n has started.
const supersededSQL = `(n.fallback_for is null and n.fallback_state is not distinct from 'started')`

// A redriven job keeps its last error, but is not retrying until it fails again.
const retryingSQL = `q.last_error is not null and (q.redrive_count = 0 or q.attempt_count > q.status)`

// Only a webhook is the user's own. Any other failure may be that of a provider which all users share.
const lostByUserSQL = `n.user_id is not null and starts_with(n.recipient, '` + WebhookDevicePrefix + `') and o.last_error is not null
           and o.status in ({failed}, {dead_lettered}) and not ` + supersededSQL

// A recipient that is suppressed or not allowed says nothing about the channel, and neither does an expiry in quiet hours. For the
// operator, neither does a tenant's own account, except in the warnings of its sent jobs.
var resultsTemplate = `
select n.channel, count(*) filter (where o.status = {sent} and ($1::text is not null or not o.own_account)),
       count(*) filter (where ` + retryingSQL + `),
       count(*) filter (where o.status in ({failed}, {dead_lettered})),
       count(*) filter (where o.status in ({failed}, {dead_lettered}) and ` + supersededSQL + `),
       array_agg(n.tenant || chr(10) || n.user_id) filter (where ` + lostByUserSQL + `),
       count(*) filter (where strpos(o.warning, '` + WarningNoLink + `') > 0),
       ` + warnedSQL(WarningIgnored) + `,
       ` + warnedSQL(WarningCategory) + `,
       count(*) filter (where q.refused_at is not null and ` + retryingSQL + `),
       coalesce(max(n.id::text collate "C") filter (where ` + retryingSQL + `), '` + uuid.Nil.String() + `')::uuid,
       coalesce(bool_or(o.own_account or ` + onOwnAccountSQL("q") + `), false),
       count(*) filter (where o.status = {sent} and $1::text is null and o.own_account),
       count(*) filter (where o.status in ({failed}, {dead_lettered}) and o.error_code = '` + CodeNoAccount + `'),
       count(*) filter (where o.status in ({failed}, {dead_lettered}) and o.error_code = '` + CodeNoAccount + `' and ` + supersededSQL + `)
  from (select x.id, x.tenant, x.channel, x.user_id, x.recipient, x.withdrawn, x.fallback_for, x.fallback_state from {latest} limit $2) n
  left join @notification_queue q on q.id = any(array[n.id]) and ($1::text is not null or not ` + onOwnAccountSQL("q") + `)
  left join lateral (select o.status, o.reason, o.error_code, o.last_error, o.warning, o.finished_at, ` + onOwnAccountSQL("o") + ` as own_account
                       from @notification_outcomes o where o.id = n.id offset 0) o
    on o.finished_at > statement_timestamp() - $3::bigint * interval '1 microsecond' and (o.status = {sent} or not ` + irrelevantFailureSQL + `)
   and coalesce(o.reason, '') not in ('` + notifyqtype.ReasonNotAllowed + `', '` + notifyqtype.ReasonSuppressed + `') and not ` + expiredInQuietHoursSQL + `
   and ($1::text is not null or o.status = {sent} or not o.own_account)
 where $1::text is null or n.tenant = $1
 group by n.channel`

// operatorSampleSQL skips up to 20 samples' worth of jobs that a failing account holds up, so that they hide no other failures.
var operatorSampleSQL = `(select x.id, x.tenant, x.channel, x.user_id, x.recipient, x.withdrawn, x.fallback_for, x.fallback_state
          from ` + tenantScan(nil, "").latest("x") + ` limit 20 * $2::bigint) x
 where x.tenant = '' or (x.channel, x.tenant) not in (` + waitingTenantsSQL + `)`

var (
	resultsSQL         = register(resultsTemplate, "{latest}", operatorSampleSQL)
	resultsOfTenantSQL = register(resultsTemplate, "{latest}", tenantScan(new("any"), "$1").latest("x"))
)

// Results samples the latest jobs, ignoring jobs that finished before the window.
func (s *Store) Results(ctx context.Context, pool *pgxpool.Pool, tenant *string, window time.Duration) ([]Results, error) {
	var all []Results
	err := poolRead(ctx, pool, func(b *pgx.Batch) {
		queueForEachRow(b, s.resultsText(tenant), []any{tenant, resultsSample, micros(window)}, func(row pgx.CollectableRow) error {
			var results Results
			var failedUsers []string // counted here, because count(distinct) would sort all rows
			err := row.Scan(
				&results.Channel,
				&results.Sent,
				&results.Retrying,
				&results.Failed,
				&results.Replaced,
				&failedUsers,
				&results.Unlinked,
				&results.Ignored.Jobs,
				(*[16]byte)(&results.Ignored.Job),
				&results.Ignored.Warning,
				&results.WrongCategory.Jobs,
				(*[16]byte)(&results.WrongCategory.Job),
				&results.WrongCategory.Warning,
				&results.Refused,
				(*[16]byte)(&results.RetryingJob),
				&results.OwnAccount,
				&results.SentByAccounts,
				&results.NoAccount,
				&results.NoAccountReplaced,
			)
			if err != nil {
				return err
			}

			results.Repeated = len(failedUsers) - len(distinct(failedUsers))
			all = append(all, results)
			return nil
		})
	})
	return all, err
}

func (s *Store) resultsText(tenant *string) string {
	if hasName(tenant) {
		return s.sql(resultsOfTenantSQL)
	}
	return s.sql(resultsSQL)
}

// providersSample is how many calls show which providers a tenant uses.
const providersSample = 5

const tenantProvidersTemplate = `
select j.provider
  from (select x.id, x.tenant, x.channel from {latest} limit $3) x
 cross join lateral (select o.provider from @notification_outcomes o where o.id = x.id
                     union all
                     select q.provider from @notification_queue q where q.id = x.id limit 1) j
 where x.tenant = $1 and x.channel = $2 and j.provider <> ''
 limit $4`

var (
	tenantProvidersSQL      = register(tenantProvidersTemplate, "{latest}", tenantScan(new("any"), "$1").latest("x"))
	emptyTenantProvidersSQL = register(tenantProvidersTemplate, "{latest}", tenantScan(nil, "").latest("x"))
)

// TenantProviders returns the providers that were called for a tenant's latest jobs on a channel, with repeats. It examines
// up to AheadCap jobs. The result is empty if the channel has no route.
func (s *Store) TenantProviders(ctx context.Context, pool *pgxpool.Pool, tenant, channel string) ([]string, error) {
	var providers []string
	err := poolRead(ctx, pool, func(b *pgx.Batch) {
		args := []any{tenant, channel, AheadCap, providersSample}
		b.Queue(s.tenantProvidersText(tenant), args...).Query(collectInto(&providers, pgx.RowTo[string]))
	})
	return providers, err
}

func (s *Store) tenantProvidersText(tenant string) string {
	if hasName(&tenant) {
		return s.sql(tenantProvidersSQL)
	}
	return s.sql(emptyTenantProvidersSQL)
}

var requestEventsOverdueSQL = register(`select ` + requestEventsOnSQL + ` and ` + requestsOverdueSQL)

// RequestEventsOverdue reports whether a finished request has waited a minute for its event.
func (s *Store) RequestEventsOverdue(ctx context.Context, pool *pgxpool.Pool) (overdue bool, err error) {
	err = poolRead(ctx, pool, func(b *pgx.Batch) {
		b.Queue(s.sql(requestEventsOverdueSQL)).QueryRow(scanInto(&overdue))
	})
	return overdue, err
}

var hasAnyJobSQL = register(`select (select n.id from @notifications n order by n.id desc limit 1) is not null`)

// HasAnyJob reports whether the schema has a job in any status.
func (s *Store) HasAnyJob(ctx context.Context, pool *pgxpool.Pool) (found bool, err error) {
	err = poolRead(ctx, pool, func(b *pgx.Batch) {
		b.Queue(s.sql(hasAnyJobSQL)).QueryRow(scanInto(&found))
	})
	return found, err
}
