package store

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgtype"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/notifyq/notifyq/internal/wire/content"
	"github.com/notifyq/notifyq/notifyqtype"
)

// ReportID is a report's primary key. JobID is uuid.Nil if the report is unmatched.
type ReportID struct {
	JobID uuid.UUID
	Key   uuid.UUID
}

// Report is a row of delivery_reports.
type Report struct {
	ReportID
	At            time.Time
	ReceivedAt    time.Time
	RecheckAt     time.Time
	SuppressFor   time.Duration
	Authenticated bool
	Events        bool
	MayBeOptOut   bool
	Kind          notifyqtype.ReportKind
	Provider      string
	ProviderID    string
	Address       string
	Code          string
	Detail        string
	List          string

	// These are stored only for an unmatched report.
	Tenant        *string // nil: any
	Channel       string
	RecipientKey  string
	LikelyTenants []string // those whose jobs it may be about
}

func (r *Report) ifUnmatched(s *string) pgtype.Text {
	if r.JobID != uuid.Nil || s == nil {
		return pgtype.Text{}
	}
	return text(*s)
}

var reportIDColumns = columns[Report]{
	{"job_id", "uuid", perItem(func(r *Report) pgtype.UUID { return pgUUID(r.JobID) })},
	{"key", "uuid", perItem(func(r *Report) pgtype.UUID { return pgUUID(r.Key) })},
}

var reportColumns = slices.Concat(reportIDColumns, columns[Report]{
	{"occurred_at", "timestamptz", perItem(func(r *Report) pgtype.Timestamptz { return optionalTime(r.At) })},
	{"received_at", "timestamptz", perItem(func(r *Report) pgtype.Timestamptz { return optionalTime(r.ReceivedAt) })},
	{"recheck_at", "timestamptz", perItem(func(r *Report) pgtype.Timestamptz { return optionalTime(r.RecheckAt) })},
	{"suppress_for_us", "bigint", perItem(func(r *Report) pgtype.Int8 { return optionalInt(micros(r.SuppressFor)) })},
	{"authenticated", "boolean", perItem(func(r *Report) pgtype.Bool { return boolean(r.Authenticated) })},
	{"events", "boolean", perItem(func(r *Report) pgtype.Bool { return boolean(r.Events) })},
	{"may_be_opt_out", "boolean", perItem(func(r *Report) pgtype.Bool { return pgtype.Bool{Bool: true, Valid: r.MayBeOptOut} })},
	{"kind", "text", perItem(func(r *Report) pgtype.Text { return text(string(r.Kind)) })},
	{"provider", "text", perItem(func(r *Report) pgtype.Text { return text(r.Provider) })},
	{"provider_id", "text", perItem(func(r *Report) pgtype.Text { return optionalText(r.ProviderID) })},
	{"address", "text", perItem(func(r *Report) pgtype.Text { return optionalText(r.Address) })},
	{"code", "text", perItem(func(r *Report) pgtype.Text { return optionalText(r.Code) })},
	{"detail", "text", perItem(func(r *Report) pgtype.Text { return optionalText(r.Detail) })},
	{"list", "text", perItem(func(r *Report) pgtype.Text { return optionalText(r.List) })},
	{"likely_tenants", "text", perItem(func(r *Report) pgtype.Text {
		return pgtype.Text{String: strings.Join(r.LikelyTenants, "\n"), Valid: r.JobID == uuid.Nil && len(r.LikelyTenants) > 0}
	})},
	{"tenant", "text", perItem(func(r *Report) pgtype.Text { return r.ifUnmatched(r.Tenant) })},
	{"channel", "text", perItem(func(r *Report) pgtype.Text { return r.ifUnmatched(&r.Channel) })},
	{"recipient_key", "text", perItem(func(r *Report) pgtype.Text { return r.ifUnmatched(&r.RecipientKey) })},
})

const reportFieldsSQL = `r.job_id, r.key, r.occurred_at, r.received_at, coalesce(r.suppress_for_us, 0), r.authenticated, r.events,
       r.kind, r.provider, coalesce(r.provider_id, ''), coalesce(r.address, ''), coalesce(r.code, ''), coalesce(r.detail, ''),
       r.tenant, coalesce(r.channel, ''), coalesce(r.recipient_key, ''), r.may_be_opt_out is true,
       coalesce(r.list, ''), r.likely_tenants`

// sameReportSQL finds report r by the primary key in x.
const sameReportSQL = `r.job_id = any(array[x.job_id]) and r.key = any(array[x.key])`

func scanReport(row pgx.CollectableRow) (Report, error) {
	var report Report
	var suppressFor int64
	var likely pgtype.Text
	err := row.Scan(
		&report.JobID,
		&report.Key,
		timeScanner{&report.At},
		timeScanner{&report.ReceivedAt},
		&suppressFor,
		&report.Authenticated,
		&report.Events,
		(*string)(&report.Kind),
		&report.Provider,
		&report.ProviderID,
		&report.Address,
		&report.Code,
		&report.Detail,
		&report.Tenant,
		&report.Channel,
		&report.RecipientKey,
		&report.MayBeOptOut,
		&report.List,
		&likely,
	)
	if err != nil {
		return Report{}, err
	}

	report.SuppressFor = fromMicros(suppressFor)
	if likely.Valid {
		report.LikelyTenants = strings.Split(likely.String, "\n")
	}
	return report, nil
}

var beginReportsSQL = register(`
select statement_timestamp(), ` + rulesSQL + `, (select true from pg_advisory_xact_lock(hashtextextended('@ reports', 0)) where $1)`)

// BeginReports returns the database's time and the rules in use. Transactions that set serial run one at a time.
func (s *Store) BeginReports(ctx context.Context, tx Querier, serial bool) (now time.Time, rules Rules, err error) {
	err = tx.QueryRow(ctx, s.sql(beginReportsSQL), serial).Scan(&now, &rules, nil)
	return now, rules, err
}

var insertReportsSQL = register(`
insert into @delivery_reports ({columns}) select {unnested} on conflict do nothing returning job_id, key`, reportColumns.placeholders(1)...)

// InsertReports returns the reports that are new. It sorts them, so that overlapping batches cannot deadlock.
func (s *Store) InsertReports(ctx context.Context, tx Querier, reports []Report) (map[ReportID]bool, error) {
	slices.SortStableFunc(reports, func(a, b Report) int {
		return cmp.Or(bytes.Compare(a.JobID[:], b.JobID[:]), bytes.Compare(a.Key[:], b.Key[:]))
	})

	ids, err := collect(ctx, tx, s.sql(insertReportsSQL), reportColumns.args(reports), pgx.RowToStructByPos[ReportID])
	if err != nil {
		return nil, err
	}

	inserted := make(map[ReportID]bool, len(ids))
	for _, id := range ids {
		inserted[id] = true
	}
	return inserted, nil
}

var reportsSQL = register(`
select ` + reportFieldsSQL + ` from unnest($1::uuid[]) x (id)
 cross join lateral (select * from @delivery_reports r where r.job_id = x.id limit 1000) r`)

// Reports returns up to 1,000 reports of each job, oldest first.
func (s *Store) Reports(ctx context.Context, q Querier, jobs ...uuid.UUID) ([]Report, error) {
	reports, err := collect(ctx, q, s.sql(reportsSQL), []any{uuids(jobs)}, scanReport)
	if err != nil {
		return nil, err
	}

	slices.SortFunc(reports, func(a, b Report) int {
		return cmp.Or(a.At.Compare(b.At), a.ReceivedAt.Compare(b.ReceivedAt))
	})
	return reports, nil
}

// The index holds a hash, because a push token can be too long for an index entry.
const reportAddressSQL = `md5(r.address) = any(array[md5(x.address)]) and r.address is not null`

var reportsAboutSQL = register(`
select `+reportFieldsSQL+` from unnest($1::text[]) x (address)
 cross join lateral (select * from @delivery_reports r where `+reportAddressSQL+` and r.kind = any($2::text[]) offset 0) r
  left join lateral (select n.tenant, n.channel from @notifications n where n.id = r.job_id offset 0) n on true`,
	"r.tenant,", "coalesce(r.tenant, n.tenant),", "coalesce(r.channel,", "coalesce(r.channel, n.channel,")

// ReportsAbout returns the reports of the given kinds that store one of the addresses, with their jobs' tenants and channels.
func (s *Store) ReportsAbout(ctx context.Context, q Querier, addresses, kinds []string) ([]Report, error) {
	return collect(ctx, q, s.sql(reportsAboutSQL), []any{distinct(addresses), kinds}, scanReport)
}

var recipientReportsSQL = register(`
select ` + reportFieldsSQL + ` from unnest($1::text[]) given (key)
 cross join lateral ` + spellingsSQL("given.key", isEmailSQL("$3::text", "given.key"), "n.recipient_key <> ''") + ` k
 cross join lateral (select x.id from ` + recipientScan(nil, "", "k.key").latest("x") + ` limit 100) x
 cross join lateral (select n.tenant, n.channel, n.recipient from @notifications n where n.id = x.id offset 0) n
 cross join lateral (select * from @delivery_reports r where r.job_id = x.id offset 0) r
 where n.tenant = $2 and n.channel = $3 and r.address is null
   and (n.recipient = $4::text or ` + isEmailSQL("$3", "$4") + ` and lower(n.recipient collate "C") = lower($4 collate "C"))`)

// RecipientReports returns the reports on the latest jobs that have the same tenant, channel and recipient as job.
func (s *Store) RecipientReports(ctx context.Context, q Querier, job *ReportedJob) ([]Report, error) {
	args := []any{[]string{job.RecipientKey}, job.Tenant, job.Channel, job.Recipient}
	return collect(ctx, q, s.sql(recipientReportsSQL), args, scanReport)
}

// Each recheck triples the report's age at the next one, up to an interval of ten minutes, or 11 s if it has a job.
var claimRechecksSQL = register(`
with x as materialized (
    select r.job_id, r.key, statement_timestamp() + interval '1 second' + 2 * (statement_timestamp()
               - least(greatest(r.received_at, statement_timestamp() - case when r.channel is null then 5 else 300 end * interval '1 second'),
                       statement_timestamp())) as next
      from @delivery_reports r
     where r.recheck_at between $2::timestamptz and statement_timestamp()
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

// ClaimRechecks returns reports whose recheck became due at from or later, and schedules their next one.
func (s *Store) ClaimRechecks(ctx context.Context, pool *pgxpool.Pool, from time.Time, limit int) (Rechecks, error) {
	var due Rechecks
	err := poolWriteAsync(ctx, pool, func(b *pgx.Batch) {
		b.Queue(s.sql(claimRechecksSQL), limit, cursorTime(Cursor{At: from})).Query(collectInto(&due.Reports, scanReport))
		b.Queue(s.sql(reportsActiveSQL)).QueryRow(scanInto(&due.Now, &due.Active))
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
update @delivery_reports r set recheck_at = null from x where `+sameReportSQL, reportIDColumns.placeholders(1)...)
	deleteReportsSQL = register(unlockedReportsSQL+`
delete from @delivery_reports r using x where `+sameReportSQL, reportIDColumns.placeholders(1)...)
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

// ReportedJob is a job that a delivery report names.
type ReportedJob struct {
	EventDetails
	ID             uuid.UUID
	Recipient      string
	RecipientKey   string
	Sensitive      bool
	Erased         bool
	HasFallback    bool
	OwnAccount     bool   // its latest call went to its tenant's own account
	TriedElsewhere bool   // it had an attempt before it moved to Recipient
	ProviderID     string // set only if it has moved
	State          notifyqtype.DeliveryState
	StateAt        time.Time
}

var lockReportedJobsSQL = register(`
select n.id, n.tenant, n.channel, n.idempotency_key, coalesce(n.group_name, ''), coalesce(n.category, ''), coalesce(n.user_id, ''),
       n.recipient, n.recipient_key, n.sensitive is true, n.erased_at is not null, num_nonnulls(n.fallback_id, n.shared_fallbacks) > 0,
       coalesce(n.delivery_state, ''),
       n.moved_at is not null and exists (select from @notification_attempts a where a.id = n.id and a.started_at < n.moved_at offset 0),
       coalesce((select o.provider_id from @notification_outcomes o where o.id = n.id and n.moved_at is not null), ''),
       n.tenant <> '' and coalesce((select ` + onOwnAccountSQL("o") + ` from @notification_outcomes o where o.id = n.id),
                                   (select ` + onOwnAccountSQL("q") + ` from @notification_queue q where q.id = n.id), false)
  from @notifications n where n.id = any($1::uuid[]) order by n.id for no key update`)

// LockReportedJobs reads jobs, and locks them against erasure and other reports.
func (s *Store) LockReportedJobs(ctx context.Context, tx Querier, ids []uuid.UUID) ([]ReportedJob, error) {
	return collect(ctx, tx, s.sql(lockReportedJobsSQL), []any{uuids(ids)}, func(row pgx.CollectableRow) (ReportedJob, error) {
		var job ReportedJob
		err := row.Scan(
			&job.ID,
			&job.Tenant,
			&job.Channel,
			&job.IdempotencyKey,
			&job.Group,
			&job.Category,
			&job.User,
			&job.Recipient,
			&job.RecipientKey,
			&job.Sensitive,
			&job.Erased,
			&job.HasFallback,
			(*string)(&job.State),
			&job.TriedElsewhere,
			&job.ProviderID,
			&job.OwnAccount,
		)
		if err != nil {
			return ReportedJob{}, err
		}

		if job.Erased {
			job.IdempotencyKey = "" // it may contain the address
		}
		return job, nil
	})
}

var deliveryStateColumns = columns[ReportedJob]{
	{"id", "uuid", perItem(func(j *ReportedJob) pgtype.UUID { return pgUUID(j.ID) })},
	{"state", "text", perItem(func(j *ReportedJob) pgtype.Text { return text(string(j.State)) })},
	{"state_at", "timestamptz", perItem(func(j *ReportedJob) pgtype.Timestamptz { return optionalTime(j.StateAt) })},
}

var setDeliveryStatesSQL = register(`
update @notifications n set delivery_state = x.state, delivery_state_at = x.state_at
  from unnest({arrays}) x ({columns}) where n.id = any(array[x.id])`, deliveryStateColumns.placeholders(1)...)

// SetDeliveryStates writes State and StateAt of locked jobs.
func (s *Store) SetDeliveryStates(ctx context.Context, tx Querier, jobs []ReportedJob) error {
	if len(jobs) == 0 {
		return nil
	}
	_, err := tx.Exec(ctx, s.sql(setDeliveryStatesSQL), deliveryStateColumns.args(jobs)...)
	return err
}

var reportedPayloadSQL = register(`select ` + visiblePayloadSQL + ` from @notifications n where n.id = $1`)

// ReportedPayload returns the payload of a locked job. It is null if it is sensitive, erased or lost.
func (s *Store) ReportedPayload(ctx context.Context, tx Querier, job *ReportedJob) ([]byte, error) {
	var payload []byte
	var packed bool
	err := tx.QueryRow(ctx, s.sql(reportedPayloadSQL), pgUUID(job.ID)).Scan(&payload, &packed)
	if err != nil {
		return payload, err
	}
	if !packed {
		return payload, nil
	}

	payload, err = s.unpackPayload(ctx, tx, job.Tenant, payload)
	if errors.Is(err, content.ErrMissing) {
		return []byte("null"), nil
	}
	return payload, err
}

// ReportCounts counts a channel's delivery reports.
type ReportCounts struct {
	Channel    string
	Delivered  int
	Bounced    int
	Complained int
	Expected   bool // retries on the channel wait for reports

	SoftBounced int // not part of Bounced

	// The part of each count that concerns tenants' own accounts.
	AccountDelivered  int
	AccountBounced    int
	AccountComplained int
}

const (
	thisHourSQL       = `(extract(epoch from statement_timestamp())::bigint / 3600)::integer`
	reportCountShards = 4
)

var reportCountColumns = columns[ReportCounts]{
	{"channel", "text", perItem(func(c *ReportCounts) pgtype.Text { return text(c.Channel) })},
	{"expected", "boolean", perItem(func(c *ReportCounts) pgtype.Bool { return boolean(c.Expected) })},
	{"delivered", "integer", perItem(func(c *ReportCounts) pgtype.Int4 { return int4(c.Delivered) })},
	{"bounced", "integer", perItem(func(c *ReportCounts) pgtype.Int4 { return int4(c.Bounced) })},
	{"complained", "integer", perItem(func(c *ReportCounts) pgtype.Int4 { return int4(c.Complained) })},
	{"soft_bounced", "integer", perItem(func(c *ReportCounts) pgtype.Int4 { return int4(c.SoftBounced) })},
	{"account_delivered", "integer", perItem(func(c *ReportCounts) pgtype.Int4 { return int4(c.AccountDelivered) })},
	{"account_bounced", "integer", perItem(func(c *ReportCounts) pgtype.Int4 { return int4(c.AccountBounced) })},
	{"account_complained", "integer", perItem(func(c *ReportCounts) pgtype.Int4 { return int4(c.AccountComplained) })},
}

var countReportsSQL = register(`
insert into @report_counts as c (hour, shard, {columns}) select `+thisHourSQL+`, $1::smallint, {unnested}
on conflict (channel, hour, shard) do update
   set expected = c.expected or excluded.expected, delivered = c.delivered + excluded.delivered,
       bounced = c.bounced + excluded.bounced, complained = c.complained + excluded.complained,
       soft_bounced = c.soft_bounced + excluded.soft_bounced,
       account_delivered = c.account_delivered + excluded.account_delivered,
       account_bounced = c.account_bounced + excluded.account_bounced,
       account_complained = c.account_complained + excluded.account_complained`, reportCountColumns.placeholders(2)...)

// CountReports adds to this hour's counts. Channels must be distinct. The rows are shared, so call it last in a transaction.
func (s *Store) CountReports(ctx context.Context, tx Querier, counts []ReportCounts) error {
	if len(counts) == 0 {
		return nil
	}
	slices.SortFunc(counts, func(a, b ReportCounts) int { return cmp.Compare(a.Channel, b.Channel) })
	_, err := tx.Exec(ctx, s.sql(countReportsSQL), reportCountColumns.args(counts, rand.IntN(reportCountShards))...)
	return err
}

var reportsActiveSQL = register(`
select statement_timestamp(), exists (select from @report_counts c where c.hour >= ` + thisHourSQL + ` - 1)`)

// SharedReports returns the part of a channel's counts that does not concern tenants' own accounts.
func SharedReports(all, ofAccounts notifyqtype.ReportRates) notifyqtype.ReportRates {
	all.Bounced -= ofAccounts.Bounced
	all.Complained -= ofAccounts.Complained
	all.Sent = max(all.Sent-ofAccounts.Sent, all.Bounced, all.Complained)
	return all
}

// The workers' counts lag and omit copies, and not every source reports deliveries, so the larger total is used.
var reportRatesSQL = register(`
select c.channel, greatest(c.reported, c.complained, (
           select sum(m.count) from @outcome_minutes m
            where m.minute >= to_timestamp((` + thisHourSQL + ` - 24) * 3600.0) and m.channel = c.channel and m.outcome = {sent}
       ))::bigint, c.bounced::bigint, c.complained::bigint, c.soft_bounced::bigint,
       greatest(c.own_reported, c.own_complained)::bigint, c.own_bounced::bigint, c.own_complained::bigint
  from (select c.channel, sum(c.delivered + c.bounced) as reported, sum(c.bounced) as bounced, sum(c.complained) as complained,
               sum(c.soft_bounced) as soft_bounced,
               sum(c.account_delivered + c.account_bounced) as own_reported,
               sum(c.account_bounced) as own_bounced,
               sum(c.account_complained) as own_complained
          from @report_counts c where c.hour >= ` + thisHourSQL + ` - 24 group by c.channel limit 1000) c
 where c.reported + c.complained + c.soft_bounced > 0`)

// queueReportRates adds the rates to channels, which must be sorted bytewise by name.
// channelStatesSQL does that, because its union inherits the "C" collation of the channel columns.
func (s *Store) queueReportRates(b *pgx.Batch, channels *[]ChannelRow) {
	queueForEachRow(b, s.sql(reportRatesSQL), nil, func(row pgx.CollectableRow) error {
		var name string
		var rates, own notifyqtype.ReportRates
		err := row.Scan(&name, &rates.Sent, &rates.Bounced, &rates.Complained, &rates.SoftBounced, &own.Sent, &own.Bounced, &own.Complained)
		if err != nil {
			return err
		}

		i, found := slices.BinarySearchFunc(*channels, name, func(channel ChannelRow, name string) int {
			return cmp.Compare(channel.Name, name)
		})
		if !found {
			*channels = slices.Insert(*channels, i, ChannelRow{Name: name})
		}

		(*channels)[i].Reports = rates
		(*channels)[i].AccountReports = own
		return nil
	})
}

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
    select walk.id from walk
     where not exists (select from @notifications n where n.id = walk.id offset 0) and not ` + rowsMayBeHiddenSQL + `
), gone as (
    delete from @delivery_reports r using missing where r.job_id = any(array[missing.id]) returning r.job_id
)
select (select count(*) from walk), (select count(*) from gone), (select max(id::text)::uuid from walk)`)

// PruneReports deletes reports that have outlived their job, because an earlier release deleted it or they arrived during
// its deletion.
func (s *Store) PruneReports(
	ctx context.Context, pool *pgxpool.Pool, after uuid.UUID, keep time.Duration, limit int,
) (Pruned, error) {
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
