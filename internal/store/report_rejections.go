package store

import (
	"context"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
)

// Rejection is a vendor's report webhook that has rejected every request since a time.
type Rejection struct {
	Tenant   string
	Provider string
	Since    time.Time
}

// Anyone can cause a rejection, so all processes together write a row at most once a minute.
var (
	addRejectionSQL = register(`
insert into @report_rejections as r (tenant, provider, since, last_at) values ($1, $2, statement_timestamp(), statement_timestamp())
on conflict (tenant, provider) do update set last_at = excluded.last_at where excluded.last_at - r.last_at >= interval '1 minute'`)
	endRejectionSQL = register(`delete from @report_rejections r where r.tenant = $1 and r.provider = $2`)
)

// RecordReportAuth starts, extends or ends a provider's Rejection.
func (s *Store) RecordReportAuth(ctx context.Context, q Querier, tenant, provider string, authentic bool) error {
	st := addRejectionSQL
	if authentic {
		st = endRejectionSQL
	}
	_, err := q.Exec(ctx, s.sql(st), tenant, provider)
	return err
}

const staleRejectionSQL = `r.last_at < statement_timestamp() - interval '24 hours'`

var rejectionsSQL = register(`
select r.tenant, r.provider, r.since from @report_rejections r
 where ($1::text is null or r.tenant = $1) and not ` + staleRejectionSQL + ` order by r.tenant, r.provider limit 20`)

// Rejections returns up to 20 rejections that were extended in the last day. tenant may be nil.
func (s *Store) Rejections(ctx context.Context, pool *pgxpool.Pool, tenant *string) ([]Rejection, error) {
	var all []Rejection
	err := poolRead(ctx, pool, func(b *pgx.Batch) {
		queueForEachRow(b, s.sql(rejectionsSQL), []any{tenant}, func(row pgx.CollectableRow) error {
			var r Rejection
			if err := row.Scan(&r.Tenant, &r.Provider, timeScanner{&r.Since}); err != nil {
				return err
			}

			all = append(all, r)
			return nil
		})
	})
	return all, err
}

var pruneRejectionsSQL = register(`
with old as materialized (
    select r.tenant, r.provider from @report_rejections r where ` + staleRejectionSQL + ` limit $1 for update skip locked
)
delete from @report_rejections r using old where r.tenant = any(array[old.tenant]) and r.provider = old.provider`)

// PruneRejections deletes up to limit rejections that are no longer reported.
func (s *Store) PruneRejections(ctx context.Context, pool *pgxpool.Pool, limit int) (int, error) {
	return deleteUpTo(ctx, pool, s.sql(pruneRejectionsSQL), limit)
}
