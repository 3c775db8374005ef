package store

import (
	"context"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgtype"
	"github.com/jackc/pgx/v5/pgxpool"
)

// Signals is what a worker needs to know about the other workers of a channel. It is read along with a claim.
type Signals struct {
	Channel   string
	Held      []string // the providers with an open circuit; "" also if the channel as a whole is failing
	Resumable bool     // jobs wait for a success; see ResumeJobs
	Urgent    bool     // HIGH jobs are in use
}

// UrgentFor is how long after the last HIGH job they count as in use.
const UrgentFor = 7 * 24 * time.Hour

var signalsSQL = register(`
select l.channel, array(select h.provider from @holds h where h.channel = l.channel and h.open
                         union select '' where c.doubted_at is not null),
       exists (select from @notification_queue q where q.channel = l.channel and q.resume_on <> '' offset 0),
       coalesce(c.urgent_at > statement_timestamp() - $2::bigint * interval '1 microsecond', false)
       or (select true from @notification_queue q where q.status = {pending} and q.channel = l.channel and q.priority = {high}
            order by q.next_attempt_at desc limit 1) is not null
  from unnest($1::text[]) as l(channel)
  left join @channel_states c on c.channel = any(array[l.channel])`)

func (s *Store) queueSignals(b *pgx.Batch, lanes []Lane, turn *Turn) {
	var channels []string
	for _, l := range lanes {
		if l.Signals {
			channels = append(channels, l.Channel)
		}
	}
	if len(channels) == 0 {
		return
	}
	each(b, s.sql(signalsSQL), []any{channels, micros(UrgentFor)}, func(row pgx.CollectableRow) error {
		var g Signals
		err := row.Scan(&g.Channel, &g.Held, &g.Resumable, &g.Urgent)
		turn.Signals = append(turn.Signals, g)
		return err
	})
}

var markUrgentSQL = register(`
insert into @channel_states (channel, urgent_at) values ($1, statement_timestamp())
on conflict (channel) do update set urgent_at = excluded.urgent_at`)

// MarkUrgent records that a channel has HIGH jobs.
func (s *Store) MarkUrgent(ctx context.Context, pool *pgxpool.Pool, channel string) error {
	return discarding(ctx, pool, func(b *pgx.Batch) {
		b.Queue(lockTimeoutSQL, "500")
		b.Queue(s.sql(markUrgentSQL), channel)
	})
}

// Success is a successful call in a scope.
type Success struct {
	Scope      string // as in Retried.ResumeOn
	StartedAgo time.Duration
}

// AnySuccess is the ResumeOn of a job that any success on its channel resumes. That is weak evidence, so it does not count
// for Claimed.Resumed.
const AnySuccess = "*"

// Settled prefixes the ResumeOn of a job that was resumed before. It needs a scope whose timeouts have stopped.
const Settled = "!"

// ResumeBatch is the most jobs that one call of ResumeJobs changes.
const ResumeBatch = 1000

// 'status + 0' stops the planner from using the index of due jobs.
var resumeJobsSQL = register(`
with waiting as materialized (
    select q.id, statement_timestamp() as now
      from unnest($2::text[], $3::bigint[]) as s(scope, ago)
     cross join lateral (
         select q.id from @notification_queue q
          where q.channel = $1 and q.resume_on = s.scope and q.resume_on <> '' and q.status + 0 = {pending}
            and q.updated_at < statement_timestamp() - s.ago * interval '1 microsecond'
            for update skip locked) q
     limit $4
)
update @notification_queue q
   set next_attempt_at = least(q.next_attempt_at, w.now), updated_at = w.now,
       resume_on = case when left(q.resume_on, 1) <> {any} then '' end
  from waiting w where q.id = any(array[w.id])
returning q.id`, "{any}", "'"+AnySuccess+"'")

// ResumeJobs makes jobs due that wait after an unanswered call, if a later call in their scope has succeeded.
func (s *Store) ResumeJobs(ctx context.Context, pool *pgxpool.Pool, channel string, successes []Success) (int, error) {
	var resumed []uuid.UUID
	err := discarding(ctx, pool, func(b *pgx.Batch) {
		b.Queue(s.sql(resumeJobsSQL), channel,
			column(successes, func(s *Success) pgtype.Text { return text(s.Scope) }),
			column(successes, func(s *Success) pgtype.Int8 { return int8(micros(s.StartedAgo)) }),
			ResumeBatch).Query(collectIDs(&resumed))
	})
	return len(resumed), err
}
