package store

import (
	"context"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
)

// NoticeGroup counts the notice requests that have the same tenant, category, outcome and error.
type NoticeGroup struct {
	Outcome  string // empty while they wait
	Tenant   string
	Category string
	Error    string // may quote a request
	Count    int
	Failures int // the most of one request

	// Age counts from the earliest request's creation or, with an outcome, from the earliest end.
	Age     time.Duration
	Overdue time.Duration // how long a waiting request has been due
}

// Limits on the rows that noticeGroupsSQL reads and returns.
const (
	maxNoticeQueues = 1000 // combinations of priority and tenant
	maxNoticeSample = 2000
	maxNoticeGroups = 200 // for each outcome
)

// Each priority and tenant has a queue, which a skip scan finds. The queues share the sample, so that one backlog hides no other.
// Requests with an error have their own sample, because a postponed one is in no queue.
//
// That sample and the one of ended requests have all tenants, so a tenant's own are also read by key.
var noticeGroupsSQL = register(`
with recursive walk as (
    (select r.priority, r.tenant from @notice_requests r
      where r.ended_at is null and not r.postponed and $1::text is null order by r.priority, r.tenant limit 1)
    union all
    select n.priority, n.tenant from walk w
     cross join lateral (select r.priority, r.tenant from @notice_requests r
                          where r.ended_at is null and not r.postponed and (r.priority, r.tenant) > (w.priority, w.tenant)
                          order by r.priority, r.tenant limit 1) n
), queues as materialized (
    (select priority, tenant from walk limit $2)
    union all
    select p.priority, $1::text collate "C" from unnest(array[{low}, {normal}, {high}]::smallint[]) p (priority) where $1::text is not null
), share as materialized (
    select $3::bigint / greatest(count(*), 1) as rows from queues
), sample as (
    select r.* from queues q cross join lateral (
        select {columns} from @notice_requests r
         where r.ended_at is null and not r.postponed and r.priority = q.priority and r.tenant = q.tenant
         order by r.priority, r.tenant, r.next_attempt_at limit (select rows from share)) r
    union
    (select {columns} from @notice_requests r where r.ended_at is null and r.last_error is not null order by r.created_at limit $3)
    union
    (select {columns} from @notice_requests r where r.ended_at > statement_timestamp() - interval '1 day' order by r.ended_at desc limit $3)
    union
    (select {columns} from @notice_requests r where r.tenant = $1::text order by r.tenant, r.idempotency_key limit $3)
), groups as (
    select s.outcome, s.tenant, s.category, s.error, count(*) as requests, max(s.failures) as failures,
           min(coalesce(s.ended_at, s.created_at)) as since, min(s.next_attempt_at) as due_at
      from sample s
     where coalesce(s.tenant = $1::text, true)
       and coalesce(s.ended_at > statement_timestamp() - case s.outcome when 'refused' then interval '1 day' else interval '1 hour' end, true)
     group by s.outcome, s.tenant, s.category, s.error
)
select coalesce(g.outcome, ''), g.tenant, g.category, g.error, g.requests, g.failures,
       (extract(epoch from statement_timestamp() - g.since) * 1000000)::bigint,
       (extract(epoch from statement_timestamp() - g.due_at) * 1000000)::bigint
  from (select groups.*, row_number() over (partition by outcome order by since) as n from groups) g
 where g.n <= $4 order by g.since`,
	"{columns}", `r.id, r.outcome, r.tenant, r.category, coalesce(left(r.last_error, 400), '') as error, r.failures,
                least(greatest(r.created_at, '2000-01-01'), statement_timestamp()) as created_at,
                least(greatest(r.next_attempt_at, '2000-01-01'), statement_timestamp()) as next_attempt_at,
                case when r.ended_at > statement_timestamp() then statement_timestamp() else r.ended_at end as ended_at`,
)

func (s *Store) queueNoticeGroups(b *pgx.Batch, tenant *string, into *[]NoticeGroup) {
	b.Queue(s.sql(noticeGroupsSQL), tenant, maxNoticeQueues, maxNoticeSample, maxNoticeGroups).Query(collectInto(into, scanNoticeGroup))
}

func scanNoticeGroup(row pgx.CollectableRow) (NoticeGroup, error) {
	var g NoticeGroup
	var age, overdue int64
	err := row.Scan(&g.Outcome, &g.Tenant, &g.Category, &g.Error, &g.Count, &g.Failures, &age, &overdue)
	g.Age = fromMicros(age)
	g.Overdue = fromMicros(overdue)
	return g, err
}

// ReadsNoticesSQL tests whether the role may read the requests. A reporting role, or one with custom grants, may not.
const ReadsNoticesSQL = `coalesce(has_table_privilege(to_regclass('@notice_requests'), 'select'), false)`

var mayReadNoticesSQL = register(`select ` + ReadsNoticesSQL)

// NoticeGroups samples the requests that wait, were refused in the last day, or reached nobody in the last hour. The oldest come
// first. A role that cannot read the requests gets none.
func (s *Store) NoticeGroups(ctx context.Context, pool *pgxpool.Pool, tenant *string) ([]NoticeGroup, error) {
	var readable bool
	if err := pool.QueryRow(ctx, s.sql(mayReadNoticesSQL)).Scan(&readable); err != nil {
		return nil, err
	}
	if !readable {
		return nil, nil
	}

	var groups []NoticeGroup
	err := poolRead(ctx, pool, func(b *pgx.Batch) { s.queueNoticeGroups(b, tenant, &groups) })
	return groups, err
}

// StalledAndNotices returns the results of Stalled and NoticeGroups in one round trip. It needs Writability.ReadsNotices.
func (s *Store) StalledAndNotices(
	ctx context.Context, pool *pgxpool.Pool, tenant *string, expired, claimed time.Duration,
) (stalled []Stalled, groups []NoticeGroup, err error) {
	err = poolRead(ctx, pool, func(b *pgx.Batch) {
		s.queueStalled(b, tenant, expired, claimed, &stalled)
		s.queueNoticeGroups(b, tenant, &groups)
	})
	return stalled, groups, err
}
