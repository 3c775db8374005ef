package store

import (
	"context"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
)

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
func (s *Store) EventBacklogs(ctx context.Context, pool *pgxpool.Pool) (backlogs []EventBacklog, err error) {
	err = pinned(ctx, pool, func(b *pgx.Batch) {
		b.Queue(s.sql(eventBacklogsSQL)).Query(func(rows pgx.Rows) (err error) {
			backlogs, err = pgx.CollectRows(rows, pgx.RowToStructByPos[EventBacklog])
			return err
		})
	})
	return backlogs, err
}

const resumeEventsTemplate = `
with chosen as materialized (
    select e.id from @outbox_events e
     where e.deferred_for = $1 and num_nonnulls(e.claim_token, e.published_at, e.parked_at) = 0
     order by {order} limit $2
       for update skip locked
)
update @outbox_events e set deferred_for = null, next_attempt_at = statement_timestamp()
  from chosen where e.id = any(array[chosen.id])`

var (
	resumeEventsSQL     = register(resumeEventsTemplate, "{order}", "e.failure_count desc, e.created_at")
	resumeProbeEventSQL = register(resumeEventsTemplate, "{order}", "e.failure_count, e.created_at desc")
)

// ResumeEvents makes up to limit of an endpoint's deferred events due: retries first, then the oldest. For a probe the
// order is reversed, because the newest untried event is the least likely to share the cause of earlier failures.
func (s *Store) ResumeEvents(ctx context.Context, pool *pgxpool.Pool, endpoint string, limit int, probe bool) error {
	sql := resumeEventsSQL
	if probe {
		sql = resumeProbeEventSQL
	}
	return pinned(ctx, pool, func(b *pgx.Batch) { b.Queue(s.sql(sql), endpoint, limit) })
}
