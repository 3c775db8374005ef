package store

import (
	"bytes"
	"context"
	"slices"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgtype"
	"github.com/jackc/pgx/v5/pgxpool"
)

// Sent is a claim whose delivery was accepted.
type Sent struct {
	ID           uuid.UUID
	Token        uuid.UUID
	RedriveCount int32 // as claimed; determines the event's id
	ProviderID   string
	Warning      string
	Rendering    string      // an encoded Rendering, or empty
	Location     RowLocation // where the claim left its row; not Valid: unknown
}

// Ended is a claim that ends its job in FAILED, DEAD_LETTERED or CANCELLED. Class is empty if there was no attempt to record, as
// for a job that expired before its call; the attempt that the claim counted is then refunded.
type Ended struct {
	ID         uuid.UUID
	Token      uuid.UUID
	Status     int16
	Reason     string
	Error      string
	Class      string
	ErrorCode  string
	Effect     string
	OptOut     string // the suppression reason, if the refusal may be an opt-out
	StartedAgo time.Duration
	Lasted     time.Duration
}

// Retried is a claim that is requeued after a counted attempt.
type Retried struct {
	ID         uuid.UUID
	Token      uuid.UUID
	Delay      time.Duration
	Error      string
	Class      string
	ErrorCode  string
	Effect     string
	Subqueue   string // moves the job, unless it is empty
	StartedAgo time.Duration
	Lasted     time.Duration
	Refused    bool   // Error is an account error
	Unanswered bool   // the call got no response
	ResumeOn   string // the scope in which a success ends Delay early; see ResumeJobs
}

// Released is a claim that ends without using an attempt.
type Released struct {
	ID        uuid.UUID
	Token     uuid.UUID
	Error     string // the provider's, if it was called; otherwise the last error stays
	ErrorCode string
	Refused   bool          // Error is an account error
	Delay     time.Duration // 0 keeps the job's place in the queue
	Subqueue  string        // moves the job, unless it is empty
}

// Stored values of waits_for.
const (
	WaitsForPolicy = "policy" // a check could not read its rules
	WaitsForSnooze = "snooze"
)

// Waiting is a claim that the pre-send checks return to the queue.
type Waiting struct {
	ID      uuid.UUID
	Token   uuid.UUID
	For     string // stored until the next claim, for Explain
	Delay   time.Duration
	Until   time.Time // the exact end of Delay, if it is known
	Premise *Premise  // may be nil
}

// Premise is the stored state from which a long wait follows. A change of that state wakes the waiting jobs, but cannot see a
// wait that is recorded later. Record therefore checks the premise under a lock that the change takes too. If the state has
// changed, or the lock is not free, the job waits only a second.
type Premise struct {
	Limits *TenantLimits // the effective limits that refused the job; if nil, the job is a fallback

	// Primary is the fallback's primary, which waits for a category limit.
	Primary uuid.UUID

	PrimaryWaitsFor string
}

// Batch holds the outcomes to record in one transaction. IDs must be distinct.
type Batch struct {
	Sent     []Sent
	Ended    []Ended
	Retried  []Retried
	Released []Released
	Waiting  []Waiting

	// Unused lists the claims that made no provider call and may hold a slot under a category limit.
	Unused Claims

	// Fallbacks lists the fallbacks of those jobs. A sent job that has one must have no Location.
	Fallbacks []uuid.UUID

	// Worker is stored with the attempts; Events writes an event with each outcome.
	Worker string
	Events bool

	// Webhooks also writes the outcomes' deliveries for tenants' endpoints.
	Webhooks bool
}

// One statement deletes the queue row and writes the outcome from the returned values. It must match only on ID and
// token: 'and status = {processing}' would let the planner scan the partial index of active claims, at 24 ms per job
// under an old snapshot. A CHECK ensures that a token implies PROCESSING. Rows are deleted in parameter order, which is
// ID order.
//
// Rows with a known ctid are found in one scan (sentSQL), and the others by ID. hashedSQL selects a hash join,
// because a scan per row makes a system call for the table's size each time. IDs are still compared, because a ctid can
// be reused. A row that has moved is retried by ID in a separate statement. generate_subscripts raises the planner's
// estimate from ten parameters to a thousand, so that it hashes the rows and iterates over the parameters. Inserts are
// then in ID order and fill their index pages.
var sentTemplate = `
with {end}, event as (
    insert into @outbox_events (id, job_id, status, redrive_count, attempt_count)
    select event, id, {sent}, redrive_count, attempt_count from gone where $4
), used as (` + countUsageSQL(todaySQL) + `)
select array_agg(id) from gone`

var (
	sentSQL     = registerSent(`q.ctid = any($8::tid[]) and q.id = f.id`)
	sentByIDSQL = registerSent(`q.id = any(array[f.id])`)
)

func registerSent(found string) statement {
	return register(sentTemplate, "{end}", ending{
		rows: `using (select unnest($1::uuid[]) as id, unnest($2::uuid[]) as token, unnest($3::text[]) as provider_id,
                   unnest($5::uuid[]) as event, unnest($6::text[]) as warning, unnest($7::text[]::json[]) as rendering,
                   generate_subscripts($1::uuid[], 1)) f
     where {found} and q.claim_token = f.token`,
		set: outcomeValues{
			"status":      `{sent}`,
			"provider_id": `f.provider_id`,
			"warning":     `f.warning`,
			"rendering":   `f.rendering`,
		},
		returning: `q.channel, f.event`,
	}.ctes(), "{found}", found)
}

// Like sentSQL for the other final statuses. It also records the attempt. A job that was cancelled in flight ends as
// CANCELLED, so that no redrive or fallback sends it.
var endedSQL = register(`
with {end}, attempt as (
    insert into @notification_attempts (id, redrive_count, number, started_at, ended_at, class, error, error_code, provider, worker,
                                        effect, opt_out)
    select id, redrive_count, attempt_count, statement_timestamp() - started_ago * interval '1 microsecond',
           statement_timestamp() - (started_ago - lasted) * interval '1 microsecond', class, error, error_code, provider, $1, effect, opt_out
      from gone where class is not null
)
select id from gone`, append([]string{"{end}", claimEnding.ctes()}, endedColumns.placeholders(3)...)...)

var claimEnding = ending{
	rows: `using unnest({arrays}) as f({columns}) where q.id = any(array[f.id]) and q.claim_token = f.token`,
	set: outcomeValues{
		"status":        `case when q.cancel_reason is null then f.status else {cancelled}::smallint end`,
		"reason":        `coalesce(q.cancel_reason, f.reason)`,
		"attempt_count": `q.attempt_count - (f.class is null)::int`,
		"last_error":    `coalesce(f.error, q.last_error)`,
		"error_code":    `case when f.class is null then coalesce(f.error_code, q.error_code) else f.error_code end`,
	},
	returning: `f.error, f.class, f.started_ago, f.lasted, f.effect, f.opt_out`,
	freeSlot:  `gone.class is null and (r.booked or (gone.attempt_count = 0 and gone.redrive_count = 0))`,
	eventIf:   `$2`,
}

// Requeues the job and records its attempt in one statement. The caller's delay is added to the database's time. A job
// that was cancelled in flight is due immediately, so that the pre-send checks end it.
var retrySQL = register(`
with back as (
    update @notification_queue q
       set status = {pending}, next_attempt_at = case when q.cancel_reason is null then r.due else r.now end,
           last_error = r.error, error_code = r.error_code, refunded_until = r.due,
           subqueue = coalesce(r.subqueue, q.subqueue),
           tried_since = coalesce(q.tried_since, q.locked_at), refused_at = case when r.refused then coalesce(q.refused_at, r.now) end,
           unanswered = case when r.unanswered then coalesce(q.unanswered, 0) + 1 else q.unanswered end,
           resume_on = coalesce(r.resume_on, case when {resumed} then '' end),
           claim_token = null, locked_by = null, locked_at = null, leased_until = null, started_at = null,
           updated_at = statement_timestamp()
      from (select r.*, statement_timestamp() as now, statement_timestamp() + r.delay * interval '1 microsecond' as due
              from unnest({arrays}) as r({columns}) offset 0) r
     where q.id = any(array[r.id]) and q.claim_token = r.token
    returning q.id, q.redrive_count, q.attempt_count, q.provider, r.class, r.error, r.error_code, r.started_ago, r.lasted, r.effect
), attempt as (
    insert into @notification_attempts (id, redrive_count, number, started_at, ended_at, class, error, error_code, provider, worker, effect)
    select id, redrive_count, attempt_count, statement_timestamp() - started_ago * interval '1 microsecond',
           statement_timestamp() - (started_ago - lasted) * interval '1 microsecond', class, error, error_code, provider, $1, effect
      from back
)
select id from back`, retriedColumns.placeholders(2)...)

// Refunds the attempt and keeps only the provider's error, if any. If the job never reached a provider,
// first_attempt_at, which the claim set, is cleared too. An error proves that the provider was called, so it preserves
// first_attempt_at. It also restarts the retry period, because the call did not count as an attempt.
var releaseSQL = register(`
update @notification_queue q
   set status = {pending}, attempt_count = q.attempt_count - 1,
       next_attempt_at = coalesce(r.due, q.next_attempt_at), subqueue = coalesce(r.subqueue, q.subqueue),
       refused_at = case when r.refused then coalesce(q.refused_at, r.now) when r.error is null then q.refused_at end,
       last_error = coalesce(r.error, q.last_error), error_code = case when r.error is null then q.error_code else r.error_code end,
       first_attempt_at = case when q.attempt_count = 1 and q.redrive_count = 0 and coalesce(r.error, q.last_error) is null
                               then null else q.first_attempt_at end,
       tried_since = case when r.error is null then q.tried_since end,
       refunded_until = case when r.error is null then q.refunded_until else coalesce(r.due, r.now) end,
       claim_token = null, locked_by = null, locked_at = null, leased_until = null, started_at = null,
       updated_at = statement_timestamp()
  from (select r.*, statement_timestamp() as now, statement_timestamp() + nullif(r.delay, 0) * interval '1 microsecond' as due
          from unnest({arrays}) as r({columns}) offset 0) r
 where q.id = any(array[r.id]) and q.claim_token = r.token
returning q.id`, releasedColumns.placeholders(1)...)

// Refunds the attempt and any unused rate limit slot. The mark keeps the original due time for refundHoldsSQL, and for the
// rate of a redrive.
var waitSQL = register(`
with back as (
    update @notification_queue q
       set status = {pending}, attempt_count = q.attempt_count - 1, waits_for = w.waits_for,
           next_attempt_at = case when w.paused then 'infinity' else w.due end,
           refunded_until = case when w.waits_for = 'redrive' then w.due else coalesce(q.refunded_until, q.next_attempt_at) end,
           first_attempt_at = case when q.attempt_count > 1 or q.redrive_count > 0 or q.last_error is not null then q.first_attempt_at end,
           claim_token = null, locked_by = null, locked_at = null, leased_until = null, started_at = null,
           updated_at = statement_timestamp()
      from (select w.*, coalesce(w.ends_at, statement_timestamp() + w.delay * interval '1 microsecond') as due,
                   `+stillPausedSQL+` or w.waits_for = '`+WaitsForCopy+`' and `+copyHoldsSQL+` as paused
              from unnest({arrays}) as w({columns}) offset 0) w
     where q.id = any(array[w.id]) and q.claim_token = w.token
    returning q.id, q.first_attempt_at
), slot as (
    delete from @rate_limit_reservations r using back where r.job_id = any(array[back.id]) and (r.booked or back.first_attempt_at is null)
)
select id from back`, waitingColumns.placeholders(1)...)

var lockPrimariesSQL = register(`
select q.id, coalesce(q.waits_for, '') from @notification_queue q where q.id = any($1::uuid[]) for update skip locked`)

// A second is longer than workers cache stored rules, and keeps a job from spinning while a change is in progress.
var shortenWaitsSQL = register(`
update @notification_queue q set next_attempt_at = w.due
  from (select w.*, statement_timestamp() + interval '1 second' as due from unnest({arrays}) as w({columns}) offset 0) w
 where q.id = any(array[w.id]) and coalesce(q.waits_for, '') = w.waits_for and (q.next_attempt_at > w.due) is true`, waitingColumns.placeholders(1)...)

// queueWaits queues the waits and the checks of their premises. After the batch has run, holds reports whether a wait stands.
func (s *Store) queueWaits(b *pgx.Batch, waits []Waiting, done *[]uuid.UUID) (holds func(Waiting) bool) {
	b.Queue(s.sql(waitSQL), waitingColumns.args(waits)...).Query(collectIDs(done))

	var tenants []string
	var primaries []uuid.UUID
	for i := range waits {
		premise := waits[i].Premise
		if premise == nil {
			continue
		}

		if premise.Limits != nil {
			tenants = append(tenants, premise.Limits.Tenant)
		} else {
			primaries = append(primaries, premise.Primary)
		}
	}

	var limitsAreCurrent func(*TenantLimits) bool
	if tenants != nil {
		limitsAreCurrent = s.queueLimitsCheck(b, tenants)
	}

	waitsFor := make(map[uuid.UUID]string)
	if primaries != nil {
		queueForEachRow(b, s.sql(lockPrimariesSQL), []any{uuids(primaries)}, func(row pgx.CollectableRow) error {
			var id uuid.UUID
			var reason string
			if err := row.Scan(&id, &reason); err != nil {
				return err
			}

			waitsFor[id] = reason
			return nil
		})
	}

	return func(w Waiting) bool {
		switch {
		case w.Premise == nil:
			return true
		case w.Premise.Limits != nil:
			return limitsAreCurrent(w.Premise.Limits)
		default:
			return waitsFor[w.Premise.Primary] == w.Premise.PrimaryWaitsFor
		}
	}
}

// Record writes a batch in one transaction and returns the IDs whose claims were still held. Nothing is written for
// lost claims. Rows whose ctid has changed, and waits whose premise has, need a second transaction; see InPart.
func (s *Store) Record(ctx context.Context, pool *pgxpool.Pool, batch *Batch) ([]uuid.UUID, error) {
	batch.sortByID()
	located, unlocated := splitByLocation(batch.Sent)

	foundByLocation := make([]uuid.UUID, 0, len(located))
	recorded := make([]uuid.UUID, 0, batch.Len())
	var premiseHolds func(Waiting) bool
	err := poolRecord(ctx, pool, func(b *pgx.Batch) {
		if len(unlocated) > 0 {
			b.Queue(s.sql(sentByIDSQL), sentArgs(unlocated, batch.Events)...).Query(collectArray(&recorded))
		}
		if len(batch.Ended) > 0 {
			b.Queue(s.sql(endedSQL), endedArgs(batch)...).Query(collectIDs(&recorded))
		}
		if len(batch.Retried) > 0 {
			b.Queue(s.sql(retrySQL), retryArgs(batch)...).Query(collectIDs(&recorded))
		}
		if len(batch.Released) > 0 {
			b.Queue(s.sql(releaseSQL), releaseArgs(batch.Released)...).Query(collectIDs(&recorded))
		}
		if len(batch.Waiting) > 0 {
			premiseHolds = s.queueWaits(b, batch.Waiting, &recorded)
		}

		s.queueUsageReturn(b, batch.Unused)
		if len(batch.Fallbacks) > 0 {
			b.Queue(s.sql(decideFallbacksSQL), uuids(batch.Fallbacks), primaryChanged)
		}

		// These outcomes come last, because hashedSQL changes the transaction's join settings.
		if len(located) > 0 {
			b.Queue(hashedSQL)
			b.Queue(s.sql(sentSQL), locatedArgs(located, batch.Events)...).Query(collectArray(&foundByLocation))
		}
		if batch.Webhooks {
			s.queueFanOut(b, batch.Sent, batch.Ended)
		}
	})
	if err != nil {
		return nil, err
	}
	recorded = append(recorded, foundByLocation...)

	// A row that was updated since the claim, as by a lease renewal, has another ctid. Look for it again by ID.
	moved := unrecordedClaims(located, foundByLocation)
	if err := s.recordMoved(ctx, pool, batch, moved, &recorded); err != nil {
		return nil, &partError{err}
	}

	outdated := slices.DeleteFunc(slices.Clone(batch.Waiting), premiseHolds)
	if err := s.shortenWaits(ctx, pool, outdated); err != nil {
		return nil, &partError{err}
	}

	return recorded, nil
}

// recordMoved records the batch's sent jobs that were not found at their ctid, and adds their IDs to done.
func (s *Store) recordMoved(ctx context.Context, pool *pgxpool.Pool, batch *Batch, moved []Sent, done *[]uuid.UUID) error {
	if len(moved) == 0 {
		return nil
	}

	return poolRecord(ctx, pool, func(b *pgx.Batch) {
		b.Queue(s.sql(sentByIDSQL), sentArgs(moved, batch.Events)...).Query(collectArray(done))
		if batch.Webhooks {
			s.queueFanOut(b, moved, nil)
		}
	})
}

// shortenWaits makes jobs due soon, because the Premise of their waits no longer holds.
func (s *Store) shortenWaits(ctx context.Context, pool *pgxpool.Pool, waits []Waiting) error {
	if len(waits) == 0 {
		return nil
	}

	return poolRecord(ctx, pool, func(b *pgx.Batch) {
		b.Queue(s.sql(shortenWaitsSQL), waitingColumns.args(waits)...)
	})
}

// sortByID puts the outcomes in lock order.
func (b *Batch) sortByID() {
	b.Sent = sortedByID(b.Sent, func(sent *Sent) *uuid.UUID { return &sent.ID })
	b.Ended = sortedByID(b.Ended, func(f *Ended) *uuid.UUID { return &f.ID })
	b.Released = sortedByID(b.Released, func(f *Released) *uuid.UUID { return &f.ID })
	b.Retried = sortedByID(b.Retried, func(f *Retried) *uuid.UUID { return &f.ID })
	b.Waiting = sortedByID(b.Waiting, func(f *Waiting) *uuid.UUID { return &f.ID })
}

// sortedByID sorts positions rather than the items, which are expensive to swap.
func sortedByID[T any](items []T, id func(*T) *uuid.UUID) []T {
	order := make([]int, len(items))
	for i := range order {
		order[i] = i
	}
	slices.SortFunc(order, func(a, b int) int {
		return bytes.Compare(id(&items[a])[:], id(&items[b])[:])
	})

	sorted := make([]T, len(items))
	for i, from := range order {
		sorted[i] = items[from]
	}
	return sorted
}

// splitByLocation partitions claims by whether their ctid is known.
func splitByLocation(all []Sent) (located, unlocated []Sent) {
	if !slices.ContainsFunc(all, func(sent Sent) bool { return !sent.Location.Valid }) {
		return all, nil
	}

	for _, sent := range all {
		if sent.Location.Valid {
			located = append(located, sent)
		} else {
			unlocated = append(unlocated, sent)
		}
	}
	return located, unlocated
}

// unrecordedClaims returns the claims that are not in done.
func unrecordedClaims(all []Sent, done []uuid.UUID) []Sent {
	if len(all) == len(done) {
		return nil
	}

	ids := make(map[uuid.UUID]struct{}, len(done))
	for _, id := range done {
		ids[id] = struct{}{}
	}

	var left []Sent
	for _, sent := range all {
		if _, ok := ids[sent.ID]; !ok {
			left = append(left, sent)
		}
	}
	return left
}

// Len is the number of jobs in the batch.
func (b *Batch) Len() int {
	return len(b.Sent) + len(b.Ended) + len(b.Retried) + len(b.Released) + len(b.Waiting)
}

func sentArgs(all []Sent, events bool) []any {
	return []any{
		column(all, func(sent *Sent) pgtype.UUID { return pgUUID(sent.ID) }),
		column(all, func(sent *Sent) pgtype.UUID { return pgUUID(sent.Token) }),
		sparse(func(sent *Sent) pgtype.Text { return optionalText(sent.ProviderID) }).array(all),
		events,
		column(all, func(sent *Sent) pgtype.UUID { return pgUUID(eventID(sent.ID, StatusSent, sent.RedriveCount)) }),
		sparse(func(sent *Sent) pgtype.Text { return optionalText(sent.Warning) }).array(all),
		sparse(func(sent *Sent) pgtype.Text { return optionalText(sent.Rendering) }).array(all),
	}
}

func locatedArgs(all []Sent, events bool) []any {
	return append(sentArgs(all, events), column(all, func(sent *Sent) RowLocation { return sent.Location }))
}

// endedColumns follow the worker and events parameters.
var endedColumns = columns[Ended]{
	{"id", "uuid", perItem(func(f *Ended) pgtype.UUID { return pgUUID(f.ID) })},
	{"token", "uuid", perItem(func(f *Ended) pgtype.UUID { return pgUUID(f.Token) })},
	{"status", "smallint", perItem(func(f *Ended) pgtype.Int2 { return int2(f.Status) })},
	{"reason", "text", perItem(func(f *Ended) pgtype.Text { return text(f.Reason) })},
	{"error", "text", perItem(func(f *Ended) pgtype.Text { return optionalText(f.Error) })},
	{"error_code", "text", perItem(func(f *Ended) pgtype.Text { return optionalText(f.ErrorCode) })},
	{"class", "text", perItem(func(f *Ended) pgtype.Text { return optionalText(f.Class) })},
	{"started_ago", "bigint", perItem(func(f *Ended) pgtype.Int8 { return pgInt8(micros(f.StartedAgo)) })},
	{"lasted", "bigint", perItem(func(f *Ended) pgtype.Int8 { return pgInt8(micros(f.Lasted)) })},
	{"effect", "text", perItem(func(f *Ended) pgtype.Text { return optionalText(f.Effect) })},
	{"opt_out", "text", perItem(func(f *Ended) pgtype.Text { return optionalText(f.OptOut) })},
}

func endedArgs(batch *Batch) []any {
	return endedColumns.args(batch.Ended, batch.Worker, batch.Events)
}

// retriedColumns follow the worker parameter.
var retriedColumns = columns[Retried]{
	{"id", "uuid", perItem(func(r *Retried) pgtype.UUID { return pgUUID(r.ID) })},
	{"token", "uuid", perItem(func(r *Retried) pgtype.UUID { return pgUUID(r.Token) })},
	{"delay", "bigint", perItem(func(r *Retried) pgtype.Int8 { return pgInt8(micros(r.Delay)) })},
	{"error", "text", perItem(func(r *Retried) pgtype.Text { return optionalText(r.Error) })},
	{"error_code", "text", perItem(func(r *Retried) pgtype.Text { return optionalText(r.ErrorCode) })},
	{"class", "text", perItem(func(r *Retried) pgtype.Text { return text(r.Class) })},
	{"started_ago", "bigint", perItem(func(r *Retried) pgtype.Int8 { return pgInt8(micros(r.StartedAgo)) })},
	{"lasted", "bigint", perItem(func(r *Retried) pgtype.Int8 { return pgInt8(micros(r.Lasted)) })},
	{"effect", "text", perItem(func(r *Retried) pgtype.Text { return optionalText(r.Effect) })},
	{"refused", "boolean", perItem(func(r *Retried) pgtype.Bool { return boolean(r.Refused) })},
	{"unanswered", "boolean", perItem(func(r *Retried) pgtype.Bool { return boolean(r.Unanswered) })},
	{"resume_on", "text", perItem(func(r *Retried) pgtype.Text { return optionalText(r.ResumeOn) })},
	{"subqueue", "text", perItem(func(r *Retried) pgtype.Text { return optionalText(r.Subqueue) })},
}

func retryArgs(batch *Batch) []any { return retriedColumns.args(batch.Retried, batch.Worker) }

var releasedColumns = columns[Released]{
	{"id", "uuid", perItem(func(r *Released) pgtype.UUID { return pgUUID(r.ID) })},
	{"token", "uuid", perItem(func(r *Released) pgtype.UUID { return pgUUID(r.Token) })},
	{"error", "text", perItem(func(r *Released) pgtype.Text { return optionalText(r.Error) })},
	{"error_code", "text", perItem(func(r *Released) pgtype.Text { return optionalText(r.ErrorCode) })},
	{"refused", "boolean", perItem(func(r *Released) pgtype.Bool { return boolean(r.Refused) })},
	{"delay", "bigint", perItem(func(r *Released) pgtype.Int8 { return pgInt8(micros(r.Delay)) })},
	{"subqueue", "text", perItem(func(r *Released) pgtype.Text { return optionalText(r.Subqueue) })},
}

func releaseArgs(all []Released) []any { return releasedColumns.args(all) }

var waitingColumns = columns[Waiting]{
	{"id", "uuid", perItem(func(w *Waiting) pgtype.UUID { return pgUUID(w.ID) })},
	{"token", "uuid", perItem(func(w *Waiting) pgtype.UUID { return pgUUID(w.Token) })},
	{"waits_for", "text", perItem(func(w *Waiting) pgtype.Text { return text(w.For) })},
	{"ends_at", "timestamptz", perItem(func(w *Waiting) pgtype.Timestamptz { return optionalTime(avoidWaitlistEnd(w.Until)) })},
	{"delay", "bigint", perItem(func(w *Waiting) pgtype.Int8 { return pgInt8(micros(w.Delay)) })},
}
