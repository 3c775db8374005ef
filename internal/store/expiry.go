package store

import (
	"context"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
)

// An expiry from a policy is derived when it is needed, so it follows changes of the policy. Once it has passed, it is stored
// as the job's own. No claim takes the job then, and expireSQL ends it.
const (
	// anyExpireAfterSQL is true if any policy has an expiry. It is evaluated once per statement.
	anyExpireAfterSQL = `((select min(e.expire_after_seconds) from @category_policies e) is not null)`

	// expireAfterSQL is the number of seconds for the tenant and category of n, or NULL. It mirrors category.Load.
	expireAfterSQL = `case when n.category is not null and ` + anyExpireAfterSQL + ` then (
           select coalesce(case when not bool_or(e.essential) then min(e.seconds) filter (where k.override) end,
                           min(e.seconds) filter (where not k.override))
             from (values (false, ''), (true, n.tenant)) k (override, tenant)
            cross join lateral (
                select e.expire_after_seconds as seconds, (e.rules ->> 'essential' = 'true') is true as essential from @category_policies e
                 where e.override = k.override and e.tenant = k.tenant collate "C" and e.category = n.category collate "C" offset 0) e) end`

	// dueSinceSQL is the time from which a policy's expiry counts for the notification n.
	dueSinceSQL = `greatest(n.scheduled_at, n.created_at) - coalesce(n.transit_us, 0) * interval '1 microsecond'`

	// expirySQL is the time at which the notification n expires, or NULL.
	expirySQL       = `coalesce(n.expires_at, ` + dueSinceSQL + ` + ` + expireAfterSQL + ` * interval '1 second')`
	jobUnexpiredSQL = `coalesce(` + expirySQL + ` > statement_timestamp(), true)`
)

// The error codes of an expired job that quiet hours kept from being sent. They equal the codes of the causes in Explain.
const (
	CodeQuietHours = "quiet_hours" // the category's
	CodeUserTiming = "user_timing" // the user's own
)

const (
	// quietCodeSQL is one of those codes for the expired queue row q, or NULL. If the quiet hours ended in time, or an attempt has
	// failed, they are not the cause.
	quietCodeSQL = `case when q.last_error is null and q.next_attempt_at >= q.expires_at and ` + waitsForCategorySQL + ` then
           case split_part(q.waits_for, ' ', 3) when 'quiet' then '` + CodeQuietHours + `' when 'user' then '` + CodeUserTiming + `' end end`

	// expiredInQuietHoursSQL is true if the outcome o has one of the codes.
	expiredInQuietHoursSQL = `(o.reason = 'expired' and o.error_code in ('` + CodeQuietHours + `', '` + CodeUserTiming + `')) is true`
)

var expiriesSQL = register(`
select n.id, ` + expirySQL + `, q.locked_at, statement_timestamp()
  from @notifications n left join @notification_queue q on q.id = any(array[n.id]) where n.id = any($1::uuid[])`)

// Expiry is a job's own expiry, or else that of its policy. At is zero if it has neither.
type Expiry struct {
	At        time.Time
	ClaimedAt time.Time
	Now       time.Time
}

func (s *Store) queueExpiries(b *pgx.Batch, jobs []uuid.UUID, take func(uuid.UUID, Expiry)) {
	queueForEachRow(b, s.sql(expiriesSQL), []any{uuids(jobs)}, func(row pgx.CollectableRow) error {
		var id uuid.UUID
		var e Expiry
		err := row.Scan((*[16]byte)(&id), timeScanner{&e.At}, timeScanner{&e.ClaimedAt}, timeScanner{&e.Now})
		if err != nil {
			return err
		}

		take(id, e)
		return nil
	})
}

// Expiries returns the expiries of jobs.
func (s *Store) Expiries(ctx context.Context, pool *pgxpool.Pool, jobs []uuid.UUID) (map[uuid.UUID]Expiry, error) {
	found := make(map[uuid.UUID]Expiry, len(jobs))
	err := workerRead(ctx, pool, func(b *pgx.Batch) {
		s.queueExpiries(b, jobs, func(id uuid.UUID, e Expiry) { found[id] = e })
	})
	return found, err
}

// Fallbacks are marked with their primaries, or removing the policy would let them replace an expired job.
//
// A new policy can end a forwarded job before its arrival, but notifications_expiry requires a later time.
var markExpiredSQL = register(`
with wanted as materialized (
    select unnest(array[n.id, n.fallback_id] || n.shared_fallbacks) as id from @notifications n where n.id = any($1::uuid[])
), mine as materialized (
    select x.* from wanted cross join lateral (
        select q.id, greatest(` + expirySQL + `, n.scheduled_at + interval '1 microsecond') as expiry
          from @notification_queue q join @notifications n on n.id = any(array[q.id])
         where q.id = wanted.id and n.expires_at is null and not ` + jobUnexpiredSQL + `
           for no key update of q, n skip locked) x
), queued as (
    update @notification_queue q set expires_at = mine.expiry from mine where q.id = any(array[mine.id])
)
update @notifications n set expires_at = mine.expiry from mine where n.id = any(array[mine.id])`)

// MarkExpired stores the expiry of the unfinished jobs that are past that of their policy. It skips locked jobs.
func (s *Store) MarkExpired(ctx context.Context, pool *pgxpool.Pool, jobs []uuid.UUID) error {
	if len(jobs) == 0 {
		return nil
	}
	return poolWrite(ctx, pool, func(b *pgx.Batch) {
		b.Queue(s.sql(markExpiredSQL), uuids(jobs))
	})
}

var findStaleSQL = register(`
select q.id, case when q.status = {pending} and q.expires_at is null and q.on_ambiguous & {has_options} > 0
                  then (select not ` + jobUnexpiredSQL + ` from @notifications n where n.id = q.id) end is true
  from @notification_queue q where q.id > $1 order by q.id limit $2`)

// FindStale reads up to limit unfinished jobs after an ID, and returns the pending ones that need MarkExpired. next is zero
// at the end of the queue.
func (s *Store) FindStale(
	ctx context.Context, pool *pgxpool.Pool, after uuid.UUID, limit int,
) (stale []uuid.UUID, next uuid.UUID, err error) {
	read := 0
	err = workerRead(ctx, pool, func(b *pgx.Batch) {
		queueForEachRow(b, s.sql(findStaleSQL), []any{pgUUID(after), limit}, func(row pgx.CollectableRow) error {
			var isStale bool
			if err := row.Scan((*[16]byte)(&next), &isStale); err != nil {
				return err
			}

			read++

			if isStale {
				stale = append(stale, next)
			}
			return nil
		})
	})

	// The caller continues from next even after an error.
	if read < limit {
		next = uuid.Nil
	}
	return stale, next, err
}

var findUrgentSQL = register(`
select q.tenant, q.id
  from (select q.tenant, q.id from @notification_queue q
         where q.status = {pending} and q.channel = $1 and q.priority = $2 and q.next_attempt_at <= statement_timestamp()
         order by q.next_attempt_at desc limit $4) q
 where $3::text[] && array[q.tenant, $5::text]
   and (select ` + expirySQL + ` is not null
               and ` + IsEssentialSQL + `
          from @notifications n where n.id = q.id)`)

// FindUrgent reads up to limit of the most recently due jobs of a channel and priority. For each of tenants, which can include
// AllTenants, it returns one that is essential and has an expiry, if there is any.
func (s *Store) FindUrgent(
	ctx context.Context, pool *pgxpool.Pool, channel string, priority int16, tenants []string, limit int,
) (map[string]uuid.UUID, error) {
	args := []any{channel, priority, tenants, limit, AllTenants}
	found := make(map[string]uuid.UUID)
	err := workerRead(ctx, pool, func(b *pgx.Batch) {
		queueForEachRow(b, s.sql(findUrgentSQL), args, func(row pgx.CollectableRow) error {
			var tenant string
			var id uuid.UUID
			if err := row.Scan(&tenant, (*[16]byte)(&id)); err != nil {
				return err
			}

			found[tenant] = id
			return nil
		})
	})
	return found, err
}

var expireAftersSQL = register(`
select n.tenant, n.category, coalesce(`+expireAfterSQL+`, 0) from unnest({arrays}) as n({columns}) where `+anyExpireAfterSQL,
	policyKeyColumns.placeholders(1)...)

// ExpireAfters returns the ExpireAfter in effect for the keys of overrides. It is empty only if no policy at all has one.
func (s *Store) ExpireAfters(ctx context.Context, q Querier, keys []PolicyKey) (map[PolicyKey]time.Duration, error) {
	found := make(map[PolicyKey]time.Duration)
	err := query(ctx, q, s.sql(expireAftersSQL), policyKeyColumns.args(keys), func(rows pgx.Rows) error {
		key := PolicyKey{Override: true}
		var seconds int64
		_, err := pgx.ForEachRow(rows, []any{&key.Tenant, &key.Category, &seconds}, func() error {
			found[key] = time.Duration(seconds) * time.Second
			return nil
		})
		return err
	})
	return found, err
}
