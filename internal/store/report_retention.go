package store

import (
	"context"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5/pgxpool"
)

// deleteJobReportsSQL deletes the reports of the jobs in "mine".
const deleteJobReportsSQL = `reports as (
    delete from @delivery_reports r using mine where r.job_id = any(array[mine.id])
)`

var eraseReportsSQL = register(`
with x as materialized (
    select r.job_id, r.key from unnest($1::text[]) x (address)
     cross join lateral (select * from @delivery_reports r where ` + reportAddressSQL + ` offset 0) r
     where $2::text is null or coalesce(r.tenant, (select n.tenant from @notifications n where n.id = r.job_id), $2) = $2
)
delete from @delivery_reports r using x where ` + sameReportSQL)

// EraseReports deletes the unmatched reports about the addresses, and those in which they are a cc or bcc.
func (s *Store) EraseReports(ctx context.Context, tx Querier, addresses []string, tenant *string) error {
	_, err := tx.Exec(ctx, s.sql(eraseReportsSQL), distinct(addresses), tenant)
	return err
}

// Vendors repeat a report for up to three days.
var pruneUnmatchedReportsSQL = register(`
with x as materialized (
    select r.job_id, r.key from @delivery_reports r
     where r.channel is not null and r.received_at < statement_timestamp() - interval '72 hours'
     order by r.received_at limit $1 for update skip locked
)
delete from @delivery_reports r using x where ` + sameReportSQL)

// PruneUnmatchedReports deletes up to limit old reports that have no job.
func (s *Store) PruneUnmatchedReports(ctx context.Context, pool *pgxpool.Pool, limit int) (int, error) {
	return deleteUpTo(ctx, pool, s.sql(pruneUnmatchedReportsSQL), limit)
}

var pruneReportsSQL = register(`
with walk as materialized (
    select r.job_id as id from @delivery_reports r
     where r.job_id > $1
       and r.job_id < (lpad(to_hex(((extract(epoch from statement_timestamp()) * 1000000)::bigint - $2::bigint) / 1000), 12, '0') || repeat('0', 20))::uuid
     order by r.job_id
     limit $3
), missing as materialized (
    select walk.id from walk where not exists (select from @notifications n where n.id = walk.id offset 0)
), gone as (
    delete from @delivery_reports r using missing where r.job_id = any(array[missing.id]) returning r.job_id
)
select (select count(*) from walk), (select count(*) from gone), (select max(id::text)::uuid from walk)`)

// PruneReports deletes reports that have outlived their job, because an earlier release deleted it or they arrived during
// its deletion.
func (s *Store) PruneReports(ctx context.Context, pool *pgxpool.Pool, after uuid.UUID, keep time.Duration, limit int) (Pruned, error) {
	return s.prune(ctx, pool, s.sql(pruneReportsSQL), after, keep, limit)
}

var pruneReportCountsSQL = register(`
with old as materialized (
    select c.channel, c.hour, c.shard from @report_counts c where c.hour < ` + thisHourSQL + ` - 30 * 24 limit $1 for update skip locked
)
delete from @report_counts c using old where c.channel = any(array[old.channel]) and c.hour = old.hour and c.shard = old.shard`)

// PruneReportCounts deletes up to limit counts that are older than 30 days.
func (s *Store) PruneReportCounts(ctx context.Context, pool *pgxpool.Pool, limit int) (int, error) {
	return deleteUpTo(ctx, pool, s.sql(pruneReportCountsSQL), limit)
}
