package store

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgtype"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/notifyq/notifyq/notifyqtype"
)

// A job event stores no redundant data: its ID derives from the job and its body from the row. Computing both in Go
// costs a tenth as much as in SQL.

// eventID is event_id() of the schema: the job's UUIDv7 with version 8 and, in place of its 12 sub-millisecond bits, the status
// (2 bits) and the redrive count (10 bits).
func eventID(job uuid.UUID, status int16, redrives int32) uuid.UUID {
	bits := uint16(status-StatusSent)<<10 | uint16(redrives) //nolint:gosec // a CHECK bounds both
	job[6] = 0x80 | byte(bits>>8)
	job[7] = byte(bits)
	return job
}

// eventBody builds the webhook body. It uses only immutable columns, so every attempt sends the same bytes.
func eventBody(id, job uuid.UUID, status, attempts int16, at time.Time) []byte {
	const format = `{"eventId":"%s","jobId":"%s","status":"%s","attemptCount":%d,"timestamp":"%s"}`

	body := make([]byte, 0, 192)
	return fmt.Appendf(body, format, id, job, eventStatusNames[status], attempts, eventTimestamp(at))
}

var eventStatusNames = [...]string{
	StatusSent:         "SENT",
	StatusFailed:       "FAILED",
	StatusDeadLettered: "DEAD_LETTERED",
}

// eventTimestamp formats a time for the body of an event.
func eventTimestamp(t time.Time) string {
	return t.UTC().Format("2006-01-02T15:04:05.000Z")
}

// EventDetails holds the attributes by which an event can be routed.
type EventDetails struct {
	Tenant         string `json:"tenant,omitempty"`
	Channel        string `json:"channel,omitempty"`
	IdempotencyKey string `json:"idempotencyKey,omitempty"`
	User           string `json:"user,omitempty"`
	Group          string `json:"group,omitempty"`
	Category       string `json:"category,omitempty"`
	Reason         string `json:"reason,omitempty"`
}

// appendTo returns body, a JSON object with at least one member, with the non-empty details added.
func (d EventDetails) appendTo(body []byte) []byte {
	if d == (EventDetails{}) || len(body) == 0 {
		return body
	}
	members, _ := json.Marshal(d) // strings always encode

	// Join the two objects: {"a":1} and {"b":2} become {"a":1,"b":2}.
	members[0] = ','
	return slices.Concat(body[:len(body)-1], members)
}

// DetailedEvent is an event of notifyq's that stores its body and details, because they cannot be derived from an outcome.
type DetailedEvent struct {
	EventDetails
	JobID        uuid.UUID
	ID           uuid.UUID
	Topic        string
	Key          string
	RecipientKey string
	Body         []byte // a JSON object without the details
	Outbox       bool   // the service has opted in to the topic
}

var detailedEventColumns = columns[DetailedEvent]{
	{"id", "uuid", perItem(func(e *DetailedEvent) pgtype.UUID { return pgUUID(e.ID) })},
	{"topic", "text", perItem(func(e *DetailedEvent) pgtype.Text { return text(e.Topic) })},
	{"key", "text", perItem(func(e *DetailedEvent) pgtype.Text { return text(e.Key) })},
	{"body", "text", perItem(func(e *DetailedEvent) pgtype.Text { return text(string(e.Body)) })},
	{"tenant", "text", perItem(func(e *DetailedEvent) pgtype.Text { return text(e.Tenant) })},
	{"channel", "text", perItem(func(e *DetailedEvent) pgtype.Text { return text(e.Channel) })},
	{"idempotency_key", "text", perItem(func(e *DetailedEvent) pgtype.Text { return optionalText(e.IdempotencyKey) })},
	{"group_name", "text", perItem(func(e *DetailedEvent) pgtype.Text { return optionalText(e.Group) })},
	{"category", "text", perItem(func(e *DetailedEvent) pgtype.Text { return optionalText(e.Category) })},
	{"user_id", "text", perItem(func(e *DetailedEvent) pgtype.Text { return optionalText(e.User) })},
	{"recipient_key", "text", perItem(func(e *DetailedEvent) pgtype.Text { return optionalText(e.RecipientKey) })},
}

// hashedEventsSQL is a list of detailed events, with their reasons $1 and jobs $2. An event about a suppression has a key of
// its own, and no address hash.
const hashedEventsSQL = `(
    select e.*, (select ` + addressHashSQL + ` from @notifications n
                  where n.id = e.job_id and n.recipient_key is not distinct from e.recipient_key) as address_hash
      from (select {unnested}, unnest($1::text[]) as reason, unnest($2::uuid[]) as job_id) e)`

func hashedEventArgs(events []DetailedEvent) []any {
	reasons := column(events, func(e *DetailedEvent) pgtype.Text { return optionalText(e.Reason) })
	jobs := column(events, func(e *DetailedEvent) pgtype.UUID { return optionalUUID(e.JobID) })
	return detailedEventColumns.args(events, reasons, jobs)
}

var publishDetailedSQL = register(`
with hashed as materialized `+hashedEventsSQL+`
insert into @outbox_events ({columns}, reason, address_hash)
select id, topic, key, convert_to(body, 'UTF8'), tenant, channel, idempotency_key, group_name, category, user_id, recipient_key,
       reason, address_hash
  from hashed`, detailedEventColumns.placeholders(3)...)

// PublishJobEvents writes events for tenants' endpoints and, if they are meant for it, to the outbox.
func (s *Store) PublishJobEvents(ctx context.Context, tx Querier, events []DetailedEvent) error {
	if err := s.fanOutEvents(ctx, tx, events); err != nil {
		return err
	}

	events = slices.DeleteFunc(events, func(e DetailedEvent) bool { return !e.Outbox })
	if len(events) == 0 {
		return nil
	}

	_, err := tx.Exec(ctx, s.sql(publishDetailedSQL), hashedEventArgs(events)...)
	return err
}

// ClaimedEvent is an event claimed by a relay. Topic and Key are empty for a job event, and Status is 0 for an
// application event.
type ClaimedEvent struct {
	EventDetails
	ID        uuid.UUID
	JobID     uuid.UUID
	Status    int16
	Topic     string
	Key       string
	Body      []byte
	Headers   map[string]string
	OrderKey  uuid.UUID // zero unless the event is ordered
	CreatedAt time.Time
	ClaimedAt time.Time
	Due       Cursor
	Failures  int32
	Throttles int16            // the refusals that used no attempt
	Delivery  *ClaimedDelivery // set by ClaimDeliveries

	own bool // notifyq wrote it
}

// Scans outbox_events_pending from a cursor, like claimSQL. next_attempt_at is set to the lease expiry, which hides the row
// from other claims until then. An expired claim counts as a failure, to expose events that crash their relay.
//
// Application event bodies can be 1 MiB, so the claim also stops at a byte limit. The commit unlocks any surplus rows.
//
// The first claim fixes the body's format, and looks up the reason if the event has none. An event that was tried without a stored
// format may have been sent, so it keeps the short one.
const claimEventsTemplate = `
with due as materialized ({due}
), fitting as materialized (
    select s.*, statement_timestamp() as now
      from (select d.*, sum(d.size) over (order by d.next_attempt_at {direction}, d.id {direction}) - d.size as before
              from due d) s
     where s.before < $4
)
update @outbox_events e
   set claim_token = $5, locked_by = $6, next_attempt_at = statement_timestamp() + $7::bigint * interval '1 microsecond',
       detailed = coalesce(e.detailed, $8::boolean and e.failure_count = 0 and e.next_attempt_at <= e.created_at),
       reason = coalesce(e.reason, f.reason),
       deferred_for = null, failure_count = e.failure_count + (e.claim_token is not null)::int,
       last_error = case when e.claim_token is null then e.last_error else 'the relay that held it did not report back in time' end
  from fitting f
 where e.id = any(array[f.id])
returning e.id, e.job_id, e.status, e.attempt_count, e.topic, e.key, e.body, e.created_at, f.now, e.failure_count,
          f.next_attempt_at, case when e.job_id is null then e.channel is not null else e.detailed end,
          coalesce(f.tenant, e.tenant, ''), coalesce(f.channel, e.channel, ''), coalesce(f.idempotency_key, e.idempotency_key, ''),
          coalesce(f.group_name, e.group_name, ''), coalesce(f.category, e.category, ''), coalesce(f.user_id, e.user_id, ''),
          coalesce(e.reason, ''), e.headers, e.order_key, f.own, coalesce(e.throttle_count, 0)`

const dueEventsTemplate = `
    select e.id, e.next_attempt_at, coalesce(octet_length(e.body), 0) as size,
           e.topic is null or ` + isOwnEventSQL + ` as own,
           n.tenant, n.channel, n.idempotency_key, n.group_name, n.category, n.user_id,
           case when e.detailed is null and e.reason is null and e.status <> {sent} then (
               select o.reason from @notification_outcomes o where o.id = e.job_id and o.redrive_count = e.redrive_count) end as reason
      from @outbox_events e
      left join lateral (
          select n.tenant, n.channel, coalesce(n.masked_key, n.idempotency_key) as idempotency_key, n.group_name, n.category, n.user_id
            from @notifications n where n.id = e.job_id offset 0) n on true
     where {which}
       and (e.next_attempt_at, e.id) > ({cursor}) and e.next_attempt_at <= statement_timestamp()
     order by e.next_attempt_at {direction}, e.id {direction}
     limit {limit}
       for update of e skip locked`

const isPendingEventSQL = `e.published_at is null and e.parked_at is null`

var (
	claimEventsSQL      = registerEventClaim("asc")
	claimNewestEventSQL = registerEventClaim("desc")
)

func registerEventClaim(direction string) statement {
	return register(claimEventsTemplate,
		"{due}", dueEventsTemplate,
		"{which}", isPendingEventSQL+` and `+isForwardedSQL+` is not true`,
		"{cursor}", "$1::timestamptz, $2::uuid",
		"{limit}", "$3",
		"{direction}", direction,
	)
}

// ClaimEvents claims up to limit due events after a cursor, stopping once their bodies total maxBytes. The result is
// unordered. It leaves forwarded requests to ClaimByTopic.
func (s *Store) ClaimEvents(
	ctx context.Context, pool *pgxpool.Pool, claimant Claimant, low Cursor, limit, maxBytes int,
) ([]ClaimedEvent, error) {
	return s.claimEvents(ctx, pool, s.sql(claimEventsSQL), claimant, low, limit, maxBytes)
}

// ClaimNewestEvent claims the event that fell due last, if there is one.
func (s *Store) ClaimNewestEvent(ctx context.Context, pool *pgxpool.Pool, claimant Claimant) ([]ClaimedEvent, error) {
	return s.claimEvents(ctx, pool, s.sql(claimNewestEventSQL), claimant, Cursor{}, 1, 1)
}

func (s *Store) claimEvents(
	ctx context.Context, pool *pgxpool.Pool, sql string, claimant Claimant, low Cursor, limit, maxBytes int,
) ([]ClaimedEvent, error) {
	var events []ClaimedEvent
	err := poolWrite(ctx, pool, func(b *pgx.Batch) {
		args := []any{
			cursorTime(low),
			pgUUID(low.ID),
			limit,
			maxBytes,
			pgUUID(claimant.Token),
			claimant.Worker,
			micros(claimant.Lease),
			s.DetailedEvents,
		}
		b.Queue(sql, args...).Query(collectInto(&events, scanEvent))
		s.queueOrderCheck(b)
	})
	return events, err
}

func scanEvent(row pgx.CollectableRow) (ClaimedEvent, error) {
	var event ClaimedEvent
	var job, orderKey pgtype.UUID
	var status, attempts pgtype.Int2
	var topic, key pgtype.Text
	var detailed bool
	err := row.Scan(
		&event.ID,
		&job,
		&status,
		&attempts,
		&topic,
		&key,
		&event.Body,
		timeScanner{&event.CreatedAt},
		&event.ClaimedAt,
		&event.Failures,
		timeScanner{&event.Due.At},
		&detailed,
		&event.Tenant,
		&event.Channel,
		&event.IdempotencyKey,
		&event.Group,
		&event.Category,
		&event.User,
		&event.Reason,
		&event.Headers,
		&orderKey,
		&event.own,
		&event.Throttles,
	)
	if err != nil {
		return ClaimedEvent{}, err
	}

	event.JobID = job.Bytes
	event.OrderKey = orderKey.Bytes
	event.Status = status.Int16
	event.Topic = topic.String
	event.Key = key.String
	event.Due.ID = event.ID

	if job.Valid {
		event.Body = eventBody(event.ID, event.JobID, event.Status, attempts.Int16, event.CreatedAt)
	}
	if detailed && !event.Source().IsForwarded() {
		event.Body = event.appendTo(event.Body)
	}

	return event, nil
}

// See renewSQL for SKIP LOCKED.
var renewEventsSQL = register(`
with mine as materialized (
    select e.id
      from unnest($1::uuid[], $2::uuid[]) as m(id, token)
     cross join lateral (
         select e.id from @outbox_events e where e.id = m.id and e.claim_token = m.token for update skip locked) e
)
update @outbox_events e
   set next_attempt_at = statement_timestamp() + $3::bigint * interval '1 microsecond'
  from mine where e.id = any(array[mine.id])
returning e.id, e.claim_token, 0::bigint`)

// RenewEvents extends leases to d from now and returns the renewed claims.
func (s *Store) RenewEvents(ctx context.Context, pool *pgxpool.Pool, claims Claims, d time.Duration) (Claims, error) {
	renewed, err := s.renewClaims(ctx, pool, s.sql(renewEventsSQL), claims, micros(d))
	return renewed.Claims, err
}

// EventFailed is a claim that ends with a failure, after which the event waits or is parked. Parked is the reason, or
// empty.
type EventFailed struct {
	ID        uuid.UUID
	Token     uuid.UUID
	Delay     time.Duration
	Error     string
	Parked    string
	Endpoint  string
	Target    string // of the endpoint, as of the claim
	Uncounted bool   // it uses no attempt
	Throttled bool   // it counts among the event's Throttles instead

	Attempt *notifyqtype.WebhookAttempt // only for a delivery that was sent
}

// EventReleased is a claim released without a failure. A disabled endpoint parks the event until it is enabled;
// if it has been enabled meanwhile, the event is due after Delay like any other.
type EventReleased struct {
	ID       uuid.UUID
	Token    uuid.UUID
	Delay    time.Duration
	Disabled EndpointKey // zero: none

	// DeferredFor, if set, names the endpoint for which ResumeEvents can end the delay early.
	DeferredFor string

	Attempt *notifyqtype.WebhookAttempt // only for a delivery that was sent
}

// EventBatch holds the outcomes to record in one transaction. IDs must be distinct.
type EventBatch struct {
	Published Claims
	Forwarded Claims      // published requests, which are deleted
	Delivered []Delivered // published deliveries of tenants
	Failed    []EventFailed
	Released  []EventReleased

	// Runs has an entry for each ordered event above, which is the last of its run.
	Runs []EventRun
}

// Fenced only by the token, like sentSQL. Rows are locked in parameter order, which is ID order.
var publishedSQL = register(`
update @outbox_events e
   set published_at = statement_timestamp(), claim_token = null, locked_by = null
  from unnest($1::uuid[], $2::uuid[]) as p(id, token)
 where e.id = any(array[p.id]) and e.claim_token = p.token
returning e.id`)

var (
	eventFailedSQL   = register(eventFailedTemplate, withoutLog...)
	eventReleasedSQL = register(eventReleasedTemplate, withoutLog...)
)

var eventFailedTemplate = strings.NewReplacer(eventFailedColumns.placeholders(1)...).Replace(`
update @outbox_events e
   set failure_count = e.failure_count + (not f.uncounted)::int, last_error = coalesce(f.error, e.last_error), claim_token = null, locked_by = null,
       throttle_count = case when f.throttled then coalesce(e.throttle_count, 0) + 1 else e.throttle_count end,
       next_attempt_at = f.due, parked_at = f.parked_at, parked_reason = f.parked, endpoint = case when f.parked is not null then f.endpoint end{log}
  from (select f.*, statement_timestamp() + f.delay * interval '1 microsecond' as due,
               case when f.parked is not null then statement_timestamp() end as parked_at
          from unnest({arrays}{attempts}) as f({columns}{attempt}) offset 0) f
 where e.id = any(array[f.id]) and e.claim_token = f.token
returning e.id`)

// Parking an event and enabling its endpoint both lock the endpoint's row first. Otherwise an event could be parked
// just after the missed events were redriven, and stay parked.
const eventReleasedTemplate = `
with disabled as materialized (
    select w.name, w.target from @webhook_endpoints w
     where (w.name, w.target) in (select k.name, k.target from unnest($4::text[], $5::text[]) as k(name, target))
       and w.name = any($4::text[]) and w.disabled_at is not null
     order by w.name, w.target for share
)
update @outbox_events e
   set claim_token = null, locked_by = null, next_attempt_at = r.due, parked_at = case when r.off is not null then r.now end,
       parked_reason = case when r.off is not null then 'disabled' end, endpoint = r.off, deferred_for = r.deferred_for{log}
  from (select r.id, r.token, r.deferred_for{attempt}, statement_timestamp() as now, statement_timestamp() + r.delay * interval '1 microsecond' as due,
               (select d.name from disabled d where d.name = r.endpoint and d.target = r.target) as off
          from unnest($1::uuid[], $2::uuid[], $3::bigint[], $4::text[], $5::text[], $6::text[]{attempts})
               as r(id, token, delay, endpoint, target, deferred_for{attempt}) offset 0) r
 where e.id = any(array[r.id]) and e.claim_token = r.token
returning e.id`

// RecordEvents writes a batch in one transaction and returns the ids whose claims were still held.
func (s *Store) RecordEvents(ctx context.Context, pool *pgxpool.Pool, batch *EventBatch) ([]uuid.UUID, error) {
	slices.SortFunc(batch.Delivered, func(a, b Delivered) int { return bytes.Compare(a.ID[:], b.ID[:]) })
	slices.SortFunc(batch.Failed, func(a, b EventFailed) int { return bytes.Compare(a.ID[:], b.ID[:]) })
	slices.SortFunc(batch.Released, func(a, b EventReleased) int { return bytes.Compare(a.ID[:], b.ID[:]) })

	done := make([]uuid.UUID, 0, batch.Published.Len()+len(batch.Delivered)+len(batch.Failed)+len(batch.Released))
	err := poolRecord(ctx, pool, func(b *pgx.Batch) {
		if len(batch.Runs) > 0 {
			b.Queue(s.sql(endRunsSQL), endRunsArgs(batch.Runs)...)
		}

		// Releases come next, because they lock endpoints.
		if len(batch.Released) > 0 {
			b.Queue(s.sql(eventReleasedSQL), s.releasedArgs(batch.Released)...).Query(collectIDs(&done))
		}
		if batch.Published.Len() > 0 {
			b.Queue(s.sql(publishedSQL), batch.Published.args()...).Query(collectIDs(&done))
		}
		if len(batch.Delivered) > 0 {
			b.Queue(s.sql(deliveredSQL), deliveredColumns.args(batch.Delivered)...).Query(collectIDs(&done))
		}
		if batch.Forwarded.Len() > 0 {
			b.Queue(s.sql(deleteForwardedSQL), batch.Forwarded.args()...).Query(collectIDs(&done))
		}
		if len(batch.Failed) > 0 {
			b.Queue(s.sql(eventFailedSQL), s.failedArgs(batch.Failed)...).Query(collectIDs(&done))
			s.queueRestartCorrected(b, batch.Failed)
		}
	})
	if err != nil {
		return nil, err
	}

	return done, nil
}

var eventFailedColumns = columns[EventFailed]{
	{"id", "uuid", perItem(func(f *EventFailed) pgtype.UUID { return pgUUID(f.ID) })},
	{"token", "uuid", perItem(func(f *EventFailed) pgtype.UUID { return pgUUID(f.Token) })},
	{"delay", "bigint", perItem(func(f *EventFailed) pgtype.Int8 { return pgInt8(micros(f.Delay)) })},
	{"error", "text", perItem(func(f *EventFailed) pgtype.Text { return optionalText(f.Error) })},
	{"parked", "text", perItem(func(f *EventFailed) pgtype.Text { return optionalText(f.Parked) })},
	{"endpoint", "text", perItem(func(f *EventFailed) pgtype.Text { return optionalText(f.Endpoint) })},
	{"uncounted", "boolean", perItem(func(f *EventFailed) pgtype.Bool { return boolean(f.Uncounted) })},
	{"throttled", "boolean", perItem(func(f *EventFailed) pgtype.Bool { return boolean(f.Throttled) })},
}

func (s *Store) failedArgs(all []EventFailed) []any {
	args := eventFailedColumns.args(all)
	if s.usesDeliveries() {
		args = append(args, column(all, func(f *EventFailed) pgtype.Text { return encodeAttempt(f.Attempt) }))
	}
	return args
}

func (s *Store) releasedArgs(all []EventReleased) []any {
	args := []any{
		column(all, func(r *EventReleased) pgtype.UUID { return pgUUID(r.ID) }),
		column(all, func(r *EventReleased) pgtype.UUID { return pgUUID(r.Token) }),
		column(all, func(r *EventReleased) pgtype.Int8 { return pgInt8(micros(r.Delay)) }),
		column(all, func(r *EventReleased) pgtype.Text { return optionalText(r.Disabled.Name) }),
		column(all, func(r *EventReleased) pgtype.Text { return text(r.Disabled.Target) }),
		column(all, func(r *EventReleased) pgtype.Text { return optionalText(r.DeferredFor) }),
	}
	if s.usesDeliveries() {
		args = append(args, column(all, func(r *EventReleased) pgtype.Text { return encodeAttempt(r.Attempt) }))
	}
	return args
}

// Claimed events have no index, but a claim sets the due time to the lease expiry, so recent claims form an index
// range.
var releaseOrphanedEventsSQL = register(`
with mine as materialized (
    select e.id
      from @outbox_events e
     where e.published_at is null and e.parked_at is null and e.claim_token = any($1::uuid[])
       and e.next_attempt_at >= statement_timestamp() + ($2::bigint - $3::bigint) * interval '1 microsecond'
       and e.next_attempt_at <= statement_timestamp() + $2::bigint * interval '1 microsecond'
     order by e.next_attempt_at, e.id
       for update skip locked
)
update @outbox_events e
   set claim_token = null, locked_by = null, next_attempt_at = statement_timestamp()
  from mine where e.id = any(array[mine.id])
returning e.id`)

// ReleaseOrphanedEvents releases the events claimed with these tokens, without counting a failure. ago is the age of the
// oldest claim.
func (s *Store) ReleaseOrphanedEvents(
	ctx context.Context, pool *pgxpool.Pool, tokens []uuid.UUID, lease, ago time.Duration,
) ([]uuid.UUID, error) {
	return s.releaseOrphans(ctx, pool, s.sql(releaseOrphanedEventsSQL), uuids(tokens), micros(lease), micros(ago))
}

// EventBacklog describes the events that are deferred for one endpoint.
type EventBacklog struct {
	Endpoint string
	Untried  bool // at least one has never failed
}

// A skip scan, which reads one index entry per endpoint. The num_nonnulls condition matches the predicate of
// outbox_events_deferred and of no other index.
var eventBacklogsSQL = register(`
with recursive backlog(endpoint, untried) as (
    select ''::text collate "C", false
    union all
    select e.deferred_for, e.failure_count = 0
      from backlog b
     cross join lateral (
         select e.deferred_for, e.failure_count from @outbox_events e
          where e.deferred_for > b.endpoint and num_nonnulls(e.claim_token, e.published_at, e.parked_at) = 0
          order by e.deferred_for, e.failure_count limit 1) e
)
select endpoint, untried from backlog where endpoint <> ''`)

// EventBacklogs lists the endpoints that have deferred events.
func (s *Store) EventBacklogs(ctx context.Context, pool *pgxpool.Pool) ([]EventBacklog, error) {
	var backlogs []EventBacklog
	err := poolWrite(ctx, pool, func(b *pgx.Batch) {
		b.Queue(s.sql(eventBacklogsSQL)).Query(collectInto(&backlogs, pgx.RowToStructByPos[EventBacklog]))
	})
	return backlogs, err
}

const (
	isDeferredSQL        = `e.deferred_for = $1 and num_nonnulls(e.claim_token, e.published_at, e.parked_at) = 0`
	resumeChosenEventSQL = `
update @outbox_events e set deferred_for = null, next_attempt_at = statement_timestamp()
  from chosen where e.id = any(array[chosen.id])`
)

// The index is ordered by failure count first, so the oldest events of each count are merged.
var resumeEventsSQL = register(`
with recursive tried (failures) as (
    select -1
    union all
    select e.failure_count from tried t
     cross join lateral (select e.failure_count from @outbox_events e where {deferred} and e.failure_count > t.failures
                          order by e.failure_count limit 1) e
), oldest as materialized (
    select e.id from tried t
     cross join lateral (select e.id, e.created_at from @outbox_events e where {deferred} and e.failure_count = t.failures
                          order by e.created_at limit $2) e
     order by e.created_at limit $2
), chosen as materialized (
    select e.id from oldest o
     cross join lateral (select e.id from @outbox_events e
                          where e.id = o.id and e.deferred_for is not distinct from $1 and e.claim_token is null
                            for update skip locked) e
)`+resumeChosenEventSQL, "{deferred}", isDeferredSQL)

var resumeProbeEventSQL = register(`
with chosen as materialized (
    select e.id from @outbox_events e where ` + isDeferredSQL + `
     order by e.failure_count, e.created_at desc limit $2
       for update skip locked
)` + resumeChosenEventSQL)

// ResumeEvents makes up to limit of an endpoint's deferred events due, oldest first. A probe takes the newest untried event
// instead, which is the least likely to share the cause of earlier failures.
func (s *Store) ResumeEvents(ctx context.Context, pool *pgxpool.Pool, endpoint string, limit int, probe bool) error {
	st := resumeEventsSQL
	if probe {
		st = resumeProbeEventSQL
	}
	return poolWrite(ctx, pool, func(b *pgx.Batch) {
		b.Queue(s.sql(st), endpoint, limit)
	})
}
