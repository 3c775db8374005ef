package store

import (
	"context"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgtype"
	"github.com/jackc/pgx/v5/pgxpool"
)

// A fallback is a pending job that is due at its deadline. settle_fallbacks, in migration 021, decides between it and its
// primary. The pre-send gate always applies that decision; the other callers only make it sooner.

// WaitsForFallback marks a fallback that waits for its primary's outcome.
const WaitsForFallback = "fallback"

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

func (f *fallbackRow) body() pgtype.Text {
	if f.Packed != nil && !f.Sensitive { // it is already in contents
		return pgtype.Text{}
	}
	return text(string(f.Payload))
}

func (f *fallbackRow) manifest() pgtype.Text {
	if f.Packed == nil {
		return pgtype.Text{}
	}
	return text(string(f.storedPayload()))
}

var fallbackColumns = columns[fallbackRow]{
	{"job", "uuid", of(func(f *fallbackRow) pgtype.UUID { return pgUUID(f.primary) })},
	{"after_us", "bigint", of(func(f *fallbackRow) pgtype.Int8 { return int8(micros(f.After)) })},
	{"channel", "text", of(func(f *fallbackRow) pgtype.Text { return text(f.Channel) })},
	{"recipient", "text", of(func(f *fallbackRow) pgtype.Text { return text(f.Recipient) })},
	{"recipient_key", "text", of(func(f *fallbackRow) pgtype.Text { return text(f.RecipientKey) })},
	{"body", "text", of((*fallbackRow).body)},
	{"manifest", "text", of((*fallbackRow).manifest)},
	{"expiry", "timestamptz", of(func(f *fallbackRow) pgtype.Timestamptz { return optionalTime(f.ExpiresAt) })},
}

var addFallbacksSQL = register(`
select job, @add_fallback(job, after_us, channel, recipient, recipient_key, body::json, manifest::json, expiry)
  from (select {unnested}) f`, fallbackColumns.parts(1)...)

// addFallbacks stores the fallbacks of the jobs that were inserted, and sets their FallbackID.
func (s *Store) addFallbacks(ctx context.Context, tx Querier, jobs []NewJob, resultIndexes []int, inserted []Inserted) error {
	var fallbacks []fallbackRow
	for i, index := range resultIndexes {
		if id := inserted[index].ID; jobs[i].Fallback != nil && id != uuid.Nil {
			fallbacks = append(fallbacks, fallbackRow{jobs[i].Fallback, id})
		}
	}
	if len(fallbacks) == 0 {
		return nil
	}
	return query(ctx, tx, s.sql(addFallbacksSQL), fallbackColumns.args(fallbacks), func(rows pgx.Rows) error {
		var primary, fallback uuid.UUID
		_, err := pgx.ForEachRow(rows, []any{&primary, &fallback}, func() error {
			inserted[resultIndex(primary)].FallbackID = fallback
			return nil
		})
		return err
	})
}

var settleFallbacksSQL = register(`select from @settle_fallbacks($1::uuid[], $2::boolean)`)

var decidedFallbacksSQL = register(`
select q.id, q.cancel_reason is null
  from unnest($1::uuid[]) x (id)
  join @notification_queue q on q.id = any(array[x.id])
  join @notifications n on n.id = any(array[x.id])
 where q.cancel_reason is not null or n.fallback_state = 'started'`)

// DecideFallbacks reports whether each claimed fallback is needed, and cancels its pending primary if so. It omits the
// fallbacks that must wait.
func (s *Store) DecideFallbacks(ctx context.Context, pool *pgxpool.Pool, claimed []uuid.UUID) (map[uuid.UUID]bool, error) {
	decided := make(map[uuid.UUID]bool, len(claimed))
	return decided, recording(ctx, pool, func(b *pgx.Batch) {
		b.Queue(s.sql(settleFallbacksSQL), uuids(claimed), true)
		each(b, s.sql(decidedFallbacksSQL), []any{uuids(claimed)}, func(row pgx.CollectableRow) error {
			var id uuid.UUID
			var needed bool
			err := row.Scan(&id, &needed)
			decided[id] = needed
			return err
		})
	})
}

var (
	fallbacksOfSQL     = register(`select n.fallback_id from @notifications n where n.id = any($1::uuid[]) and n.fallback_id is not null`)
	cancelFallbacksSQL = register(`select from @cancel_jobs($1::uuid[], 'fallback_unused')`)
)

// SettleFallbacksOf cancels the waiting fallbacks of the given jobs that were cancelled.
func (s *Store) SettleFallbacksOf(ctx context.Context, q Querier, jobs ...uuid.UUID) error {
	ids, err := collect(ctx, q, s.sql(fallbacksOfSQL), []any{uuids(jobs)}, pgx.RowTo[uuid.UUID])
	if err == nil && len(ids) > 0 {
		_, err = q.Exec(ctx, s.sql(settleFallbacksSQL), uuids(ids), false)
	}
	return err
}

// CancelFallback gives a fallback no further attempt, even if it has started.
func (s *Store) CancelFallback(ctx context.Context, q Querier, id uuid.UUID) error {
	_, err := q.Exec(ctx, s.sql(cancelFallbacksSQL), uuids([]uuid.UUID{id}))
	return err
}

// wakeFallbacksSQL makes the fallbacks of the jobs in gone due, so that the pre-send gate decides on them.
const wakeFallbacksSQL = `woken as (
    update @notification_queue q
       set next_attempt_at = statement_timestamp(), updated_at = statement_timestamp(), waits_for = null
      from gone join @notifications n on n.id = any(array[gone.id])
     where q.id = any(array[n.fallback_id]) and q.waits_for = '` + WaitsForFallback + `'
)`

// noFallbackWaitsSQL is true unless an unfinished fallback may still depend on outcome o. Sent jobs need no lookup,
// because the fallback of a missing primary is cancelled.
const noFallbackWaitsSQL = `(o.status = {sent} or not exists (
           select from @notification_queue q where q.id = (select n.fallback_id from @notifications n where n.id = o.id) offset 0))`

// A primary's fingerprint covers its fallback's recipient and payload.
var erasePrimariesSQL = register(`
update @notifications p set request_fingerprint = ''
  from @notifications f where f.id = any($1::uuid[]) and p.id = any(array[f.fallback_for])`)
