package store

import (
	"context"
	"encoding/json"
	"maps"
	"slices"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgtype"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/notifyq/notifyq/notifyqtype"
)

// A request is one idempotency key with its job, its fallback and its digest.

// The outcomes of a request.
const (
	RequestSent      = "sent"    // a job was accepted, or a report has proven an attempt
	RequestUnknown   = "unknown" // an attempt may have sent it
	RequestFailed    = "failed"
	RequestCancelled = "cancelled"
)

// requestSQL is the only definition of a request's outcome. It joins the job x.id to its request r, which has the columns
// of Request.
//
// The deciding job is one that was sent, then a live one, then one in doubt. Among equals, a digest or a started fallback
// stands for the caller's job. An unused fallback therefore never decides. A lost claim does not put it or a digest item in
// doubt, because neither reaches a provider.
//
// A digest that was sent without an item cancels that item, unless an earlier attempt may have had it and may have been sent.
const requestSQL = `
 cross join lateral (
     select c.id, bool_and(j.status >= {sent}) over () as ended, j.id as decided_by, j.finished_at,
            case when j.sent then '` + RequestSent + `' when j.status < {sent} then '' when j.in_doubt then '` + RequestUnknown + `'
                 when j.status = {cancelled} or j.omitted is not null then '` + RequestCancelled + `' else '` + RequestFailed + `' end as outcome,
            case when j.sent and j.status <> {sent} then 'reported' else coalesce(j.omitted, j.reason, '') end as reason,
            j.private_reason is true and not j.sent as private_reason,
            j.status = {cancelled} and not j.sent as cancelled, j.private_reason is not null as by_operator
       from (select coalesce((select p.id from @notifications p where p.id = g.fallback_for), g.id) as id,
                    coalesce(g.digest_id, g.fallback_id, g.id) as partner,
                    case when g.fallback_id is not null then g.shared_fallbacks
                         else (select p.shared_fallbacks from @notifications p where p.id = g.fallback_for) end as fallbacks
               from @notifications g where g.id = x.id offset 0) c
      cross join lateral (
          select n.id, coalesce(o.status, {pending}) as status, o.reason, o.private_reason, o.finished_at,
                 a.in_doubt and not m.always and n.digest_window_us is null
                            and (n.fallback_for is null or n.fallback_state is not distinct from 'started') as in_doubt,
                 (o.status = {sent} and m.reason is null or a.proven and not m.always) is true as sent,
                 case when m.always or a.proven is not true then m.reason end as omitted,
                 case when n.id = c.id then 1 when n.fallback_for is null or n.fallback_state = 'started' then 2 else 0 end as rank
            from @notifications n
            left join lateral (select o.status, o.reason, o.private_reason, o.finished_at,
                                      case when n.digest_size is not null and strpos(o.rendering::text, c.id::text) > 0
                                           then coalesce(o.rendering -> 'omissions' -> c.id::text, json_build_object('reason', '` + OmittedByHook + `')) end as omission
                                 from @notification_outcomes o where o.id = n.id offset 0) o on true
           cross join lateral (select o.omission ->> 'reason' as reason, o.omission ->> 'always' is not null as always) m
           cross join lateral (select bool_or(` + provenAttemptSQL + `) as proven, ` + inDoubtSQL + ` as in_doubt
                                 from @notification_attempts a where a.id = n.id) a
           where n.id = any(array[c.id, c.partner] || c.fallbacks) offset 0) j
      order by j.sent desc, j.status < {sent} desc, j.in_doubt desc, j.rank desc
      limit 1) r`

// Request is the state of a request.
type Request struct {
	// ID is the caller's job. It is the given job itself for a digest, and for a fallback whose primary was deleted.
	ID uuid.UUID

	Ended bool // none of its jobs is pending or processing

	// Outcome is empty or RequestSent until the request has ended.
	Outcome string

	// DecidedBy is the job that Outcome describes, or a live job if Outcome is empty. An item whose digest was deleted
	// decides itself, with ReasonDigested.
	DecidedBy     uuid.UUID
	Reason        string    // of that job; it may be the free text of a cancellation
	PrivateReason bool      // tenants must not see Reason
	FinishedAt    time.Time // of that job
}

const requestColumns = `r.id, r.ended, r.outcome, r.decided_by, r.reason, r.private_reason, r.finished_at`

func (r *Request) targets() []any {
	return []any{&r.ID, &r.Ended, &r.Outcome, &r.DecidedBy, &r.Reason, &r.PrivateReason, timeScanner{&r.FinishedAt}}
}

var requestsSQL = register(`select ` + requestColumns + `, x.id from unnest($1::uuid[]) x (id)` + requestSQL)

// Requests returns the request of each job that exists, by the job's ID. It does not check tenants.
func (s *Store) Requests(ctx context.Context, pool *pgxpool.Pool, jobs []uuid.UUID) (map[uuid.UUID]Request, error) {
	found := make(map[uuid.UUID]Request, len(jobs))
	err := poolRead(ctx, pool, func(b *pgx.Batch) {
		queueForEachRow(b, s.sql(requestsSQL), []any{uuids(jobs)}, func(row pgx.CollectableRow) error {
			var id uuid.UUID
			var r Request
			if err := row.Scan(append(r.targets(), &id)...); err != nil {
				return err
			}

			found[id] = r
			return nil
		})
	})
	return found, err
}

// While worker_options has request_events, every transaction that may change an outcome adds its jobs to finished_jobs. The
// events are written later, because only a later snapshot sees both jobs of a pair that end concurrently.

// The option belongs to the schema, so a worker without it must not remove it: the others may only be restarting. Instead,
// each minute in which jobs are overdue adds a row to worker_options, and workers with the option delete those rows. Unlike a
// timestamp, a count ignores the time when all workers or the database were down.
const (
	// RequestEventsGrace is how long workers run without a publisher of request events before they remove the option.
	RequestEventsGrace = time.Hour

	requestEventsOnSQL = `exists (select from @worker_options w where w.name = 'request_events')`
	isOverdueRowSQL    = `starts_with(w.name, 'request_events overdue ')`
	// firstFinishedSQL is NULL if finished_jobs is empty. ORDER BY selects the index.
	firstFinishedSQL   = `(select f.finished_at from @finished_jobs f order by f.job_id limit 1)`
	requestsOverdueSQL = `coalesce(` + firstFinishedSQL + ` < statement_timestamp() - interval '1 minute', false)`
)

var (
	startRequestEventsSQL = register(`insert into @worker_options (name) values ('request_events') on conflict do nothing`)
	clearOverdueRowsSQL   = register(`delete from @worker_options w where ` + isOverdueRowSQL)
	requestEventsStateSQL = register(`
select ` + requestEventsOnSQL + ` and not exists (select from @worker_options w where ` + isOverdueRowSQL + `),
       (array(select f.job_id from @finished_jobs f order by f.job_id limit $1))[1]`)
)

// StartRequestEvents stores the option, and restarts its grace period.
func (s *Store) StartRequestEvents(ctx context.Context, pool *pgxpool.Pool) error {
	return poolWrite(ctx, pool, func(b *pgx.Batch) {
		b.Queue(s.sql(clearOverdueRowsSQL))
		b.Queue(s.sql(startRequestEventsSQL))
	})
}

// RequestBacklog is the result of RequestEventsState.
type RequestBacklog struct {
	Started bool      // StartRequestEvents would change nothing
	Waiting bool      // jobs await their events
	After   uuid.UUID // lower than the IDs of those jobs
}

// RequestEventsState looks for up to limit jobs that await their events, so it takes as long as the search of a batch.
func (s *Store) RequestEventsState(ctx context.Context, pool *pgxpool.Pool, limit int) (RequestBacklog, error) {
	var state RequestBacklog
	var first pgtype.UUID
	err := workerRead(ctx, pool, func(b *pgx.Batch) {
		b.Queue(s.sql(requestEventsStateSQL), limit).QueryRow(scanInto(&state.Started, &first))
	})
	if err != nil {
		return RequestBacklog{}, err
	}

	state.Waiting = first.Valid

	// Keep only the ID's time. Without the version that follows, After sorts before the ID.
	copy(state.After[:], first.Bytes[:6])
	return state, nil
}

// RequestEventsDue reports whether a worker with the option has anything to do.
func (s *Store) RequestEventsDue(ctx context.Context, pool *pgxpool.Pool) (bool, error) {
	state, err := s.RequestEventsState(ctx, pool, 1)
	return !state.Started || state.Waiting, err
}

var (
	addOverdueRowSQL = register(`
with mark as materialized (
    select 'request_events overdue ' || floor(extract(epoch from statement_timestamp()) / 60)::bigint as name where ` + requestEventsOnSQL + `
)
insert into @worker_options (name) select name from mark on conflict do nothing`)
	stopRequestEventsSQL = register(`
delete from @worker_options o
 where starts_with(o.name, 'request_events') and (select count(*) from @worker_options w where ` + isOverdueRowSQL + `) > $1::bigint`)
	dropFinishedSQL = register(`
with mine as materialized (
    select f.job_id, f.finished_at from @finished_jobs f where not ` + requestEventsOnSQL + ` order by f.job_id limit $1 for update skip locked
)
delete from @finished_jobs f using mine where f.job_id = any(array[mine.job_id]) and f.finished_at = mine.finished_at`)
)

// ExpireRequestEvents counts the current minute against RequestEventsGrace, and reports whether it has removed the option.
// Without the option, it deletes up to limit rows of finished_jobs. Call it only if SweepFleet found overdue jobs.
func (s *Store) ExpireRequestEvents(ctx context.Context, pool *pgxpool.Pool, limit int) (stopped bool, deleted int, err error) {
	err = poolWrite(ctx, pool, func(b *pgx.Batch) {
		b.Queue(s.sql(addOverdueRowSQL))
		b.Queue(s.sql(stopRequestEventsSQL), int64(RequestEventsGrace/time.Minute)).Exec(func(tag pgconn.CommandTag) error {
			stopped = tag.RowsAffected() > 0
			return nil
		})

		b.Queue(s.sql(dropFinishedSQL), limit).Exec(func(tag pgconn.CommandTag) error {
			deleted = int(tag.RowsAffected())
			return nil
		})
	})
	if err != nil {
		return false, deleted, err
	}

	return stopped, deleted, nil
}

// finishedJob is a row of finished_jobs.
type finishedJob struct {
	ID       uuid.UUID
	At       pgtype.Timestamptz
	Requests []uuid.UUID // the callers' jobs: a digest's items, a fallback's primary, or the job itself
	More     bool        // the batch is full
}

// A frozen worker must not keep the locks, which erasure and reports wait for.
const beforeRequestEventsSQL = `select set_config('idle_in_transaction_session_timeout', '10000', true), ` + noTimeoutSQL

// A digest counts as its items. The commit unlocks the rows that do not fit.
var takeFinishedSQL = register(`
with taken as materialized (
    select f.job_id, f.finished_at from @finished_jobs f where f.job_id > $1::uuid order by f.job_id limit $2 for update skip locked
), sized as materialized (
    select t.job_id, t.finished_at, n.digest_size, coalesce(n.fallback_for, n.id) as caller, sum(n.size) over () as total,
           sum(n.size) over (order by t.job_id rows between unbounded preceding and 1 preceding) as before
      from taken t
     cross join lateral (select n.id, n.fallback_for, n.digest_size, coalesce(n.digest_size, 1) as size
                           from (select) one left join @notifications n on n.id = t.job_id offset 0) n
)
select s.job_id, s.finished_at,
       case when s.digest_size is null then array(select n.id from @notifications n where n.id = s.caller)
            else array(select n.id from @notifications n where n.digest_id = s.job_id) end,
       s.total >= $2
  from sized s where coalesce(s.before, 0) < $2 order by s.job_id`)

// The lock orders a request's events, and excludes erasure while they copy the key.
var lockRequestsSQL = register(`
select n.id from unnest($1::uuid[]) x (id)
 cross join lateral (select n.id from @notifications n where n.id = x.id for no key update skip locked) n`)

// Erasure cannot reach the reason in an event, and tenants read it. The text of an operator or of Skip therefore becomes a code.
const eventReasonSQL = `case when not r.cancelled then r.reason when r.by_operator then 'cancel_requested'
            when r.reason in ('cancel_requested', 'replaced', 'retracted', 'group_cancelled', 'erased', 'payload_erased', 'category_limit',
                              'fallback_started', 'fallback_unused', '` + notifyqtype.ReasonSuppressed + `', '` + notifyqtype.ReasonUnreachable + `',
                              '` + notifyqtype.ReasonCopied + `') then r.reason else 'skipped' end`

// An outcome must not change just because retention has deleted a job. Hence sent is final, and a job that has lost its
// digest or fallback has no event. A further device's job has no fallback of its own, so its cancellation is final.
var changeOutcomesSQL = register(`
with changed as materialized (
    select x.id, r.outcome, r.decided_by, ` + eventReasonSQL + ` as reason, statement_timestamp() as now
      from unnest($1::uuid[]) x (id)` + requestSQL + `
     where r.ended and (r.by_operator or r.outcome <> '` + RequestCancelled + `' or r.reason not in ('` + notifyqtype.ReasonDigested + `', 'fallback_started')
                        or r.reason = 'fallback_started' and (select n.fallback_id is null from @notifications n where n.id = x.id))
)
update @notifications n set request_outcome = c.outcome, request_sequence = coalesce(n.request_sequence, 0) + 1
  from changed c where n.id = any(array[c.id]) and coalesce(n.request_outcome, '') not in (c.outcome, '` + RequestSent + `')
returning n.id, c.outcome, c.decided_by, n.request_sequence, c.now, c.reason, n.tenant, n.channel,
          coalesce(n.masked_key, n.idempotency_key), coalesce(n.group_name, ''), coalesce(n.category, ''), coalesce(n.user_id, ''),
          n.recipient_key`)

var finishedColumns = columns[finishedJob]{
	{"job_id", "uuid", perItem(func(f *finishedJob) pgtype.UUID { return pgUUID(f.ID) })},
	{"finished_at", "timestamptz", perItem(func(f *finishedJob) pgtype.Timestamptz { return f.At })},
}

var deleteFinishedSQL = register(`
delete from @finished_jobs f using unnest({arrays}) x ({columns}) where f.job_id = any(array[x.job_id]) and f.finished_at = x.finished_at`,
	finishedColumns.placeholders(1)...)

type requestEventBody struct {
	EventID   uuid.UUID `json:"eventId"`
	Type      string    `json:"type"`
	JobID     uuid.UUID `json:"jobId"`
	Outcome   string    `json:"outcome"`
	DecidedBy uuid.UUID `json:"decidedBy"`
	Sequence  int16     `json:"sequence"`
	Timestamp string    `json:"timestamp"`
}

func scanRequestEvent(row pgx.CollectableRow) (DetailedEvent, error) {
	body := requestEventBody{EventID: uuid.Must(uuid.NewV7()), Type: notifyqtype.TopicRequestFinished}
	var event DetailedEvent
	var at time.Time
	err := row.Scan(
		&body.JobID,
		&body.Outcome,
		&body.DecidedBy,
		&body.Sequence,
		timeScanner{&at},
		&event.Reason,
		&event.Tenant,
		&event.Channel,
		&event.IdempotencyKey,
		&event.Group,
		&event.Category,
		&event.User,
		&event.RecipientKey,
	)
	if err != nil {
		return DetailedEvent{}, err
	}

	body.Timestamp = eventTimestamp(at)
	event.ID = body.EventID
	event.Topic = body.Type
	event.JobID = body.JobID
	event.Key = body.JobID.String()
	event.Body, _ = json.Marshal(body) // these types always encode
	return event, nil
}

// RequestBatch is the result of PublishRequestEvents.
type RequestBatch struct {
	Events  int
	Skipped bool      // another transaction has locked a request, so its job is still listed
	Next    uuid.UUID // where to continue; Nil at the end
}

// PublishRequestEvents writes the events for the finished jobs after an ID, in one transaction that waits for no lock. It
// handles limit requests, or more to complete a digest. Tenants' endpoints get the events even if outbox is false.
func (s *Store) PublishRequestEvents(
	ctx context.Context, pool *pgxpool.Pool, after uuid.UUID, limit int, outbox bool,
) (RequestBatch, error) {
	var done RequestBatch
	err := InTx(ctx, pool, func(tx Querier) (err error) {
		done, err = s.publishRequestEvents(ctx, tx, after, limit, outbox)
		return err
	})
	if err != nil {
		return RequestBatch{}, err
	}
	return done, nil
}

func (s *Store) publishRequestEvents(
	ctx context.Context, tx Querier, after uuid.UUID, limit int, outbox bool,
) (RequestBatch, error) {
	if _, err := tx.Exec(ctx, beforeRequestEventsSQL); err != nil {
		return RequestBatch{}, err
	}

	jobs, err := collect(ctx, tx, s.sql(takeFinishedSQL), []any{pgUUID(after), limit}, pgx.RowToStructByPos[finishedJob])
	if err != nil {
		return RequestBatch{}, err
	}
	if len(jobs) == 0 {
		return RequestBatch{}, nil
	}

	locked, complete, err := s.lockRequests(ctx, tx, jobs)
	if err != nil {
		return RequestBatch{}, err
	}

	events, err := collect(ctx, tx, s.sql(changeOutcomesSQL), []any{uuids(locked)}, scanRequestEvent)
	if err != nil {
		return RequestBatch{}, err
	}
	for i := range events {
		events[i].Outbox = outbox
	}

	if err := s.PublishJobEvents(ctx, tx, events); err != nil {
		return RequestBatch{}, err
	}
	if _, err := tx.Exec(ctx, s.sql(deleteFinishedSQL), finishedColumns.args(complete)...); err != nil {
		return RequestBatch{}, err
	}

	done := RequestBatch{Events: len(events), Skipped: len(complete) < len(jobs)}
	if last := jobs[len(jobs)-1]; last.More {
		done.Next = last.ID
	}
	return done, nil
}

// lockRequests returns the requests that it could lock, and the jobs whose requests were all locked.
func (s *Store) lockRequests(
	ctx context.Context, tx Querier, jobs []finishedJob,
) (locked []uuid.UUID, complete []finishedJob, err error) {
	missing := make(map[uuid.UUID]bool, len(jobs))
	for _, j := range jobs {
		for _, id := range j.Requests {
			missing[id] = true
		}
	}

	requests := slices.Collect(maps.Keys(missing))
	locked, err = collect(ctx, tx, s.sql(lockRequestsSQL), []any{uuids(requests)}, pgx.RowTo[uuid.UUID])
	if err != nil {
		return nil, nil, err
	}

	for _, id := range locked {
		delete(missing, id)
	}

	for _, j := range jobs {
		if !slices.ContainsFunc(j.Requests, func(id uuid.UUID) bool { return missing[id] }) {
			complete = append(complete, j)
		}
	}
	return locked, complete, nil
}
