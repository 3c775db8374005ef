package store

import (
	"bytes"
	"context"
	"slices"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgtype"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/notifyq/notifyq/notifyqtype"
)

// Claims holds IDs and their claim tokens in parallel slices.
type Claims struct {
	IDs    []uuid.UUID
	Tokens []uuid.UUID
}

// Claim identifies one claim on a row. The ID is not enough: after an outage longer than the lease, a process may hold
// both an old and a new claim on the same row.
type Claim struct {
	ID    uuid.UUID
	Token uuid.UUID
}

// Add appends one claim.
func (c *Claims) Add(id, token uuid.UUID) {
	c.IDs = append(c.IDs, id)
	c.Tokens = append(c.Tokens, token)
}

// Renewed holds the claims whose leases were extended.
type Renewed struct {
	Claims

	// ExpiresAfter is how long each job has until it expires: 0 if it never does, and negative if it has expired.
	ExpiresAfter []time.Duration
}

// Len is the number of claims.
func (c *Claims) Len() int { return len(c.IDs) }

// args returns the parameters in lock order, as statements without SKIP LOCKED require.
func (c *Claims) args() []any {
	all := make([]Claim, len(c.IDs))
	for i := range all {
		all[i] = Claim{ID: c.IDs[i], Token: c.Tokens[i]}
	}

	slices.SortFunc(all, func(a, b Claim) int { return bytes.Compare(a.ID[:], b.ID[:]) })
	return []any{
		column(all, func(c *Claim) pgtype.UUID { return pgUUID(c.ID) }),
		column(all, func(c *Claim) pgtype.UUID { return pgUUID(c.Token) }),
	}
}

// SKIP LOCKED prevents deadlocks with recording: a row locked by recovery or by this worker is left for the next round.
// A skipped row is not a lost claim; only the token shows that. The result includes the job's expiry, which the
// worker's clocks cannot determine.
var renewSQL = register(`
with mine as materialized (
    select q.id, statement_timestamp() as now
      from unnest($1::uuid[], $2::uuid[]) as m(id, token)
     cross join lateral (
         select q.id from @notification_queue q where q.id = m.id and q.claim_token = m.token for update skip locked) q
)
update @notification_queue q
   set leased_until = statement_timestamp() + $3::bigint * interval '1 microsecond'
  from mine where q.id = any(array[mine.id])
returning q.id, q.claim_token, ` + expiresAfterSQL)

// expiresAfterSQL is Renewed.ExpiresAfter in microseconds.
const expiresAfterSQL = `case when q.expires_at <= mine.now then -1
            when isfinite(q.expires_at) then (extract(epoch from q.expires_at - mine.now) * 1000000)::bigint else 0 end`

// Renew extends leases to d from now and returns the renewed claims.
func (s *Store) Renew(ctx context.Context, pool *pgxpool.Pool, claims Claims, d time.Duration) (Renewed, error) {
	return s.renewClaims(ctx, pool, s.sql(renewSQL), claims, micros(d))
}

// Assignment is a claim whose call is about to start.
type Assignment struct {
	ID       uuid.UUID
	Token    uuid.UUID
	Provider string // empty if the channel has only one
	Scope    string // of its subqueue
}

var assignmentColumns = columns[Assignment]{
	{"id", "uuid", perItem(func(a *Assignment) pgtype.UUID { return pgUUID(a.ID) })},
	{"token", "uuid", perItem(func(a *Assignment) pgtype.UUID { return pgUUID(a.Token) })},
	{"provider", "text", perItem(func(a *Assignment) pgtype.Text { return optionalText(a.Provider) })},
	{"subqueue", "text", perItem(func(a *Assignment) pgtype.Text {
		return text(Routing{Provider: a.Provider, Pinned: true}.Subqueue(a.Scope))
	})},
}

var startSQL = register(`
with mine as materialized (
    select q.id, m.provider, m.subqueue, statement_timestamp() as now
      from unnest({arrays}) as m({columns})
     cross join lateral (
         select q.id from @notification_queue q where q.id = m.id and q.claim_token = m.token for update skip locked) q
)
update @notification_queue q
   set started_at = statement_timestamp(), leased_until = statement_timestamp() + $1::bigint * interval '1 microsecond',
       provider = coalesce(mine.provider, q.provider), subqueue = case when mine.provider is null then q.subqueue else mine.subqueue end
  from mine where q.id = any(array[mine.id])
returning q.id, q.claim_token, `+expiresAfterSQL, assignmentColumns.placeholders(2)...)

// Start writes started_at, pins each job to its provider and renews the lease by d.
func (s *Store) Start(ctx context.Context, pool *pgxpool.Pool, jobs []Assignment, d time.Duration) (Renewed, error) {
	return runRenewal(ctx, pool, s.sql(startSQL), assignmentColumns.args(jobs, micros(d)))
}

// renewClaims runs a renewal whose first two parameters are claims.
func (s *Store) renewClaims(ctx context.Context, pool *pgxpool.Pool, sql string, claims Claims, args ...any) (Renewed, error) {
	return runRenewal(ctx, pool, sql, append(claims.args(), args...))
}

// runRenewal runs a statement that returns the claims it has renewed.
func runRenewal(ctx context.Context, pool *pgxpool.Pool, sql string, args []any) (Renewed, error) {
	var renewed Renewed
	err := poolWrite(ctx, pool, func(b *pgx.Batch) {
		b.Queue(sql, args...).Query(func(rows pgx.Rows) error {
			var id, token pgtype.UUID
			var expiresAfter int64
			_, err := pgx.ForEachRow(rows, []any{&id, &token, &expiresAfter}, func() error {
				renewed.Add(id.Bytes, token.Bytes)
				renewed.ExpiresAfter = append(renewed.ExpiresAfter, fromMicros(expiresAfter))
				return nil
			})
			return err
		})
	})
	return renewed, err
}

// The worker never received these claims, so none of the jobs has started. Only active claims are scanned. A locked row
// is skipped, because the lock holder is ending its claim.
var releaseOrphansSQL = register(`
with mine as materialized (
    select q.id
      from @notification_queue q
     where q.status = {processing} and q.claim_token = any($1::uuid[])
     order by q.id
       for update skip locked
)
update @notification_queue q
   set status = {pending}, attempt_count = q.attempt_count - 1,
       first_attempt_at = case when q.attempt_count = 1 and q.redrive_count = 0 then null else q.first_attempt_at end,
       claim_token = null, locked_by = null, locked_at = null, leased_until = null, started_at = null,
       updated_at = statement_timestamp()
  from mine where q.id = any(array[mine.id])
returning q.id`)

// ReleaseOrphans releases the jobs claimed with these tokens and refunds their attempts.
func (s *Store) ReleaseOrphans(ctx context.Context, pool *pgxpool.Pool, tokens []uuid.UUID) ([]uuid.UUID, error) {
	return s.releaseOrphans(ctx, pool, s.sql(releaseOrphansSQL), uuids(tokens))
}

func (s *Store) releaseOrphans(ctx context.Context, pool *pgxpool.Pool, sql string, args ...any) ([]uuid.UUID, error) {
	var released []uuid.UUID
	err := poolWrite(ctx, pool, func(b *pgx.Batch) {
		b.Queue(sql, args...).Query(collectIDs(&released))
	})
	return released, err
}

// leaseExpired is stored as the last error when a lease expires. The next claim compares it to detect an unknown
// outcome.
const leaseExpired = `'the claim expired before an outcome was recorded'`

// Any worker can recover any channel, because the statement needs only the row and the database's clock. An expired
// claim counts as an attempt and may have reached the provider.
//
// An at-most-once job whose call had started is dead-lettered. A job with attempts left becomes due immediately. A job
// with none left gets one extra attempt, because resending with the same key either confirms or completes the delivery;
// after that it is dead-lettered. A job that was cancelled in flight never becomes a dead letter, which could be redriven.
//
// A requeued at-most-once job with other flags gets its own error text, so its next claim does not assume an unknown outcome.
//
// The wait for recovery uses no retry time, because it may have been a pause.
//
// An existing attempt or event row must not block the recovery of other claims. SKIP LOCKED lets workers share the
// work, and skips claims that are being recorded or renewed.
var recoverSQL = register(`
with stale as materialized (
    select q.id, q.redrive_count, q.attempt_count, q.locked_by, q.locked_at, q.provider,
           case when q.on_ambiguous & {park} > 0 and q.started_at is null then 'not_sent' else 'unknown' end as effect,
           case when q.on_ambiguous & {park} > 0 and q.started_at is not null then 'ambiguous'
                when q.attempt_count < q.max_attempts or not q.reconciliation_granted then null
                else 'lease_expired' end as reason
      from @notification_queue q
     where q.status = {processing} and q.leased_until < statement_timestamp()
     order by q.id
     limit $1
       for update skip locked
), attempt as (
    insert into @notification_attempts (id, redrive_count, number, started_at, ended_at, class, error, worker, provider, effect)
    select id, redrive_count, attempt_count, least(locked_at, statement_timestamp()), statement_timestamp(), 'lease_expired',
           {lease_expired}, locked_by, provider, effect
      from stale
    on conflict do nothing
), back as (
    update @notification_queue q
       set status = {pending}, next_attempt_at = statement_timestamp(),
           max_attempts = q.max_attempts + (q.attempt_count >= q.max_attempts)::int,
           reconciliation_granted = q.reconciliation_granted or q.attempt_count >= q.max_attempts,
           last_error = case when q.on_ambiguous & {park} > 0 and q.on_ambiguous & ({has_options} | {packed}) > 0
                             then 'the lease expired before the provider was called' else {lease_expired} end,
           error_code = null, tried_since = coalesce(q.tried_since, q.locked_at), refunded_until = q.leased_until,
           claim_token = null, locked_by = null, locked_at = null, leased_until = null, started_at = null,
           updated_at = statement_timestamp()
      from stale where q.id = any(array[stale.id]) and stale.reason is null
    returning q.id
), {end}, delivery as ({deliveries}), `+wakeFallbacksSQL+`
select id, {pending}, 0::smallint, '' from back
union all
select id, status, attempt_count, reason from gone`, "{deliveries}", fanOutGoneSQL("status", "reason"), "{end}", ending{
	rows: `using stale where q.id = any(array[stale.id]) and stale.reason is not null`,
	set: outcomeValues{
		"status":     `case when q.cancel_reason is null then {dead_lettered} else {cancelled} end`,
		"reason":     `coalesce(q.cancel_reason, stale.reason)`,
		"last_error": `{lease_expired}`,
		"error_code": ``,
	},
	eventIf:           `$2`,
	skipExistingEvent: true,
}.ctes())

// Recovered describes the expired claims that Recover ended.
type Recovered struct {
	Requeued     []uuid.UUID
	DeadLettered []DeadLetter
	Cancelled    int
}

// DeadLetter is a job that recovery dead-lettered.
type DeadLetter struct {
	ID      uuid.UUID
	Attempt int16
	Reason  string
}

// Recover ends up to limit expired claims of any worker.
func (s *Store) Recover(ctx context.Context, pool *pgxpool.Pool, limit int, events bool) (Recovered, error) {
	var recovered Recovered
	err := poolWrite(ctx, pool, func(b *pgx.Batch) {
		queueForEachRow(b, s.sql(recoverSQL), []any{limit, events}, recovered.addRow)
	})
	if err != nil {
		return Recovered{}, err
	}
	return recovered, nil
}

// addRow reads a row of recoverSQL.
func (r *Recovered) addRow(row pgx.CollectableRow) error {
	var job DeadLetter
	var status int16
	if err := row.Scan(&job.ID, &status, &job.Attempt, &job.Reason); err != nil {
		return err
	}

	switch status {
	case StatusPending:
		r.Requeued = append(r.Requeued, job.ID)
	case StatusCancelled:
		r.Cancelled++
	default:
		r.DeadLettered = append(r.DeadLettered, job)
	}
	return nil
}

// Expires pending jobs on all channels without claiming them. The index contains only jobs with an expiry.
//
// A job that was withdrawn, and a fallback that was not needed, are cancelled instead. A fallback waits for the end of its
// primary's call, which decides that.
//
// A job that waited for its tenant's own account gets an error code, because reports need that fact later.
var expireSQL = register(`
with found as materialized (
    select q.id, q.channel, q.tenant, q.provider, q.error_code, q.next_attempt_at, q.next_attempt_at < q.expires_at as was_due,
           coalesce(q.cancel_reason, case when q.on_ambiguous & {has_options} > 0 and exists (
               select from @notifications n
                 join @notifications p on p.id = any(array[n.fallback_for])
                 join @notification_outcomes o on o.id = any(array[n.fallback_for])
                where n.id = q.id and n.fallback_state is distinct from 'started' and coalesce(p.delivery_state, '') not in ('bounced', 'dropped')
                  and (o.status + 0 = {sent} or o.status + 0 = {cancelled} and o.reason is distinct from 'suppressed'
                       and (o.reason = '`+notifyqtype.ReasonUnreachable+`' and o.error_code in ('`+CodeNoContact+`', '`+CodeAddressChanged+`')) is not true
                       or o.reason = 'ambiguous' and n.on_ambiguous & {park} > 0) offset 0
           ) then 'fallback_unused' end) as cancelled,
           `+quietCodeSQL+` as quiet_code,
           q.waits_for = 'fallback' and q.next_attempt_at >= q.expires_at as never_due
      from @notification_queue q
     where q.status = {pending} and q.expires_at is not null and q.expires_at <= statement_timestamp()
       and (q.waits_for is distinct from 'fallback' or not exists (
               select from @notifications n join @notification_queue p on p.id = any(array[n.fallback_for])
                where n.id = q.id and p.status + 0 = {processing} offset 0))
     order by q.expires_at
     limit $1
       for update of q skip locked
), over as materialized (
    select f.id, f.cancelled, f.quiet_code, f.never_due, f.provider,
           coalesce(f.error_code, case when f.provider is null and f.was_due and f.cancelled is null
                                        and (f.channel, f.tenant) in (`+blockedByAccountSQL+`)
                                       then '`+codeBehindAccount+`' end) as error_code
      from found f
), {end}, delivery as ({deliveries})
select array(select id from gone where status = {failed}),
       (select count(*) from over where cancelled is null and (quiet_code is not null or never_due) and not `+onOwnAccountSQL("over")+`),
       (select count(*) from over where cancelled is null and `+onOwnAccountSQL("over")+`),
       `+anyExpireAfterSQL, "{deliveries}", fanOutGoneSQL("status", "reason"), "{end}", ending{
	rows: `using over where q.id = any(array[over.id])`,
	set: outcomeValues{
		"status":     `case when over.cancelled is null then {failed} else {cancelled} end`,
		"reason":     `coalesce(over.cancelled, 'expired')`,
		"error_code": `coalesce(case when over.cancelled is null then over.quiet_code end, over.error_code)`,
	},
	freeSlot:          slotIsUnused,
	eventIf:           `$2`,
	skipExistingEvent: true,
}.ctes())

// Expired describes the jobs that Expire has failed.
type Expired struct {
	IDs []uuid.UUID

	// Isolated counts those that expired in quiet hours, and the fallbacks that expired before their turn.
	Isolated int

	// OnAccounts counts those that waited for their tenant's own account. None of them is Isolated.
	OnAccounts int
}

// Expire ends up to limit waiting jobs that have expired, and returns those that have failed. byPolicy reports
// whether any policy has an expiry, which saves a statement while none does.
func (s *Store) Expire(
	ctx context.Context, pool *pgxpool.Pool, limit int, events bool,
) (failed Expired, byPolicy bool, err error) {
	err = poolWrite(ctx, pool, func(b *pgx.Batch) {
		b.Queue(s.sql(expireSQL), limit, events).QueryRow(scanInto(&failed.IDs, &failed.Isolated, &failed.OnAccounts, &byPolicy))
	})
	return failed, byPolicy, err
}
