package store

import (
	"bytes"
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgtype"
	"github.com/jackc/pgx/v5/pgxpool"
)

// ReportID is a report's primary key. JobID is uuid.Nil if the report is unmatched.
type ReportID struct{ JobID, Key uuid.UUID }

// Report is a row of delivery_reports.
type Report struct {
	ReportID
	At, ReceivedAt, RecheckAt  time.Time
	SuppressFor                time.Duration
	Authenticated, Events      bool
	Kind, Provider, ProviderID string
	Address, Code, Detail      string

	// These are stored only for an unmatched report.
	Tenant                *string // nil: any
	Channel, RecipientKey string
}

func (r *Report) ifUnmatched(s *string) pgtype.Text {
	if r.JobID != uuid.Nil || s == nil {
		return pgtype.Text{}
	}
	return text(*s)
}

var reportIDColumns = columns[Report]{
	{"job_id", "uuid", of(func(r *Report) pgtype.UUID { return pgUUID(r.JobID) })},
	{"key", "uuid", of(func(r *Report) pgtype.UUID { return pgUUID(r.Key) })},
}

var reportColumns = slices.Concat(reportIDColumns, columns[Report]{
	{"occurred_at", "timestamptz", of(func(r *Report) pgtype.Timestamptz { return optionalTime(r.At) })},
	{"received_at", "timestamptz", of(func(r *Report) pgtype.Timestamptz { return optionalTime(r.ReceivedAt) })},
	{"recheck_at", "timestamptz", of(func(r *Report) pgtype.Timestamptz { return optionalTime(r.RecheckAt) })},
	{"suppress_for_us", "bigint", of(func(r *Report) pgtype.Int8 { return optionalInt(micros(r.SuppressFor)) })},
	{"authenticated", "boolean", of(func(r *Report) pgtype.Bool { return boolean(r.Authenticated) })},
	{"events", "boolean", of(func(r *Report) pgtype.Bool { return boolean(r.Events) })},
	{"kind", "text", of(func(r *Report) pgtype.Text { return text(r.Kind) })},
	{"provider", "text", of(func(r *Report) pgtype.Text { return text(r.Provider) })},
	{"provider_id", "text", of(func(r *Report) pgtype.Text { return optional(r.ProviderID) })},
	{"address", "text", of(func(r *Report) pgtype.Text { return optional(r.Address) })},
	{"code", "text", of(func(r *Report) pgtype.Text { return optional(r.Code) })},
	{"detail", "text", of(func(r *Report) pgtype.Text { return optional(r.Detail) })},
	{"tenant", "text", of(func(r *Report) pgtype.Text { return r.ifUnmatched(r.Tenant) })},
	{"channel", "text", of(func(r *Report) pgtype.Text { return r.ifUnmatched(&r.Channel) })},
	{"recipient_key", "text", of(func(r *Report) pgtype.Text { return r.ifUnmatched(&r.RecipientKey) })},
})

const reportFieldsSQL = `r.job_id, r.key, r.occurred_at, r.received_at, coalesce(r.suppress_for_us, 0), r.authenticated, r.events,
       r.kind, r.provider, coalesce(r.provider_id, ''), coalesce(r.address, ''), coalesce(r.code, ''), coalesce(r.detail, ''),
       r.tenant, coalesce(r.channel, ''), coalesce(r.recipient_key, '')`

// sameReportSQL finds report r by the primary key in x.
const sameReportSQL = `r.job_id = any(array[x.job_id]) and r.key = any(array[x.key])`

func scanReport(row pgx.CollectableRow) (r Report, err error) {
	var suppressFor int64
	err = row.Scan(&r.JobID, &r.Key, moment{&r.At}, moment{&r.ReceivedAt}, &suppressFor, &r.Authenticated, &r.Events,
		&r.Kind, &r.Provider, &r.ProviderID, &r.Address, &r.Code, &r.Detail, &r.Tenant, &r.Channel, &r.RecipientKey)
	r.SuppressFor = span(suppressFor)
	return r, err
}

var beginReportsSQL = register(`select statement_timestamp(), (select true from pg_advisory_xact_lock(hashtextextended('@ reports', 0)) where $1)`)

// BeginReports returns the database's time. Transactions that set serial run one at a time.
func (s *Store) BeginReports(ctx context.Context, tx Querier, serial bool) (now time.Time, err error) {
	err = tx.QueryRow(ctx, s.sql(beginReportsSQL), serial).Scan(&now, nil)
	return now, err
}

var insertReportsSQL = register(`
insert into @delivery_reports ({columns}) select {unnested} on conflict do nothing returning job_id, key`, reportColumns.parts(1)...)

// InsertReports returns the reports that are new. It sorts them, so that overlapping batches cannot deadlock.
func (s *Store) InsertReports(ctx context.Context, tx Querier, reports []Report) (map[ReportID]bool, error) {
	slices.SortStableFunc(reports, func(a, b Report) int {
		return cmp.Or(bytes.Compare(a.JobID[:], b.JobID[:]), bytes.Compare(a.Key[:], b.Key[:]))
	})
	ids, err := collect(ctx, tx, s.sql(insertReportsSQL), reportColumns.args(reports), pgx.RowToStructByPos[ReportID])
	inserted := make(map[ReportID]bool, len(ids))
	for _, id := range ids {
		inserted[id] = true
	}
	return inserted, err
}

var reportsSQL = register(`
select ` + reportFieldsSQL + ` from unnest($1::uuid[]) x (id)
 cross join lateral (select * from @delivery_reports r where r.job_id = x.id limit 1000) r`)

// Reports returns up to 1,000 reports of each job, oldest first.
func (s *Store) Reports(ctx context.Context, q Querier, jobs ...uuid.UUID) ([]Report, error) {
	reports, err := collect(ctx, q, s.sql(reportsSQL), []any{uuids(jobs)}, scanReport)
	slices.SortFunc(reports, func(a, b Report) int { return cmp.Or(a.At.Compare(b.At), a.ReceivedAt.Compare(b.ReceivedAt)) })
	return reports, err
}

// The index holds a hash, because a push token can be too long for an index entry.
const reportAddressSQL = `md5(r.address) = any(array[md5(x.address)]) and r.address is not null`

var reportsAboutSQL = register(`
select ` + reportFieldsSQL + ` from unnest($1::text[]) x (address)
 cross join lateral (select * from @delivery_reports r where ` + reportAddressSQL + ` and r.kind = any($2::text[]) offset 0) r`)

// ReportsAbout returns the reports of the given kinds that store one of the addresses.
func (s *Store) ReportsAbout(ctx context.Context, q Querier, addresses, kinds []string) ([]Report, error) {
	return collect(ctx, q, s.sql(reportsAboutSQL), []any{distinct(addresses), kinds}, scanReport)
}

// Each recheck triples the report's age at the next one, up to an interval of ten minutes, or 11 s if it has a job.
var claimRechecksSQL = register(`
with x as materialized (
    select r.job_id, r.key, statement_timestamp() + interval '1 second' + 2 * (statement_timestamp()
               - least(greatest(r.received_at, statement_timestamp() - case when r.channel is null then 5 else 300 end * interval '1 second'),
                       statement_timestamp())) as next
      from @delivery_reports r
     where r.recheck_at <= statement_timestamp()
     order by r.recheck_at limit $1 for update skip locked
)
update @delivery_reports r set recheck_at = x.next from x where ` + sameReportSQL + `
returning ` + reportFieldsSQL)

// Rechecks is the result of ClaimRechecks.
type Rechecks struct {
	Reports []Report
	Now     time.Time
	Active  bool // a report has arrived in this hour or the last
}

// ClaimRechecks returns reports whose recheck is due, and schedules their next one.
func (s *Store) ClaimRechecks(ctx context.Context, pool *pgxpool.Pool, limit int) (due Rechecks, err error) {
	err = discarding(ctx, pool, func(b *pgx.Batch) {
		b.Queue(s.sql(claimRechecksSQL), limit).Query(func(rows pgx.Rows) (err error) {
			due.Reports, err = pgx.CollectRows(rows, scanReport)
			return err
		})
		b.Queue(s.sql(reportsActiveSQL)).QueryRow(func(row pgx.Row) error { return row.Scan(&due.Now, &due.Active) })
	})
	return due, err
}

const unlockedReportsSQL = `
with x as materialized (
    select r.job_id, r.key from unnest({arrays}) x ({columns})
     cross join lateral (select r.job_id, r.key from @delivery_reports r where ` + sameReportSQL + ` for update skip locked) r
)`

var (
	endRechecksSQL = register(unlockedReportsSQL+`
update @delivery_reports r set recheck_at = null from x where `+sameReportSQL, reportIDColumns.parts(1)...)
	deleteReportsSQL = register(unlockedReportsSQL+`
delete from @delivery_reports r using x where `+sameReportSQL, reportIDColumns.parts(1)...)
)

// EndRechecks gives the reports no further recheck.
func (s *Store) EndRechecks(ctx context.Context, tx Querier, reports []Report) error {
	_, err := tx.Exec(ctx, s.sql(endRechecksSQL), reportIDColumns.args(reports)...)
	return err
}

// DeleteReports deletes the given reports.
func (s *Store) DeleteReports(ctx context.Context, tx Querier, reports []Report) error {
	_, err := tx.Exec(ctx, s.sql(deleteReportsSQL), reportIDColumns.args(reports)...)
	return err
}

var withdrawSuppressionsSQL = register(`
delete from @suppressions s using unnest($1::uuid[], $2::timestamptz[]) x (id, created_at)
 where s.id = any(array[x.id]) and s.created_at is not distinct from x.created_at`)

// WithdrawSuppressions deletes the entries that still have the given creation times. Their Hash must be set.
func (s *Store) WithdrawSuppressions(ctx context.Context, tx Querier, entries []Suppression) error {
	if len(entries) == 0 {
		return nil
	}
	_, err := tx.Exec(ctx, s.sql(withdrawSuppressionsSQL),
		column(entries, func(e *Suppression) pgtype.UUID { return pgUUID(e.NewID()) }),
		column(entries, func(e *Suppression) pgtype.Timestamptz { return optionalTime(e.CreatedAt) }))
	return err
}
