package store

import (
	"context"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgtype"
	"github.com/jackc/pgx/v5/pgxpool"
)

// Rules is the set of stored rules that are in use and may apply to any job. Claims and handoffs read it in their own
// snapshot, so an unused rule costs no round trip, and a new one applies to the next job.
type Rules int16

// The rules. Each has a term in rulesSQL.
const (
	RuleSuppressions     Rules = 1
	RuleTenantLimits     Rules = 2
	RuleWebhookEndpoints Rules = 4
	RuleSenders          Rules = 16
	RuleOptOuts          Rules = 32 // of users
	RuleBudgets          Rules = 64
	RuleSignUpOptOuts    Rules = 128 // implies RuleOptOuts, because a worker may store them at any time
	RulePastAddresses    Rules = 256 // of users; implies RuleSuppressions
)

// rulesSQL is evaluated once per statement, and is NULL if no rule is in use. ORDER BY selects an index in plans that are
// not forced, where a sequential scan could read a large table that was emptied.
//
// That is not enough for the requests and the contacts, which may be empty when a plan is made, and then arrive in bursts.
// The planner expects 1,000 rows from the series, so a sort always looks dearer than the index.
const rulesSQL = `(select nullif(0
    + coalesce((select coalesce((select 1 + 256 from @user_contacts r, generate_series(1, (select 1))
                                  where r.removed_at is not null and not r.device order by r.ref limit 1), 1)
                  from @suppressions r order by r.address_hash limit 1), 0)
    + coalesce((select 2 + 64 * (` + budgetsSQL + ` is not null)::int from @tenant_limits r order by r.tenant limit 1), 0)
    + coalesce((select 4 from @tenant_endpoints r order by r.id limit 1), 0)
    + coalesce((select 16 from @tenant_senders r order by r.tenant limit 1), 0)
    + coalesce((select (select 32 + 128 from @notice_requests r, generate_series(1, (select 1))
                         where ` + isUnreadSignUpSQL + ` order by array[r.tenant] limit 1)
                  from @notice_requests r, generate_series(1, (select 1))
                 where ` + isOptingOutSQL + ` order by array[r.tenant] limit 1),
               (select 32 from @user_preferences r where not r.enabled and r.channel <> '' order by r.changed_at limit 1),
               (select 32 from @user_preferences r where r.category_off_at is not null and r.channel <> '' order by r.category_off_at limit 1), 0)
    , 0))`

var readRulesSQL = register(`select coalesce(` + rulesSQL + `, 0)`)

// Has reports whether r includes rule.
func (r Rules) Has(rule Rules) bool { return r&rule != 0 }

// ScanInt64 implements pgtype.Int64Scanner.
func (r *Rules) ScanInt64(v pgtype.Int8) error {
	*r = Rules(v.Int64)
	return nil
}

// Rules returns the rules that are in use.
func (s *Store) Rules(ctx context.Context, pool *pgxpool.Pool) (Rules, error) {
	var r Rules
	err := workerRead(ctx, pool, func(b *pgx.Batch) {
		b.Queue(s.sql(readRulesSQL)).QueryRow(scanInto(&r))
	})
	return r, err
}

// Signals is what a worker needs to know about the other workers of a channel. It is read along with a claim.
type Signals struct {
	Channel   string
	Held      []string // the providers with an open circuit; "" also if the channel as a whole is failing
	Resumable bool     // jobs wait for a success; see ResumeJobs
	HighInUse bool     // HIGH jobs are in use
}

// HighInUseFor is how long after the last HIGH job they count as in use.
const HighInUseFor = 7 * 24 * time.Hour

var signalsSQL = register(`
select l.channel, array(select h.provider from @holds h where h.channel = l.channel and h.open
                         union select '' where c.doubted_at is not null),
       exists (select from @notification_queue q where q.channel = l.channel and q.resume_on <> '' offset 0),
       coalesce(c.urgent_at > statement_timestamp() - $2::bigint * interval '1 microsecond', false)
       or (select true from @notification_queue q where q.status = {pending} and q.channel = l.channel and q.priority = {high}
            order by q.next_attempt_at desc limit 1) is not null
  from unnest($1::text[]) as l(channel)
  left join @channel_states c on c.channel = any(array[l.channel])`)

func (s *Store) queueSignals(b *pgx.Batch, lanes []Lane, locked *ClaimLock) {
	var channels []string
	for _, lane := range lanes {
		if lane.Signals {
			channels = append(channels, lane.Channel)
		}
	}

	if len(channels) == 0 {
		return
	}

	queueForEachRow(b, s.sql(signalsSQL), []any{channels, micros(HighInUseFor)}, func(row pgx.CollectableRow) error {
		var signals Signals
		if err := row.Scan(&signals.Channel, &signals.Held, &signals.Resumable, &signals.HighInUse); err != nil {
			return err
		}

		locked.Signals = append(locked.Signals, signals)
		return nil
	})
}

var markHighPrioritySQL = register(`
insert into @channel_states (channel, urgent_at) values ($1, statement_timestamp())
on conflict (channel) do update set urgent_at = excluded.urgent_at`)

// MarkHighInUse records that a channel has HIGH jobs.
func (s *Store) MarkHighInUse(ctx context.Context, pool *pgxpool.Pool, channel string) error {
	return poolWriteAsync(ctx, pool, func(b *pgx.Batch) {
		b.Queue(lockTimeoutSQL, channelLockTimeout)
		b.Queue(s.sql(markHighPrioritySQL), channel)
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
	scopes := column(successes, func(s *Success) pgtype.Text { return text(s.Scope) })
	ages := column(successes, func(s *Success) pgtype.Int8 { return pgInt8(micros(s.StartedAgo)) })

	var resumed []uuid.UUID
	err := poolWriteAsync(ctx, pool, func(b *pgx.Batch) {
		b.Queue(s.sql(resumeJobsSQL), channel, scopes, ages, ResumeBatch).Query(collectIDs(&resumed))
	})
	return len(resumed), err
}
