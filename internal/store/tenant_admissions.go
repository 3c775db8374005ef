package store

import (
	"cmp"
	"context"
	"hash/fnv"
	"maps"
	"slices"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgtype"
	"github.com/jackc/pgx/v5/pgxpool"
)

// TenantState holds the current use of some tenants' rates and quotas. The caller adds an entry for each one to read.
type TenantState struct {
	Now    time.Time // by the database's clock
	Rates  map[string]*RateBucket
	Quotas map[QuotaKey]*QuotaUse
}

// RateBucket is the token bucket of a tenant's send rate.
type RateBucket struct {
	Rate      float64
	Tokens    float64
	FilledAt  time.Time
	RetryAt   time.Time // when the worker that was refused last will try again
	HighUntil time.Time // until then, tokens are kept for HIGH jobs
}

// QuotaKey identifies a quota.
type QuotaKey struct {
	Tenant  string
	Channel string
}

// FullQuota is a quota that has no room for HIGH jobs or, if High is false, for the other jobs.
type FullQuota struct {
	QuotaKey
	High bool
}

// QuotaUse holds what counts against a quota.
//
// Two kinds of rows are skipped while the quota has room. Unknown outcomes can leave thousands of idle reservations in a
// month, so Reservations omits those that do not belong to Jobs. An old snapshot keeps a dead reservation and a dead row of
// the usage log for every job, so both tables are read only from Since.
type QuotaUse struct {
	Limit Quota       // set by the caller
	Jobs  []uuid.UUID // the jobs to admit; set by the caller
	Since time.Time   // zero, or NextSince of an earlier admission; set by the caller

	// CountCopies makes all counts include the jobs' cc and bcc addresses, and Copies is the number that Jobs have. The
	// caller sets both.
	CountCopies bool
	Copies      int64

	Sent         map[Day]int64 // includes every day of the current month
	Reservations []QuotaReservation
	idle         map[Day]int64
	oldest       time.Time // of the reservations and log rows that were read
}

const (
	// usageMargin is how long after its timestamp a row of the usage log may commit. A later one is missed, but its
	// reservation, if it has one, keeps Since from passing it.
	usageMargin = time.Second
	// ampleRoom is the room below which a quota is read in full, and so is exact whatever Since has missed.
	ampleRoom = 2000
)

// mayFill reports whether Jobs, the omitted reservations and a number of further jobs could fill the quota up to its reserve.
func (u *QuotaUse) mayFill(today Day, more int) bool {
	fills := func(limit int64, first Day) bool {
		used := int64(len(u.Jobs)+len(u.Reservations)+more) + u.Copies
		for i := range u.Reservations {
			used += u.Reservations[i].Copies
		}

		for day, n := range u.Sent {
			if day >= first {
				used += n
			}
		}

		return limit > 0 && used+u.IdleSince(first) >= limit-u.Limit.Reserve
	}

	return fills(u.Limit.Daily, today) || fills(u.Limit.Monthly, today.FirstOfMonth())
}

// IdleSince returns the units, from a day on, of the reservations that Reservations omits.
func (u *QuotaUse) IdleSince(first Day) int64 {
	var units int64
	for day, n := range u.idle {
		if day >= first {
			units += n
		}
	}
	return units
}

// Ample reports whether the quota is far from full.
func (u *QuotaUse) Ample(now time.Time) bool { return !u.mayFill(DayOf(now), ampleRoom) }

// needsFullRead reports whether the skipped rows could matter.
func (u *QuotaUse) needsFullRead(now time.Time) bool {
	if len(u.idle) > 0 && u.mayFill(DayOf(now), 0) {
		return true
	}
	if u.Since.IsZero() {
		return false
	}

	clockWasSetBack := now.Before(u.Since)
	return clockWasSetBack || !u.Ample(now)
}

// NextSince returns the Since for the next admission, after AdmitTenants has succeeded. Reservations are written under the
// tenant's lock, so none can appear before it.
func (u *QuotaUse) NextSince(now time.Time) time.Time {
	if !u.Ample(now) {
		return time.Time{}
	}

	since := now
	if !u.oldest.IsZero() && u.oldest.Before(now) {
		since = u.oldest
	}
	return since.Add(-usageMargin)
}

// QuotaReservation is a job's share of a quota. Whether it still counts is derived from the job, so the statements that
// end a claim need not release it, and cannot leak it. It has the job's channel, and counts against every quota that covers that.
type QuotaReservation struct {
	QuotaKey
	JobID uuid.UUID
	Token uuid.UUID // zero if the reservation is idle: it has outlasted its claim
	Day   Day

	// RedriveCount and Attempt identify the first attempt that it covers.
	RedriveCount int32
	Attempt      int16

	// Copies is the number of further addresses that it covers. Recording a job counts only the job, so the admission that
	// deletes the reservation adds them to the usage.
	Copies int64

	// The remaining fields are only read.
	SentOn   Day       // set if it has copies and the job was sent; see releaseUnsentCopiesSQL for a deleted job
	InFlight bool      // the claim still holds the job
	Unknown  bool      // the claim has ended and the job is not SENT, but a covered attempt may have delivered it
	ActiveAt time.Time // when the job was claimed or is due; zero if it has finished
	High     bool      // the job has HIGH priority and has not finished
}

// QuotaChanges holds the writes of an admission.
type QuotaChanges struct {
	Delete     []QuotaReservation
	Insert     []QuotaReservation
	Promote    []Promotion
	SentCopies []QuotaReservation // deleted reservations whose Copies become usage on their Day
}

// Promotion moves due jobs ahead in the queue by giving them an earlier due time.
type Promotion struct {
	Jobs []uuid.UUID
	To   time.Time
}

// The scan runs backwards, because an old snapshot keeps every version of a bucket, and the current one is usually last.
var rateBucketsSQL = register(`
select r.* from unnest($1::text[]) as t(tenant)
 cross join lateral (
     select r.tenant, r.rate, r.tokens, r.filled_at, r.retry_at, r.urgent_until from @tenant_rates r
      where r.tenant between t.tenant and t.tenant order by r.tenant desc limit 1) r`)

type tenantBucket struct {
	tenant string
	*RateBucket
}

var rateBucketColumns = columns[tenantBucket]{
	{"tenant", "text", perItem(func(r *tenantBucket) pgtype.Text { return text(r.tenant) })},
	{"rate", "float8", perItem(func(r *tenantBucket) pgtype.Float8 { return pgtype.Float8{Float64: r.Rate, Valid: true} })},
	{"tokens", "float8", perItem(func(r *tenantBucket) pgtype.Float8 { return pgtype.Float8{Float64: r.Tokens, Valid: true} })},
	{"filled_at", "timestamptz", perItem(func(r *tenantBucket) pgtype.Timestamptz { return optionalTime(r.FilledAt) })},
	{"retry_at", "timestamptz", sparse(func(r *tenantBucket) pgtype.Timestamptz { return optionalTime(r.RetryAt) })},
	{"urgent_until", "timestamptz", sparse(func(r *tenantBucket) pgtype.Timestamptz { return optionalTime(r.HighUntil) })},
}

var saveRateBucketsSQL = register(`
insert into @tenant_rates ({columns}) select {unnested}
on conflict (tenant) do update
   set rate = excluded.rate, tokens = excluded.tokens, filled_at = excluded.filled_at, retry_at = excluded.retry_at,
       urgent_until = excluded.urgent_until`, rateBucketColumns.placeholders(1)...)

// Usage and reservations must be read in one snapshot, because recording a job moves it from one to the other. Each row begins
// with its quota's position. The last columns are the time of a reservation, the oldest ID in the usage log and a reservation's channel.
var quotaUseTemplate = `
select k.number::int - 1, u.*
  from unnest($1::text[], $2::text[], $3::timestamptz[], $4::uuid[], $5::int[], $6::int[])
       with ordinality as k(tenant, channel, since, log_from, first_job, last_job, number)
 cross join lateral (
     select u.day - date 'epoch', u.sent, u.copies, 0, null::uuid, null::uuid, 0, 0::smallint, false, false, null::timestamptz, false,
            null::timestamptz, null::text, null::text
       from @tenant_usage u
      where u.tenant = k.tenant and u.day >= (statement_timestamp() at time zone 'UTC')::date - 31 and ` + coversSQL("k.channel", "u.channel") + `
     union all
     select l.day - date 'epoch', sum(l.sent), sum(l.copies), 0, null, null, 0, 0::smallint, false, false, null, false, null,
            min(l.id::text collate "C"), null
       from @tenant_usage_log l where l.tenant = k.tenant and l.id >= k.log_from and ` + coversSQL("k.channel", "l.channel") + ` group by l.day
     union all
     select r.day - date 'epoch', 0, r.copies, case when r.copies > 0 then ` + sentOnSQL + ` else 0 end,
            r.job_id, r.claim_token, r.redrive_count, r.attempt, coalesce(q.claim_token = r.claim_token, false),
            q.claim_token is distinct from r.claim_token and (select ` + inDoubtSQL + ` from @notification_attempts a
              where a.id = r.job_id and ((a.redrive_count, a.number) >= (r.redrive_count, r.attempt) or ` + provenAttemptSQL + `))
                and not exists (select from @notification_outcomes o where o.id = r.job_id and o.status = {sent} offset 0),
            coalesce(q.locked_at, q.next_attempt_at), coalesce(q.priority = {high}, false),
            case when r.claim_token <> ` + idleTokenSQL + ` then r.reserved_at end, null, nullif(r.channel, k.channel)
       from ({reservations}) r
       left join lateral (
           select q.claim_token, q.locked_at, q.next_attempt_at, q.priority from @notification_queue q where q.id = r.job_id offset 0) q on true
     {idle counts}) u`

// sentOnSQL is QuotaReservation.SentOn of reservation r, whose job's queue row is q.
const sentOnSQL = `coalesce(
                (select greatest(r.day, (o.finished_at at time zone 'UTC')::date) from @notification_outcomes o
                  where o.id = r.job_id and o.status + 0 = {sent}),
                case when exists (select from @notification_attempts a where a.id = r.job_id and ` + provenAttemptSQL + ` offset 0)
                       or q.priority is null and not exists (select from @notification_outcomes o where o.id = r.job_id offset 0)
                     then r.day end, date 'epoch') - date 'epoch'`

const (
	idleTokenSQL = `'00000000-0000-0000-0000-000000000000'::uuid`
	ofQuotaSQL   = ` from @quota_reservations r where r.tenant = k.tenant and r.channel = k.channel`
	idleSQL      = ofQuotaSQL + ` and r.claim_token = ` + idleTokenSQL
	// Subchannels are scanned separately, because an index can skip to a time or a job only within one channel.
	ofSubchannelsSQL   = ` from @quota_reservations r where r.tenant = k.tenant and r.channel >= k.channel || '.' and r.channel < k.channel || '/'`
	subchannelsIdleSQL = ofSubchannelsSQL + ` and r.claim_token = ` + idleTokenSQL
	activeSinceSQL     = ` and r.claim_token <> ` + idleTokenSQL + ` and isfinite(r.reserved_at) and r.reserved_at >= k.since`
)

var (
	fullQuotaUseSQL = register(quotaUseTemplate,
		"{reservations}", `select r.*`+ofQuotaSQL+` union all select r.*`+ofSubchannelsSQL,
		"{idle counts}", ``,
	)
	quotaUseSQL = register(quotaUseTemplate, "{reservations}", `
           (select r.*`+ofQuotaSQL+activeSinceSQL+` order by r.reserved_at)
           union all
           (select r.*`+ofSubchannelsSQL+activeSinceSQL+` order by r.channel, r.reserved_at)
           union all
           select r.*`+subchannelsIdleSQL+` and greatest(r.job_id) = any(($7::uuid[])[k.first_job:k.last_job])
           union all
           select r.* from (select unnest(($7::uuid[])[k.first_job:k.last_job]) as id where exists (select`+idleSQL+`)) j
            cross join lateral (select r.*`+idleSQL+` and r.job_id = j.id offset 0) r`,
		"{idle counts}", `union all
     select r.day - date 'epoch', count(*), sum(r.copies), 0, null, `+idleTokenSQL+`, 0, 0::smallint, false, false, null, false, null, null, null
       from (select r.day, r.copies`+idleSQL+` union all select r.day, r.copies`+subchannelsIdleSQL+`) r group by r.day`)
)

// quotaRead is one quota of a statement.
type quotaRead struct {
	QuotaKey
	*QuotaUse

	// The positions of Jobs in the statement's array, from 1.
	firstJob int
	lastJob  int
}

func quotaArgs(quotas []quotaRead, full bool) []any {
	var jobs []uuid.UUID
	for i := range quotas {
		q := &quotas[i]
		q.firstJob = len(jobs) + 1
		q.lastJob = len(jobs) + len(q.Jobs)
		jobs = append(jobs, q.Jobs...)
	}

	args := []any{
		column(quotas, func(q *quotaRead) pgtype.Text { return text(q.Tenant) }),
		column(quotas, func(q *quotaRead) pgtype.Text { return text(q.Channel) }),
		column(quotas, func(q *quotaRead) pgtype.Timestamptz { return cursorTime(Cursor{At: q.Since}) }),
		column(quotas, func(q *quotaRead) pgtype.UUID { return pgUUID(firstUsageID(q.Since)) }),
		column(quotas, func(q *quotaRead) pgtype.Int4 { return int4(q.firstJob) }),
		column(quotas, func(q *quotaRead) pgtype.Int4 { return int4(q.lastJob) }),
	}

	if full {
		return args
	}

	return append(args, uuids(jobs))
}

func scanQuotas(quotas []quotaRead, rows pgx.Rows) error {
	for _, q := range quotas {
		q.Sent = make(map[Day]int64)
		q.idle = make(map[Day]int64)
		q.Reservations = nil
		q.oldest = time.Time{}
	}

	var row quotaUseRow
	_, err := pgx.ForEachRow(rows, row.targets(), func() error {
		quotas[row.position].addRow(&row)
		return nil
	})
	return err
}

// quotaUseRow is a row of quotaUseTemplate. With a job, it is a reservation. With only a token, it counts a day's idle
// reservations. Otherwise it counts a day's usage.
type quotaUseRow struct {
	position    int // of its quota
	count       int64
	job         pgtype.UUID
	token       pgtype.UUID
	reservation QuotaReservation
	reservedAt  time.Time
	logID       pgtype.Text
	subchannel  pgtype.Text
}

func (row *quotaUseRow) targets() []any {
	r := &row.reservation
	return []any{
		&row.position,
		(*int32)(&r.Day),
		&row.count,
		&r.Copies,
		(*int32)(&r.SentOn),
		&row.job,
		&row.token,
		&r.RedriveCount,
		&r.Attempt,
		&r.InFlight,
		&r.Unknown,
		timeScanner{&r.ActiveAt},
		&r.High,
		timeScanner{&row.reservedAt},
		&row.logID,
		&row.subchannel,
	}
}

// addRow counts a row against the quota.
func (q *quotaRead) addRow(row *quotaUseRow) {
	reservation := row.reservation

	// A budget keeps its usage in the column copies, so that column always counts for AllTenants.
	if !q.CountCopies && q.Tenant != AllTenants {
		reservation.Copies = 0
	}

	switch {
	case row.job.Valid:
		reservation.Tenant = q.Tenant
		reservation.Channel = cmp.Or(row.subchannel.String, q.Channel)
		reservation.JobID = row.job.Bytes
		reservation.Token = row.token.Bytes
		q.Reservations = append(q.Reservations, reservation)
	case row.token.Valid:
		q.idle[reservation.Day] = row.count + reservation.Copies
	default:
		q.Sent[reservation.Day] += row.count + reservation.Copies
	}

	// Track the oldest row for NextSince.
	written := row.reservedAt
	if row.logID.Valid {
		written = usageTime(uuid.MustParse(row.logID.String))
	}
	isOldest := q.oldest.IsZero() || written.Before(q.oldest)
	if !written.IsZero() && isOldest {
		q.oldest = written
	}
}

// queueQuotas queues a read of all quotas, or a full read of those that need it. It reports whether there are any.
func (s *Store) queueQuotas(b *pgx.Batch, state *TenantState, full bool) bool {
	var quotas []quotaRead
	for key, use := range state.Quotas {
		if full && !use.needsFullRead(state.Now) {
			continue
		}

		if full || !s.usageIsOrdered() {
			use.Since = time.Time{}
		}
		quotas = append(quotas, quotaRead{QuotaKey: key, QuotaUse: use})
	}
	if quotas == nil {
		return false
	}

	st := quotaUseSQL
	if full {
		st = fullQuotaUseSQL
	}
	b.Queue(s.sql(st), quotaArgs(quotas, full)...).Query(func(rows pgx.Rows) error {
		return scanQuotas(quotas, rows)
	})
	return true
}

func (s *Store) queueTenantState(b *pgx.Batch, state *TenantState) {
	if len(state.Rates) > 0 {
		queueForEachRow(b, s.sql(rateBucketsSQL), []any{slices.Collect(maps.Keys(state.Rates))}, func(row pgx.CollectableRow) error {
			var tenant string
			var r RateBucket
			err := row.Scan(
				&tenant,
				&r.Rate,
				&r.Tokens,
				timeScanner{&r.FilledAt},
				timeScanner{&r.RetryAt},
				timeScanner{&r.HighUntil},
			)
			if err != nil {
				return err
			}

			*state.Rates[tenant] = r
			return nil
		})
	}

	s.queueQuotas(b, state, false)
	b.Queue(statementTimeSQL).QueryRow(scanInto(timeScanner{&state.Now}))
}

// ReadTenantState fills in state without taking locks.
func (s *Store) ReadTenantState(ctx context.Context, pool *pgxpool.Pool, state *TenantState) error {
	err := poolRead(ctx, pool, func(b *pgx.Batch) {
		s.queueTenantState(b, state)
	})
	if err != nil {
		return err
	}

	for _, use := range state.Quotas {
		if use.needsFullRead(state.Now) {
			return poolRead(ctx, pool, func(b *pgx.Batch) {
				s.queueQuotas(b, state, true)
			})
		}
	}
	return nil
}

var quotaReservationColumns = columns[QuotaReservation]{
	{"tenant", "text", perItem(func(r *QuotaReservation) pgtype.Text { return text(r.Tenant) })},
	{"channel", "text", perItem(func(r *QuotaReservation) pgtype.Text { return text(r.Channel) })},
	{"claim_token", "uuid", perItem(func(r *QuotaReservation) pgtype.UUID { return pgUUID(r.Token) })},
	{"job_id", "uuid", perItem(func(r *QuotaReservation) pgtype.UUID { return pgUUID(r.JobID) })},
	{"day", "int", perItem(func(r *QuotaReservation) pgtype.Int4 { return int4(int(r.Day)) })},
	{"redrive_count", "int", perItem(func(r *QuotaReservation) pgtype.Int4 { return int4(int(r.RedriveCount)) })},
	{"attempt", "smallint", perItem(func(r *QuotaReservation) pgtype.Int2 { return int2(r.Attempt) })},
	{"copies", "int", perItem(func(r *QuotaReservation) pgtype.Int4 { return int4(int(r.Copies)) })},
}

var reserveQuotaSQL = register(`
insert into @quota_reservations ({columns})
select r.tenant, r.channel, r.claim_token, r.job_id, date 'epoch' + r.day, r.redrive_count, r.attempt, r.copies
  from unnest({arrays}) as r({columns})`, quotaReservationColumns.placeholders(1)...)

var countCopiesSQL = register(`
insert into @tenant_usage_log (tenant, channel, day, sent, copies)
select r.tenant, r.channel, date 'epoch' + r.day, 0, sum(r.copies) from unnest({arrays}) as r({columns}) group by r.tenant, r.channel, r.day`,
	quotaReservationColumns.placeholders(1)...)

var releaseQuotaSQL = register(`
delete from @quota_reservations r using unnest({arrays}) as k({columns})
 where `+sameReservationSQL, quotaReservationColumns.placeholders(1)...)

const sameReservationSQL = `r.tenant = any(array[k.tenant]) and r.channel = k.channel and r.claim_token = k.claim_token and r.job_id = k.job_id`

// Claimed jobs move too, because they may be waiting in a worker behind the refused jobs. GREATEST keeps the planner from
// using an index on the due time.
var promoteSQL = register(`
with mine as materialized (
    select q.id
      from unnest($1::uuid[]) as p(id)
     cross join lateral (
         select q.id from @notification_queue q
          where q.id = p.id and greatest(q.next_attempt_at) between $2::timestamptz and statement_timestamp()
            for update skip locked) q
)
update @notification_queue q set next_attempt_at = $2 from mine where q.id = any(array[mine.id])`)

// TenantLock returns the key of the advisory lock that serializes a tenant's admissions.
func (s *Store) TenantLock(tenant string) int64 {
	h := fnv.New64a()
	_, _ = h.Write([]byte("notifyq tenant\x00" + s.schema + "\x00" + tenant))
	return int64(h.Sum64())
}

// AdmitTenants locks the tenants in state, fills it in and calls decide. It then stores the returned changes and the rate
// buckets. Its locks and timeouts work like those of Admit.
func (s *Store) AdmitTenants(ctx context.Context, pool *pgxpool.Pool, state *TenantState, decide func() QuotaChanges) error {
	var locks []int64
	for tenant := range state.Rates {
		locks = append(locks, s.TenantLock(tenant))
	}
	for key := range state.Quotas {
		locks = append(locks, s.TenantLock(key.Tenant))
	}
	slices.Sort(locks)
	locks = slices.Compact(locks)

	return onConn(ctx, pool, func(conn *pgx.Conn) error {
		if err := s.beginAdmission(ctx, conn, locks, state); err != nil {
			return rollBack(ctx, conn, err)
		}

		writes := s.admissionWrites(state, decide())
		if err := conn.SendBatch(ctx, writes).Close(); err != nil {
			return rollBack(ctx, conn, err)
		}

		return confirmCommit(ctx, conn)
	})
}

// beginAdmission opens the transaction of AdmitTenants, takes the locks and fills in state.
func (s *Store) beginAdmission(ctx context.Context, conn *pgx.Conn, locks []int64, state *TenantState) error {
	read := &pgx.Batch{}
	queueBegin(read, conn, beginSQL, writePrelude)
	read.Queue(admissionTimeoutsSQL)
	read.Queue(s.sql(lockKeysSQL), locks)
	s.queueTenantState(read, state)
	if err := conn.SendBatch(ctx, read).Close(); err != nil {
		return err
	}

	// The first read skips some rows. Read a quota again in full if those could matter.
	fullRead := &pgx.Batch{}
	if !s.queueQuotas(fullRead, state, true) {
		return nil
	}
	return conn.SendBatch(ctx, fullRead).Close()
}

func (s *Store) admissionWrites(state *TenantState, changes QuotaChanges) *pgx.Batch {
	b := &pgx.Batch{}
	var buckets []tenantBucket
	for tenant, r := range state.Rates {
		buckets = append(buckets, tenantBucket{tenant: tenant, RateBucket: r})
	}

	if buckets != nil {
		b.Queue(s.sql(saveRateBucketsSQL), rateBucketColumns.args(buckets)...)
	}
	if len(changes.Delete) > 0 {
		b.Queue(s.sql(releaseQuotaSQL), quotaReservationColumns.args(changes.Delete)...)
	}
	if len(changes.Insert) > 0 {
		b.Queue(s.sql(reserveQuotaSQL), quotaReservationColumns.args(changes.Insert)...)
	}
	if len(changes.SentCopies) > 0 {
		b.Queue(s.sql(countCopiesSQL), quotaReservationColumns.args(changes.SentCopies)...)
	}

	for _, p := range changes.Promote {
		b.Queue(s.sql(promoteSQL), uuids(p.Jobs), optionalTime(p.To))
	}

	b.Queue(commitSQL)
	return b
}

// Retention runs this before it deletes jobs. A reservation with copies that outlives its job therefore belongs to a sent one.
var releaseUnsentCopiesSQL = register(`
with unsent as materialized (
    select n.tenant, n.channel, array_agg(n.id) as jobs
      from unnest($1::uuid[]) x (id)
     cross join lateral (select from @notification_outcomes o where o.id = x.id and o.status + 0 <> {sent} offset 0) o
     cross join lateral (select n.id, n.tenant, n.channel from @notifications n where n.id = x.id offset 0) n
     where exists (select from @tenant_limits l where l.options -> 'countCopies' is not null)
       and not exists (select from @notification_attempts a where a.id = x.id and ` + provenAttemptSQL + ` offset 0)
     group by n.tenant, n.channel
), k as materialized (
    select r.* from unsent k
     cross join lateral (select r.tenant, r.channel, r.claim_token, r.job_id` + ofQuotaSQL + ` and r.job_id = any(k.jobs) and r.copies > 0
                            for update skip locked) r
)
delete from @quota_reservations r using k where ` + sameReservationSQL)

// Admissions delete obsolete reservations, so this finds only idle ones and the last few of a tenant that has stopped sending.
var pruneQuotaSQL = register(`
with k as materialized (
    select r.tenant, r.channel, r.claim_token, r.job_id from @quota_reservations r
     where r.day < (statement_timestamp() at time zone 'UTC')::date - 31
     order by r.tenant, r.channel limit $1 for update skip locked
)
delete from @quota_reservations r using k where ` + sameReservationSQL)

// PruneQuotaReservations deletes up to limit reservations that are older than any quota period.
func (s *Store) PruneQuotaReservations(ctx context.Context, pool *pgxpool.Pool, limit int) (deleted int, err error) {
	return deleteUpTo(ctx, pool, s.sql(pruneQuotaSQL), limit)
}
