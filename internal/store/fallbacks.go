package store

import (
	"context"
	"encoding/hex"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgtype"
	"github.com/jackc/pgx/v5/pgxpool"
)

// A fallback is a pending job that is due at its deadline. The SQL function decide_fallbacks chooses between it and its
// primary. The pre-send checks and the starter always apply that decision; the other callers only make it sooner.

const (
	// WaitsForFallback marks a fallback that waits for its primary's outcome.
	WaitsForFallback = "fallback"
)

// NewFallback is the fallback of a NewJob. Its ExpiresAt is zero if it is inherited.
type NewFallback struct {
	NewJob
	After time.Duration
}

// WithFallback iterates over the job and its fallback, if it has one.
func (j *NewJob) WithFallback(yield func(*NewJob) bool) {
	if yield(j) && j.Fallback != nil {
		yield(&j.Fallback.NewJob)
	}
}

type fallbackRow struct {
	*NewFallback
	primary uuid.UUID
}

var fallbackColumns = columns[fallbackRow]{
	{"job", "uuid", perItem(func(f *fallbackRow) pgtype.UUID { return pgUUID(f.primary) })},
	{"after_us", "bigint", perItem(func(f *fallbackRow) pgtype.Int8 { return pgInt8(micros(f.After)) })},
	{"channel", "text", perItem(func(f *fallbackRow) pgtype.Text { return text(f.Channel) })},
	{"recipient", "text", perItem(func(f *fallbackRow) pgtype.Text { return text(f.Recipient) })},
	{"recipient_key", "text", perItem(func(f *fallbackRow) pgtype.Text { return text(f.RecipientKey) })},
	{"payload", "text", perItem(func(f *fallbackRow) pgtype.Text { return text(string(f.storedPayload())) })},
	{"sensitive_payload", "text", perItem(func(f *fallbackRow) pgtype.Text {
		return pgtype.Text{String: f.sensitivePayload(), Valid: f.Sensitive}
	})},
	{"packed", "boolean", perItem(func(f *fallbackRow) pgtype.Bool { return pgtype.Bool{Bool: f.Packed != nil, Valid: true} })},
	{"templated", "boolean", perItem(func(f *fallbackRow) pgtype.Bool { return pgtype.Bool{Bool: f.Templated, Valid: f.Templated} })},
	{"expiry", "timestamptz", perItem(func(f *fallbackRow) pgtype.Timestamptz { return optionalTime(f.ExpiresAt) })},
	{"tail", "text", perItem((*fallbackRow).hexTail)},
}

func (f *fallbackRow) hexTail() pgtype.Text {
	if !f.hasTail() {
		return pgtype.Text{}
	}
	return text(hex.EncodeToString(f.tail[:]))
}

func (f *fallbackRow) sensitivePayload() string {
	if !f.Sensitive {
		return ""
	}
	return string(f.Payload)
}

// addFallbacksSQL stores the same rows as the SQL function add_fallback, which takes four statements for each fallback.
var addFallbacksSQL = register(`
with queued as (
    update @notification_queue q set on_ambiguous = q.on_ambiguous | 2
      from (select f.*, (left(f.job::text, 24)
                         || coalesce(f.tail, lpad(to_hex(('x' || right(f.job::text, 12))::bit(48)::bigint + 1), 12, '0')))::uuid as id
              from (select {unnested}) f offset 0) f
     where q.id = any(array[f.job])
    returning f.*, q.next_attempt_at, q.subqueue
), primaries as (
    update @notifications p set on_ambiguous = p.on_ambiguous | 2, fallback_id = f.id
      from queued f
     where p.id = any(array[f.job])
    returning f.*, p.tenant, p.priority, p.scheduled_at, p.max_attempts, p.trace_context, p.created_at, p.group_name, p.category,
              p.time_zone, p.sensitive, p.user_id, p.transit_us,
              coalesce(f.expiry, p.expires_at) as expires_at, p.expires_at as primary_expires_at,
              (p.on_ambiguous & 3) + case when f.packed then {packed} else 0 end
              + case when p.user_id is null and f.templated is null then 0 when f.packed then 8 else -8 end as flags
), fallbacks as materialized (
    select p.*, least(p.next_attempt_at + coalesce(nullif(p.after_us, 0) * interval '1 microsecond', interval '8760 hours'),
                      p.primary_expires_at) as deadline
      from primaries p
), stored as (
    insert into @notifications (id, tenant, idempotency_key, request_fingerprint, recipient, recipient_key, channel, payload,
                                priority, scheduled_at, expires_at, max_attempts, on_ambiguous, trace_context, created_at, legacy,
                                group_name, category, time_zone, sensitive, fallback_for, fallback_after_us, user_id, templated, transit_us)
    select id, tenant, 'fallback:' || job, decode('00', 'hex'), recipient, recipient_key, channel, payload::json,
           priority, scheduled_at, expires_at, max_attempts, flags, trace_context, created_at, null::boolean,
           group_name, category, time_zone, sensitive, job, after_us, user_id, templated, transit_us
      from fallbacks
), waiting as (
    insert into @notification_queue (id, tenant, channel, priority, next_attempt_at, expires_at, max_attempts, on_ambiguous,
                                     updated_at, subqueue, waits_for, sensitive_payload, deadline_at)
    select id, tenant, channel, priority, deadline, expires_at, max_attempts, flags,
           created_at, concat(replace(subqueue, '#~t', ''), case when templated then '#~t' end), 'fallback', sensitive_payload::json, deadline
      from fallbacks
)
select job, id from fallbacks`, fallbackColumns.placeholders(1)...)

// addFallbacks stores the fallbacks of the jobs that were inserted, and sets their FallbackID.
func (s *Store) addFallbacks(ctx context.Context, tx Querier, jobs []NewJob, resultIndexes []int, inserted []Inserted) error {
	var fallbacks []fallbackRow
	for i, index := range resultIndexes {
		if id := inserted[index].ID; jobs[i].Fallback != nil && id != uuid.Nil {
			fallbacks = append(fallbacks, fallbackRow{NewFallback: jobs[i].Fallback, primary: id})
		}
	}

	if len(fallbacks) == 0 {
		return nil
	}

	return s.queryWithForcedPlan(ctx, tx, s.sql(addFallbacksSQL), fallbackColumns.args(fallbacks), func(rows pgx.Rows) error {
		var primary, fallback uuid.UUID
		_, err := pgx.ForEachRow(rows, []any{&primary, &fallback}, func() error {
			inserted[resultIndex(primary)].FallbackID = fallback
			return nil
		})
		return err
	})
}

// The occasions of decide_fallbacks.
const (
	primaryChanged   = "changed"
	fallbackClaimed  = "claimed"
	fallbackStarting = "starting"
)

// decide_fallbacks would call a fallback unused if its primary's notification was deleted, although nothing may have been sent.
// If the primary may only be hidden, the fallback waits.
var decideFallbacksSQL = register(`
with fallbacks as materialized (
    select x.id, exists (
               select from @notifications f
                where f.id = x.id and f.fallback_state is distinct from 'started'
                  and not exists (select from @notifications p where p.id = f.fallback_for offset 0) offset 0) as lost
      from unnest($1::uuid[]) x (id)
)
select * from @decide_fallbacks(array(select id from fallbacks where not lost), $2::text)
union all
select id, case when ` + rowsMayBeHiddenSQL + ` then 'wait' else 'lost' end, statement_timestamp() + interval '10 seconds', false
  from fallbacks where lost`)

// FallbackVerdict is the decision on a claimed fallback. The zero value makes it wait briefly.
type FallbackVerdict struct {
	Unused    bool
	Until     time.Time // it waits that long for a report on its primary
	MayStart  bool
	Displaces bool // starting it cancels its primary
	StateLost bool // a primary has no notification, or neither a queue row nor an outcome

	// Only DecideFallbacks sets these. Of several primaries, Primary is an untried one if possible, and otherwise an unfinished one.
	Primary   Primary
	Primaries []Claimed
}

// Primary describes a fallback's primary for the pre-send checks.
type Primary struct {
	Claimed // only the ID, the tenant, the channel, the recipient, the priority, Sensitive, the payload, ExpiresIn and TriedFor

	queued    bool
	stateLost bool
	WaitsFor  string

	// Untried is true if it has had no call before the deadline, and no pause or open circuit stops its channel.
	Untried bool

	Served   bool          // a registered worker has its channel
	DueIn    time.Duration // negative if it is due
	Lateness time.Duration // since the fallback's deadline; 0 once it has yielded
	After    time.Duration
}

// Only a Web Push payload has an address, its endpoint. If the deadline and After were not stored, the original
// due time gives both.
var primariesSQL = register(`
select x.id, n.id, n.tenant, n.channel, n.recipient, n.recipient_key, n.priority, n.sensitive is true,
       (select b.body from (select `+claimedPayloadSQL+`) b (body) where strpos(b.body::text, '"subscription"') > 0),
       q.id is not null,
       q.id is null and not exists (select from @notification_outcomes o where o.id = n.id offset 0) and not `+rowsMayBeHiddenSQL+`,
       coalesce(q.waits_for, ''),
       coalesce(q.last_error is null and q.attempt_count = q.status and coalesce(q.locked_at > f.deadline, true)
                and coalesce(q.expires_at > statement_timestamp(), true) and not exists (
                    select`+coveringStatesSQL("n.channel")+`
                       and (c.paused_at is not null or c.channel = n.channel and c.doubted_at is not null) offset 0), false),
       n.channel in (select unnest(w.channels) from @workers w where w.gone_at is null),
       {due_in}, {expires_in}, -{lateness}, coalesce(own.fallback_after_us, {lateness} - {scheduled}), -{tried_since}
  from unnest($1::uuid[]) x (id)
  join @notifications own on own.id = any(array[x.id])
 cross join lateral (select case when own.fallback_after_us is null then coalesce(f.refunded_until, f.next_attempt_at) else f.deadline_at end as deadline
                       from @notification_queue f where f.id = x.id offset 0) f
  join @notifications n on n.id = any(coalesce(own.shared_primaries, array[own.fallback_for]))
  left join @notification_queue q on q.id = any(array[n.id])`,
	"{due_in}", microsUntil("q.next_attempt_at"),
	"{expires_in}", microsUntil("q.expires_at"),
	"{lateness}", microsUntil("f.deadline"),
	"{tried_since}", microsUntil("q.tried_since"),
	"{scheduled}", microsUntil("greatest(own.scheduled_at, own.created_at)"))

// microsUntil returns an expression for the time until a column's value, which is 0 if that is NULL or infinite.
func microsUntil(column string) string {
	return `case when isfinite(` + column + `) then (extract(epoch from ` + column + ` - statement_timestamp()) * 1000000)::bigint else 0 end`
}

func scanPrimary(row pgx.CollectableRow) (fallback uuid.UUID, primary Primary, err error) {
	var dueIn, expiresIn, lateness, after, triedFor int64
	err = row.Scan(
		&fallback,
		&primary.ID,
		&primary.Tenant,
		&primary.Channel,
		&primary.Recipient,
		&primary.RecipientKey,
		&primary.Priority,
		&primary.Sensitive,
		&primary.Payload,
		&primary.queued,
		&primary.stateLost,
		&primary.WaitsFor,
		&primary.Untried,
		&primary.Served,
		&dueIn,
		&expiresIn,
		&lateness,
		&after,
		&triedFor,
	)
	if err != nil {
		return uuid.Nil, Primary{}, err
	}

	primary.DueIn = fromMicros(dueIn)
	primary.ExpiresIn = fromMicros(expiresIn)
	primary.Lateness = fromMicros(lateness)
	primary.After = fromMicros(after)
	primary.TriedFor = fromMicros(triedFor)
	return fallback, primary, nil
}

func (s *Store) queueFallbackVerdicts(
	b *pgx.Batch, claimed []uuid.UUID, occasion string, verdicts map[uuid.UUID]FallbackVerdict,
) {
	queueForEachRow(b, s.sql(decideFallbacksSQL), []any{uuids(claimed), occasion}, func(row pgx.CollectableRow) error {
		var id uuid.UUID
		var verdict string
		var v FallbackVerdict
		if err := row.Scan(&id, &verdict, timeScanner{&v.Until}, &v.Displaces); err != nil {
			return err
		}

		v.Unused = verdict == "unused"
		v.StateLost = verdict == "lost"
		v.MayStart = verdict == "pending" || verdict == "needed" || verdict == "started"
		verdicts[id] = v
		return nil
	})
}

// DecideFallbacks returns the verdicts on claimed fallbacks. It leaves their primaries as they are.
func (s *Store) DecideFallbacks(
	ctx context.Context, pool *pgxpool.Pool, claimed []uuid.UUID,
) (map[uuid.UUID]FallbackVerdict, error) {
	verdicts := make(map[uuid.UUID]FallbackVerdict, len(claimed))
	err := poolRecord(ctx, pool, func(b *pgx.Batch) {
		s.queueFallbackVerdicts(b, claimed, fallbackClaimed, verdicts)
		queueForEachRow(b, s.sql(primariesSQL), []any{uuids(claimed)}, func(row pgx.CollectableRow) error {
			id, primary, err := scanPrimary(row)
			if err != nil {
				return err
			}

			verdict := verdicts[id]

			// Of several primaries, prefer one that is untried or still queued.
			preferred := (primary.queued && !verdict.Primary.queued) || (primary.Untried && !verdict.Primary.Untried)
			if verdict.Primaries == nil || preferred {
				verdict.Primary = primary
			}

			verdict.StateLost = verdict.StateLost || primary.stateLost
			verdict.Primaries = append(verdict.Primaries, primary.Claimed)
			verdicts[id] = verdict
			return nil
		})
	})
	return verdicts, err
}

// StartFallbacks is like DecideFallbacks, but each fallback that may start takes over from its primary.
func (s *Store) StartFallbacks(
	ctx context.Context, pool *pgxpool.Pool, claimed []uuid.UUID,
) (map[uuid.UUID]FallbackVerdict, error) {
	verdicts := make(map[uuid.UUID]FallbackVerdict, len(claimed))
	err := poolRecord(ctx, pool, func(b *pgx.Batch) {
		s.queueFallbackVerdicts(b, claimed, fallbackStarting, verdicts)
	})
	return verdicts, err
}

var (
	clearDeadlinesSQL = register(`
with mine as materialized (
    select q.id from @notification_queue q where q.id = any($1::uuid[]) and q.deadline_at is not null order by q.id for update
)
update @notification_queue q set deadline_at = null from mine where q.id = any(array[mine.id])`)
	clearOverdueSQL = register(`
update @notifications n
   set fallback_state = nullif(n.fallback_state, 'overdue'),
       fallback_after_us = case when n.fallback_for is not null then coalesce(n.fallback_after_us, 0) end
 where n.id = any($1::uuid[])`)
)

// RecordYields records that fallbacks have given their primaries more time. pairs lists both jobs of each.
func (s *Store) RecordYields(ctx context.Context, pool *pgxpool.Pool, pairs []uuid.UUID) error {
	return poolRecord(ctx, pool, func(b *pgx.Batch) {
		b.Queue(s.sql(clearDeadlinesSQL), uuids(pairs))
		b.Queue(s.sql(clearOverdueSQL), uuids(pairs))
	})
}

// Making a primary due restarts After from now, and making a fallback due ends its deadline.
var moveDeadlineSQL = register(`
with moved as materialized (
    select f.id, case when f.id <> n.id then statement_timestamp() + f.fallback_after_us * interval '1 microsecond' end as deadline
      from @notifications n join @notifications f on f.id = any(array[coalesce(n.fallback_id, n.id)])
     where n.id = $1::uuid and f.fallback_for is not null and (f.id = n.id or f.fallback_after_us > 0)
)
update @notification_queue q
   set next_attempt_at = least(q.next_attempt_at, m.deadline), deadline_at = case when m.deadline is not null then least(q.deadline_at, m.deadline) end
  from moved m where q.id = any(array[m.id]) and q.deadline_at is not null`)

var fallbacksOfSQL = register(`
select unnest(coalesce(n.shared_fallbacks, array[n.fallback_id])) from @notifications n
 where n.id = any($1::uuid[]) and num_nonnulls(n.fallback_id, n.shared_fallbacks) > 0`)

func (s *Store) fallbacksOf(ctx context.Context, q Querier, jobs []uuid.UUID) ([]uuid.UUID, error) {
	if len(jobs) == 0 {
		return nil, nil
	}
	return collect(ctx, q, s.sql(fallbacksOfSQL), []any{uuids(jobs)}, pgx.RowTo[uuid.UUID])
}

// SettleFallbacksOf cancels or wakes the fallbacks of jobs that the transaction has changed.
func (s *Store) SettleFallbacksOf(ctx context.Context, q Querier, jobs ...uuid.UUID) error {
	ids, err := s.fallbacksOf(ctx, q, jobs)
	if err != nil {
		return err
	}
	if len(ids) == 0 {
		return nil
	}

	_, err = q.Exec(ctx, s.sql(decideFallbacksSQL), uuids(ids), primaryChanged)
	return err
}

// wakeFallbacksSQL makes the fallbacks of the jobs in gone due, so that the pre-send checks decide on them.
const wakeFallbacksSQL = `woken as (
    update @notification_queue q
       set next_attempt_at = statement_timestamp(), updated_at = statement_timestamp(), waits_for = null
      from gone join @notifications n on n.id = any(array[gone.id])
     where q.id = any(coalesce(n.shared_fallbacks, array[n.fallback_id])) and q.waits_for = '` + WaitsForFallback + `'
)`

// A primary's fingerprint covers its fallback's recipient and payload.
var erasePrimariesSQL = register(`
update @notifications p set request_fingerprint = ''
  from @notifications f where f.id = any($1::uuid[]) and p.id = any(array[f.fallback_for])`)
