package store

import (
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5/pgtype"
)

// Stored values of waits_for.
const (
	WaitsForPolicy = "policy" // a check could not read its rules
	WaitsForSnooze = "snooze"
)

// Waiting is a claim that the pre-send gate returns to the queue.
type Waiting struct {
	ID, Token uuid.UUID
	For       string // stored until the next claim, for Explain
	Delay     time.Duration
	Until     time.Time // the exact end of Delay, if it is known
}

var waitingColumns = columns[Waiting]{
	{"id", "uuid", of(func(w *Waiting) pgtype.UUID { return pgUUID(w.ID) })},
	{"token", "uuid", of(func(w *Waiting) pgtype.UUID { return pgUUID(w.Token) })},
	{"waits_for", "text", of(func(w *Waiting) pgtype.Text { return text(w.For) })},
	{"ends_at", "timestamptz", of(func(w *Waiting) pgtype.Timestamptz { return optionalTime(w.Until) })},
	{"delay", "bigint", of(func(w *Waiting) pgtype.Int8 { return int8(micros(w.Delay)) })},
}

// Refunds the attempt and any unused rate limit slot, and extends the retry period by the wait. The time zone is explicit
// because Citus allows only immutable functions of a column.
var waitSQL = register(`
with back as (
    update @notification_queue q
       set status = {pending}, attempt_count = q.attempt_count - 1, waits_for = w.waits_for,
           next_attempt_at = case when w.paused then 'infinity' else w.due end,
           tried_since = (q.tried_since at time zone 'UTC' + w.delay * interval '1 microsecond') at time zone 'UTC',
           first_attempt_at = case when q.attempt_count > 1 or q.redrive_count > 0 or q.last_error is not null then q.first_attempt_at end,
           claim_token = null, locked_by = null, locked_at = null, leased_until = null, started_at = null,
           updated_at = statement_timestamp()
      from (select w.*, coalesce(w.ends_at, statement_timestamp() + w.delay * interval '1 microsecond') as due, `+stillPausedSQL+` as paused
              from unnest({arrays}) as w({columns}) offset 0) w
     where q.id = any(array[w.id]) and q.claim_token = w.token
    returning q.id, q.first_attempt_at
), slot as (
    delete from @rate_limit_reservations r using back where r.job_id = any(array[back.id]) and (r.booked or back.first_attempt_at is null)
)
select id from back`, waitingColumns.parts(1)...)
