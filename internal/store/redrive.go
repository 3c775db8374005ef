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

// sendableSQL is true if the finished job n still has its payload, was not withdrawn, and was not replaced by its fallback.
const sendableSQL = `n.erased_at is null and n.sensitive is null and n.withdrawn is null and not ` + supersededSQL

// canRequeueSQL is true if nothing but its status could keep the job with outcome o and notification n from a redrive.
const canRequeueSQL = `o.reason is distinct from 'expired' and ` + jobUnexpiredSQL + `
       and ` + sendableSQL + ` and o.redrive_count < {max_redrives}`

// mayBeDeliveredSQL is true if the job with outcome o may have reached its recipient. A replayed dead letter has no attempt.
const mayBeDeliveredSQL = `(o.reason is not distinct from 'ambiguous'
       or exists (select from @notification_attempts a where a.id = o.id and ` + ambiguousClassSQL + ` and ` + unknownAttemptSQL + ` offset 0))`

// RedriveCount counts the jobs of a bulk redrive.
type RedriveCount struct {
	Jobs           int
	MayBeDelivered int
}

// Add adds other to c.
func (c *RedriveCount) Add(other RedriveCount) {
	c.Jobs += other.Jobs
	c.MayBeDelivered += other.MayBeDelivered
}

// selectFinishedSQL selects what a redrive copies to the queue. A job stays with a provider that may have accepted it. Earlier
// releases store no effect, so that applies to all their dead letters. chr(64) is routingSeparator, which would be expanded to
// the schema.
const selectFinishedSQL = `
    select o.id, o.tenant, o.redrive_count, o.first_attempt_at, o.last_error, o.error_code, o.provider,
           ` + hookSuffixesSQL + ` || coalesce((select chr(64) || '` + pinnedPrefix + `' || a.provider from @notification_attempts a
                      where a.id = o.id and a.provider is not null and (` + unknownAttemptSQL + ` or a.effect is null and o.status = {dead_lettered})
                      order by a.id desc, a.redrive_count desc, a.number desc limit 1), '') as subqueue,
           n.channel, n.priority, n.expires_at, n.max_attempts, n.on_ambiguous
      from @notification_outcomes o
      join @notifications n on n.id = any(array[o.id])`

// requeueSQL deletes the outcomes of the jobs in paced and requeues the jobs. paced adds due and paced_by to
// selectFinishedSQL.
const requeueSQL = `gone as (
    delete from @notification_outcomes o using paced where o.id = any(array[paced.id]) returning o.id, o.reason
), back as (
    insert into @notification_queue (id, tenant, channel, priority, next_attempt_at, expires_at, max_attempts, on_ambiguous,
                                     redrive_count, last_redriven_at, first_attempt_at, last_error, error_code, provider, subqueue, updated_at, paced_by)
    select p.id, p.tenant, p.channel, p.priority, p.due, p.expires_at, p.max_attempts, p.on_ambiguous,
           p.redrive_count + 1, statement_timestamp(), p.first_attempt_at, p.last_error, p.error_code, p.provider, p.subqueue,
           statement_timestamp(), p.paced_by
      from paced p
      join gone on gone.id = p.id
)`

// Redrive and erasure of a finished job are mutually exclusive: both lock the outcome and then the notification, and
// read their latest versions.
//
// A redriven job is due immediately, with its original attempt budget and its extra attempt restored. It keeps its last
// error. Expired jobs are excluded because they would fail immediately, and erased jobs because they have no payload.
// redrive_count is limited to 1,000 to fit in an event ID.
var redriveSQL = register(`
with chosen as materialized (` + selectFinishedSQL + `
     where o.id = $1 and o.status + 0 in ({redrivable}) and ($2::text is null or o.tenant = $2) and ` + canRequeueSQL + `
       for update of o, n
), paced as materialized (
    select c.*, statement_timestamp() as due, null::uuid as paced_by from chosen c
), ` + requeueSQL + `, operation as (
    insert into @operations (id, what, tenant, job_id, actor, reason) overriding system value
    select {operation_id}, 'redrive', tenant, id, $3, $4 from chosen
)
select count(*) from gone`)

// Redrive requeues a finished job and reports whether it did. Like every redrive, it removes the refusals that would stop the job.
func (s *Store) Redrive(ctx context.Context, q Querier, id uuid.UUID, tenant *string, addressesOf AddressesOf, by notifyqtype.Operation) (bool, error) {
	done, err := s.applyChange(ctx, q, redriveSQL, pgUUID(id), tenant, by.Actor, by.Reason)
	if err != nil {
		return false, err
	}
	if !done {
		return false, nil
	}
	return true, s.removeRefusals(ctx, q, []uuid.UUID{id}, addressesOf, BulkAction{Operation: by})
}

// Bulk selects finished jobs.
type Bulk struct {
	Status        int16
	Tenant        *string
	RecipientKeys []RecipientKey // nil: any
	Since         time.Time      // ended at or after; zero: any
	Every         time.Duration  // between two due times; 0: all due now
}

// redrivableSQL is the condition that outcome o and notification n must meet for a bulk redrive.
const redrivableSQL = `
       o.status + 0 = $1 and o.status + 0 in ({redrivable}) and ($2::text is null or greatest(o.tenant) = $2)
       and ($3::text[] is null or exists (select from unnest($3::text[], $4::text[]) k(key, channel)
                                           where k.key = n.recipient_key and (k.channel = '' or k.channel = n.channel)))
       and ($5::timestamptz is null or o.finished_at >= $5)
       and ` + canRequeueSQL

// bulkSQL gives every parameter its type, whether or not the rest of a statement needs it.
const bulkSQL = `
with given as (select $1::smallint, $2::text, $3::text[], $4::text[], $5::timestamptz, $6::uuid, $7::bigint, $8::text)`

// endedSinceSQL saves the lookups of the entries that ended too early.
const endedSinceSQL = `($5::timestamptz is null or page.finished_at >= $5)`

// One batch of searchIndex: scans index entries and returns the redrivable jobs. See listSQL for OFFSET 0.
const findRedrivableTemplate = bulkSQL + `, page as materialized (
    select x.id, {finished_at} as finished_at from {walk} limit $7
)
select (select count(*) from page), (select max(id::text)::uuid from page),
       array(select page.id
               from page
              cross join lateral (select from @notification_outcomes o join @notifications n on n.id = any(array[o.id])
                                   where o.id = page.id and` + redrivableSQL + ` offset 0) found
              where ` + endedSinceSQL + `
              order by page.id)`

const lengthTemplate = bulkSQL + `
select count(*) from (select from {walk} limit $7) t`

// SKIP LOCKED and a recheck of the locked row stop concurrent calls from redriving a job twice. A rate-limited call
// continues the schedule of the previous one in the same scope, so repeated calls keep the rate.
var redriveManySQL = register(`
with chosen as materialized (` + selectFinishedSQL + `
     where o.id = any($6::uuid[]) and` + redrivableSQL + `
     order by o.id
       for update of o, n skip locked
), pace as materialized (
    select greatest(statement_timestamp(), (select max(p.paced_until) from @operations p
             where p.what = 'redrive_many' and p.paced_until > statement_timestamp() and p.paced_until < 'infinity' and p.tenant is not distinct from $2 and $7::bigint > 0)) as start
), paced as materialized (
    select c.*, pace.start + (row_number() over (order by c.id) - 1) * $7::bigint * interval '1 microsecond' as due, null::uuid as paced_by
      from chosen c cross join pace
), ` + requeueSQL + `, operation as (
    insert into @operations (id, what, tenant, actor, reason, bulk_id, details, affected, paced_until) overriding system value
    select {operation_id}, 'redrive_many', $2, $8, $9, $10::uuid, $11::text, count(*),
           case when $7::bigint > 0 then max(due) + $7::bigint * interval '1 microsecond' end
      from paced having count(*) > 0
)
select array_agg(o.id), count(*) filter (where ` + mayBeDeliveredSQL + `) from gone o`)

// Serializes rate-limited calls in one scope. Two concurrent calls would otherwise double the rate.
var lockRedriveRateSQL = register(`select pg_advisory_xact_lock(hashtextextended('@ pace ' || coalesce($1::text, '*'), 0))`)

// RedriveMany requeues the given jobs that are still redrivable and returns their number.
func (s *Store) RedriveMany(
	ctx context.Context, q Querier, bulk *Bulk, jobs []uuid.UUID, addressesOf AddressesOf, action BulkAction,
) (retried RedriveCount, err error) {
	if bulk.Every > 0 {
		if _, err = q.Exec(ctx, s.sql(lockRedriveRateSQL), bulk.Tenant); err != nil {
			return retried, err
		}
	}

	args := append(bulk.filterArgs(), uuids(jobs), micros(bulk.Every))
	args = append(args, action.args()...)
	var requeued []uuid.UUID
	if err := q.QueryRow(ctx, s.sql(redriveManySQL), args...).Scan(&requeued, &retried.MayBeDelivered); err != nil {
		return RedriveCount{}, err
	}

	retried.Jobs = len(requeued)
	return retried, s.removeRefusals(ctx, q, requeued, addressesOf, action)
}

func (b *Bulk) filterArgs() []any {
	keys, channels := b.recipientArrays()
	return []any{b.Status, b.Tenant, keys, channels, optionalTime(b.Since)}
}

// recipientArrays returns b.RecipientKeys as parallel arrays, which are NULL if there are no keys.
func (b *Bulk) recipientArrays() (keys, channels pgtype.FlatArray[string]) {
	for _, k := range b.RecipientKeys {
		keys = append(keys, k.Key)
		channels = append(channels, k.Channel)
	}
	return keys, channels
}

// redriveScan is an index scan for redrive candidates, either by status or by one recipient key.
type redriveScan struct {
	find   statement
	length statement
	key    string
}

func registerRedriveScan(scan indexScan) redriveScan {
	finishedAt := "x.finished_at"
	if scan.table != "@notification_outcomes" {
		finishedAt = "timestamptz 'infinity'"
	}

	return redriveScan{
		find:   register(findRedrivableTemplate, "{walk}", scan.after("x", "$6"), "{finished_at}", finishedAt),
		length: register(lengthTemplate, "{walk}", scan.after("x", "$6")),
	}
}

var (
	redriveByStatus       = registerRedriveScan(outcomeScan(nil, "", "$1"))
	redriveTenantByStatus = registerRedriveScan(outcomeScan(new("any"), "$2", "$1"))
	redriveByKey          = registerRedriveScan(recipientScan(nil, "", "$8"))
	redriveTenantByKey    = registerRedriveScan(recipientScan(new("any"), "$2", "$8"))
)

func (b *Bulk) byStatus() redriveScan {
	if b.Tenant != nil {
		return redriveTenantByStatus
	}
	return redriveByStatus
}

func (b *Bulk) byKey(key string) redriveScan {
	scan := redriveByKey
	if hasName(b.Tenant) {
		scan = redriveTenantByKey
	}
	scan.key = key
	return scan
}

// redriveScans picks the shorter scan, because either the recipient's jobs or the failed jobs can be far more numerous.
func (s *Store) redriveScans(ctx context.Context, pool *pgxpool.Pool, bulk *Bulk) ([]redriveScan, error) {
	byStatus := []redriveScan{bulk.byStatus()}
	if bulk.RecipientKeys == nil {
		return byStatus, nil
	}

	byKey := make([]redriveScan, len(bulk.RecipientKeys))
	for i, k := range bulk.RecipientKeys {
		byKey[i] = bulk.byKey(k.Key)
	}

	// Raise the limit until one of the candidates ends below it.
	candidates := [][]redriveScan{byKey, byStatus}
	for limit := searchBatch; limit <= remainingCap; limit *= 10 {
		for _, scans := range candidates {
			entries, err := s.countEntries(ctx, pool, bulk, scans, limit)
			if err != nil {
				return nil, err
			}
			if entries < limit {
				return scans, nil
			}
		}
	}

	return byKey, nil
}

// countEntries counts the entries of the scans up to limit.
func (s *Store) countEntries(
	ctx context.Context, pool *pgxpool.Pool, bulk *Bulk, scans []redriveScan, limit int,
) (total int, err error) {
	for _, scan := range scans {
		var n int
		err = poolRead(ctx, pool, func(b *pgx.Batch) {
			b.Queue(s.sql(scan.length), bulk.scanArgs(scan, uuid.Nil, limit)...).QueryRow(scanInto(&n))
		})
		if TookTooLong(err) { // treat a timeout as a long scan
			return limit, nil
		}
		if err != nil {
			return 0, err
		}

		total += n
		if total >= limit {
			return total, nil
		}
	}

	return total, nil
}

// scanArgs returns the arguments to scan up to limit entries of a scan after an ID.
func (b *Bulk) scanArgs(scan redriveScan, after uuid.UUID, limit int) []any {
	return append(b.filterArgs(), pgUUID(after), limit, scan.key)
}

// Redrivable returns up to limit matching jobs after an ID, oldest first. A short result means that there are no more.
func (s *Store) Redrivable(ctx context.Context, pool *pgxpool.Pool, bulk *Bulk, after uuid.UUID, limit int) ([]uuid.UUID, error) {
	scans, err := s.redriveScans(ctx, pool, bulk)
	if err != nil {
		return nil, err
	}

	var found []uuid.UUID
	for _, scan := range scans {
		matches, err := searchIndex(ctx, pool, after, limit, func(after uuid.UUID, entries int) (string, []any) {
			return s.sql(scan.find), bulk.scanArgs(scan, after, entries)
		})
		if err != nil {
			return nil, err
		}
		found = append(found, matches...)
	}

	slices.SortFunc(found, func(a, b uuid.UUID) int { return bytes.Compare(a[:], b[:]) })
	return found[:min(limit, len(found))], nil
}

// RedrivableLeft counts up to 100,000 matching jobs, including jobs locked by another call, which may roll back. A
// failed batch counts as one, because jobs may remain.
func (s *Store) RedrivableLeft(ctx context.Context, pool *pgxpool.Pool, bulk *Bulk) int {
	left, err := s.Redrivable(ctx, pool, bulk, uuid.Nil, remainingCap)
	if err != nil {
		return 1
	}
	return len(left)
}
