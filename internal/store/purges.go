package store

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgtype"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/notifyq/notifyq/internal/wire/journal"
	"github.com/notifyq/notifyq/notifyqtype"
)

// A purge deletes a tenant's data in small transactions, each of which stores where the next one continues. Meanwhile the tenant
// is paused, and its backlog has no room; see backlog_room_for().

// IsPurging reports whether a purge has started and not finished.
func IsPurging(p notifyqtype.Purge) bool { return p.FinishedAt.IsZero() && !p.StartedAt.IsZero() }

var purgesSQL = register(`select p.tenant, p.jobs, p.started_at, p.finished_at from @tenant_purges p where p.tenant = any($1::text[])`)

// Purges returns the latest purge of each of the tenants that has one. It runs no statement for the empty tenant.
func (s *Store) Purges(ctx context.Context, q Querier, tenants ...string) ([]notifyqtype.Purge, error) {
	if !slices.ContainsFunc(tenants, func(tenant string) bool { return tenant != "" }) {
		return nil, nil
	}

	return collect(ctx, q, s.sql(purgesSQL), []any{distinct(tenants)}, func(row pgx.CollectableRow) (notifyqtype.Purge, error) {
		var p notifyqtype.Purge
		err := row.Scan(&p.Tenant, &p.Jobs, timeScanner{&p.StartedAt}, timeScanner{&p.FinishedAt})
		return p, err
	})
}

// Purge returns a tenant's latest purge, or the zero value if there is none.
func (s *Store) Purge(ctx context.Context, q Querier, tenant string) (notifyqtype.Purge, error) {
	found, err := s.Purges(ctx, q, tenant)
	if err != nil {
		return notifyqtype.Purge{}, err
	}
	if len(found) == 0 {
		return notifyqtype.Purge{}, nil
	}
	return found[0], nil
}

var closedTenantsSQL = register(`
select exists (select from @tenant_limits l where l.tenant = any($1::text[]) and l.moved_at is not null),
       exists (select from @tenant_purges p where p.tenant = any($1::text[]) and num_nonnulls(p.finished_at) = 0)`)

// CheckWritable returns ErrTenantMoved if one of the tenants has moved, or else ErrTenantPurging if one is being purged. It runs
// no statement for the empty tenant.
func (s *Store) CheckWritable(ctx context.Context, q Querier, tenants ...string) error {
	if !slices.ContainsFunc(tenants, func(tenant string) bool { return tenant != "" }) {
		return nil
	}

	var moved, purging bool
	err := query(ctx, q, s.sql(closedTenantsSQL), []any{distinct(tenants)}, func(rows pgx.Rows) error {
		_, err := pgx.ForEachRow(rows, []any{&moved, &purging}, func() error { return nil })
		return err
	})
	if err != nil {
		return err
	}

	switch {
	case moved:
		return notifyqtype.ErrTenantMoved
	case purging:
		return notifyqtype.ErrTenantPurging
	}
	return nil
}

var movedTenantsSQL = register(`select l.tenant from @tenant_limits l where l.tenant = any($1::text[]) and l.moved_at is not null`)

// MovedTenants returns those of the tenants that have moved to another database.
func (s *Store) MovedTenants(ctx context.Context, q Querier, tenants []string) ([]string, error) {
	if len(tenants) == 0 {
		return nil, nil
	}
	return collect(ctx, q, s.sql(movedTenantsSQL), []any{distinct(tenants)}, pgx.RowTo[string])
}

// CheckNotMoved is CheckWritable for what a purge allows, such as an opt-out.
func (s *Store) CheckNotMoved(ctx context.Context, q Querier, tenants ...string) error {
	if !slices.ContainsFunc(tenants, func(tenant string) bool { return tenant != "" }) {
		return nil
	}

	moved, err := s.MovedTenants(ctx, q, tenants)
	if err != nil {
		return err
	}
	if len(moved) > 0 {
		return notifyqtype.ErrTenantMoved
	}
	return nil
}

var mayReadMovesSQL = register(`
select has_column_privilege('@tenant_limits', 'tenant', 'select') and has_column_privilege('@tenant_limits', 'moved_at', 'select')`)

// CheckNotMovedIfReadable is CheckNotMoved for a change that needs no privilege on tenant_limits. It returns nil if the role has
// none. It asks first, because a refused statement would abort the caller's transaction.
//
// That takes two round trips. A moved tenant has no jobs or users, so a frequent change calls it only if it has found nothing.
func (s *Store) CheckNotMovedIfReadable(ctx context.Context, q Querier, tenant string) error {
	if tenant == "" || tenant == AllTenants {
		return nil
	}

	var readable bool
	err := query(ctx, q, s.sql(mayReadMovesSQL), nil, func(rows pgx.Rows) error { return scanOptional(rows, &readable) })
	if err != nil {
		return err
	}
	if !readable {
		return nil
	}

	return s.CheckNotMoved(ctx, q, tenant)
}

var startPurgeSQL = register(`
insert into @tenant_purges as p (tenant, actor, started_at) values ($1, $2, statement_timestamp())
on conflict (tenant) do update set actor = excluded.actor, started_at = excluded.started_at, finished_at = null, jobs = 0`)

// A pause does not stop webhooks, but relays delete the deliveries of a deleted endpoint. The order is that of a relay's locks.
var deleteEndpointsOfTenantSQL = register(`
with mine as materialized (
    select w.id from @tenant_endpoints w where w.id = any(array(select x.id from @tenant_endpoints x where x.tenant = $1)) order by w.id for update
)
delete from @tenant_endpoints w using mine where w.id = any(array[mine.id])`)

// StartPurge pauses a tenant, deletes its webhook endpoints, and records and audits its purge. limits is the row that
// LockTenantLimits has locked.
func (s *Store) StartPurge(ctx context.Context, tx Querier, limits TenantLimits, by notifyqtype.Operation) (notifyqtype.Purge, error) {
	// The event comes first, so that a replay finds the purge newer than its own event.
	err := s.WriteRestoreEvents(ctx, tx, func(secret *Secret) []journal.Event {
		return []journal.Event{{
			Type:       notifyqtype.TopicTenantPurged,
			Tenant:     limits.Tenant,
			TenantHash: secret.Pseudonym(NameTenant, limits.Tenant),
		}}
	})
	if err != nil {
		return notifyqtype.Purge{}, err
	}

	stopped := TenantLimits{Tenant: limits.Tenant, PausedAt: limits.UpdatedAt, Backlog: 1}
	if _, err := s.SetTenantLimits(ctx, tx, stopped); err != nil {
		return notifyqtype.Purge{}, err
	}
	if err := s.Audit(ctx, tx, AuditRecord{What: "purge_tenant", By: by, Tenant: &limits.Tenant, Affected: 1}); err != nil {
		return notifyqtype.Purge{}, err
	}
	if _, err := tx.Exec(ctx, s.sql(startPurgeSQL), limits.Tenant, by.Actor); err != nil {
		return notifyqtype.Purge{}, err
	}

	if _, err := tx.Exec(ctx, s.sql(deleteEndpointsOfTenantSQL), limits.Tenant); err != nil {
		return notifyqtype.Purge{}, err
	}

	return s.Purge(ctx, tx, limits.Tenant)
}

var runningPurgesSQL = register(`select p.tenant from @tenant_purges p where p.finished_at is null order by p.started_at limit 10`)

// purgeCursor is where a purge continues.
type purgeCursor struct {
	step string
	at   time.Time
	id   uuid.UUID
}

// A purgeStep reads up to limit rows after a cursor, and deletes the tenant's. Its statement takes the tenant, the cursor's
// time and ID, and the limit. It returns the number of rows read and the last one's time and ID.
type purgeStep struct {
	name  string // stored in the cursor
	sql   statement
	limit int
}

// walkTemplate reads a whole table, because no index has its tenant.
const walkTemplate = `
with walk as materialized (
    select x.{id} as id, {mine} as mine from @{table} x where {part}x.{id} > $3::uuid order by x.{id} limit $4
), gone as (
    {delete}
)
select count(*), $2::timestamptz, max(id::text)::uuid from walk`

// registerWalk replaces the given placeholders before it applies their defaults.
func registerWalk(table string, parts ...string) statement {
	const deleteSQL = `delete from @{table} x using walk where walk.mine and {part}x.{id} = any(array[walk.id])`
	parts = append(parts, "{table}", table, "{id}", "id", "{mine}", "x.tenant = $1::text", "{part}", "")
	return register(walkTemplate, slices.Concat(parts, []string{"{delete}", deleteSQL}, parts)...)
}

// byTenantTemplate needs no cursor, because it deletes every row that it reads.
const byTenantTemplate = `
with walk as materialized (
    select x.{name} as name from @{table} x where {part}x.tenant = $1 order by x.{name} limit $4
), gone as (
    delete from @{table} x using walk where {part}x.tenant = $1 and x.{name} = any(array[walk.name])
)
select count(*), $2::timestamptz, $3::uuid from walk`

// byUserTemplate is byTenantTemplate for a primary key of several columns. It deletes the range that ends at the last row read.
const byUserTemplate = `
with walk as materialized (
    select {key} from @{table} x where x.tenant = $1 order by {key} limit $4
), gone as (
    delete from @{table} x
     where x.tenant = $1 and ({key}) <= (select {found} from walk w order by ({found}) desc limit 1)
       and x.ref <= (select max(w.ref::text)::uuid from walk w)
)
select count(*), $2::timestamptz, $3::uuid from walk`

var purgeContentsSQL = register(`
with walk as materialized (
    select x.id from @contents x where x.tenant = any(array[$1::text]) and x.tenant <> '' order by x.tenant limit $4
), gone as (
    delete from @contents x using walk where x.id = any(array[walk.id])
)
select count(*), $2::timestamptz, $3::uuid from walk`)

// A signal has only a hash of its tenant and key, so this takes those of every key without unpublished events. No relay needs them.
var purgeSignalsSQL = register(`
with walk as materialized (
    select s.created_at, s.event_id,
           $1::text <> '' and (select e.id from @outbox_events e where e.order_key = s.order_key and e.published_at is null
                                order by e.seq, e.id limit 1) is null as obsolete
      from @outbox_signals s
     where (s.created_at, s.event_id) > ($2::timestamptz, $3::uuid)
     order by s.created_at, s.event_id limit $4
), gone as (
    delete from @outbox_signals s using walk where walk.obsolete and s.created_at = any(array[walk.created_at]) and s.event_id = walk.event_id
)
select count(*), max(created_at), (array_agg(event_id order by created_at desc, event_id desc))[1] from walk`)

// A delivery does not name its tenant, so this takes those of every deleted endpoint. Nobody can read or send them.
var purgeDeliveriesSQL = registerWalk("webhook_deliveries", "{mine}", `$1::text <> '' and `+endpointDeletedSQL)

// An unmatched report also belongs to the tenants that it may be about, because its last recheck suppresses its address for them.
var purgeUnmatchedReportsSQL = registerWalk("delivery_reports",
	"{id}", "key",
	"{part}", "x.job_id = '"+uuid.Nil.String()+"' and ",
	"{mine}", `x.tenant = $1::text or $1::text = any(string_to_array(x.likely_tenants, chr(10)))`,
)

// Suppressions are treated as by an erasure: an opt-out must still apply if the tenant returns.
var purgeSuppressionsSQL = register(`
with walk as materialized (
    select s.id, s.created_at, s.reason in ('bounce', 'invalid') as dead from @suppressions s
     where s.tenant = $1 and s.tenant <> '' and (s.created_at, s.id) > ($2::timestamptz, $3::uuid)
     order by s.created_at, s.id limit $4
), gone as (
    delete from @suppressions s using walk where walk.dead and s.id = any(array[walk.id])
), kept as (
    update @suppressions s set address = null, code = null, job_id = null from walk where not walk.dead and s.id = any(array[walk.id])
)
select count(*), max(created_at), (array_agg(id order by created_at desc, id desc))[1] from walk`)

const (
	purgeBatch   = 1000
	walkBatch    = 5000
	jobsStep     = "jobs"
	contactsStep = "contacts"
)

// Jobs come first, because they create most other rows. StartPurge has deleted the endpoints, except for one that
// committed later.
var purgeSteps = []purgeStep{
	{name: jobsStep, limit: purgeBatch},
	{"events", registerWalk("outbox_events"), walkBatch},
	{"signals", purgeSignalsSQL, walkBatch},
	{"endpoints", register(byTenantTemplate, "{table}", "tenant_endpoints", "{name}", "name", "{part}", ""), purgeBatch},
	{"deliveries", purgeDeliveriesSQL, walkBatch},
	{"owners", registerWalk("job_owners", "{delete}", `delete from @delivery_reports r using walk where walk.mine and r.job_id = any(array[walk.id])`), walkBatch},
	{"reports", purgeUnmatchedReportsSQL, walkBatch},
	{"suppressions", purgeSuppressionsSQL, purgeBatch},
	{"contents", purgeContentsSQL, 50}, // each can have megabytes
	{"redrives", registerWalk("redrives", "{mine}", "$1::text in (x.tenant, x.owner)"), walkBatch},
	{"groups", register(byTenantTemplate, "{table}", "groups", "{name}", "name", "{part}", ""), purgeBatch},
	{"policies", register(byTenantTemplate,
		"{table}", "category_policies",
		"{name}", "category",
		"{part}", "x.override and ",
	), purgeBatch},
	// Users precede their rows, because every writer of those rows locks the user.
	{"users", register(byTenantTemplate, "{table}", "users", "{name}", "id", "{part}", ""), purgeBatch},
	{contactsStep, register(byUserTemplate,
		"{table}", "user_contacts",
		"{key}", "x.ref, x.channel, x.canonical",
		"{found}", "w.ref, w.channel, w.canonical",
	), purgeBatch},
	{"preferences", register(byUserTemplate,
		"{table}", "user_preferences",
		"{key}", "x.ref, x.category, x.channel",
		"{found}", "w.ref, w.category, w.channel",
	), purgeBatch},
	{"timings", register(byUserTemplate,
		"{table}", "user_timings",
		"{key}", "x.ref, x.category, x.channel",
		"{found}", "w.ref, w.category, w.channel",
	), purgeBatch},
	{"notices", register(byUserTemplate,
		"{table}", "user_notices",
		"{key}", "x.ref, x.key",
		"{found}", "w.ref, w.key",
	), purgeBatch},
}

// Nothing is deleted until every worker knows of the pause and has ended the tenant's attempts. Otherwise a fallback could be
// sent because its primary is gone, and a sent job would be missing from the usage. The delay also outlasts
// the API's cache of revoked keys. An expired lease counts as ended, because a worker without providers recovers none.
var lockPurgeSQL = register(`
select p.step, p.after_at, p.after_id, p.actor
  from @tenant_purges p
 where p.tenant = $1 and p.finished_at is null and p.started_at < statement_timestamp() - interval '6 seconds'
   and (p.step <> '{first_step}' or not exists (
           select from @notification_queue q
            where q.status = {processing} and (q.tenant = $1 and q.leased_until >= statement_timestamp()) is true))
   for update of p skip locked`, "{first_step}", jobsStep)

var advancePurgeSQL = register(`
update @tenant_purges set step = $2, after_at = $3, after_id = $4, jobs = jobs + $5 where tenant = $1`)

// recentEvents is how many events HasRecentEvents examines, because no index has their tenants.
const recentEvents = 100_000

var hasRecentEventsSQL = register(`
select exists (select from (select e.tenant from @outbox_events e order by e.id desc limit $2) e where e.tenant = $1)`)

// HasRecentEvents reports whether one of the latest events belongs to the tenant.
func (s *Store) HasRecentEvents(ctx context.Context, q Querier, tenant string) (found bool, err error) {
	err = q.QueryRow(ctx, s.sql(hasRecentEventsSQL), tenant, recentEvents).Scan(&found)
	return found, err
}

// purgeLockTimeout makes a purge lose every conflict, so that it delays nobody.
const purgeLockTimeout = "200"

// ContinuePurge runs one batch of a purge. It reports whether it did anything, which it does not while the purge waits for
// attempts, is locked or has finished.
func (s *Store) ContinuePurge(ctx context.Context, pool *pgxpool.Pool, tenant string) (advanced bool, err error) {
	err = InTx(ctx, pool, func(tx Querier) error {
		var cursor purgeCursor
		var actor string
		err := tx.QueryRow(ctx, s.sql(lockPurgeSQL), tenant).Scan(&cursor.step, timeScanner{&cursor.at}, (*[16]byte)(&cursor.id), &actor)
		if errors.Is(err, pgx.ErrNoRows) {
			return nil
		}
		if err != nil {
			return err
		}

		if _, err := tx.Exec(ctx, lockTimeoutSQL, purgeLockTimeout); err != nil {
			return err
		}

		advanced = true
		return s.runPurgeStep(ctx, tx, tenant, cursor, actor)
	})
	if err != nil {
		return false, err
	}

	return advanced, nil
}

func (s *Store) runPurgeStep(ctx context.Context, tx Querier, tenant string, cursor purgeCursor, actor string) error {
	i := slices.IndexFunc(purgeSteps, func(step purgeStep) bool { return step.name == cursor.step })
	if i < 0 { // another release may have other steps
		i = 0
		cursor = purgeCursor{step: purgeSteps[0].name}
	}
	step := purgeSteps[i]

	if err := s.keepPurgedOptOuts(ctx, tx, tenant, step); err != nil {
		return err
	}

	read, err := s.purgeRows(ctx, tx, tenant, step, &cursor)
	if err != nil {
		return err
	}

	var jobs int
	if step.name == jobsStep {
		jobs = read
	}

	// The cursor wraps around after the last step, because finishPurge may find new rows.
	stepDone := read < step.limit
	if stepDone {
		next := purgeSteps[(i+1)%len(purgeSteps)]
		cursor = purgeCursor{step: next.name}
	}
	if _, err := tx.Exec(ctx, s.sql(advancePurgeSQL), tenant, cursor.step, optionalTime(cursor.at), pgUUID(cursor.id), jobs); err != nil {
		return err
	}

	if stepDone && i == len(purgeSteps)-1 {
		return s.finishPurge(ctx, tx, tenant, actor)
	}
	return nil
}

// purgeRows deletes one batch of a step and advances the cursor. It returns the number of rows read.
func (s *Store) purgeRows(ctx context.Context, tx Querier, tenant string, step purgeStep, cursor *purgeCursor) (read int, err error) {
	if step.name == jobsStep {
		read, cursor.id, err = s.purgeJobs(ctx, tx, tenant, cursor.id, step.limit)
		return read, err
	}

	var last pgtype.UUID
	row := tx.QueryRow(ctx, s.sql(step.sql), tenant, cursorTime(Cursor{At: cursor.at}), pgUUID(cursor.id), step.limit)
	if err := row.Scan(&read, timeScanner{&cursor.at}, &last); err != nil {
		return 0, err
	}

	cursor.id = last.Bytes
	return read, nil
}

var nextContactsSQL = register(`select x.ref::text from @user_contacts x where x.tenant = $1 order by x.ref, x.channel, x.canonical limit $2`)

// keepPurgedOptOuts keeps the opt-outs of the contacts that the step's next batch deletes. Their users are gone by then, and can
// add none.
func (s *Store) keepPurgedOptOuts(ctx context.Context, tx Querier, tenant string, step purgeStep) error {
	if step.name != contactsStep {
		return nil
	}

	refs, err := collect(ctx, tx, s.sql(nextContactsSQL), []any{tenant, step.limit}, pgx.RowTo[string])
	if err != nil {
		return err
	}
	if len(refs) == 0 {
		return nil
	}

	return s.HashOptOutsOf(ctx, tx, tenant, slices.Compact(refs)...)
}

// The lock keeps reports and request events from adding rows for the jobs.
var lockPurgedJobsSQL = register(`
select n.id from @notifications n where n.tenant = any(array[$1::text]) and n.tenant <> '' and n.id > $2 order by n.tenant, n.id limit $3 for update`)

// A job's event IDs differ only in status and redrive count, so they can be enumerated.
var purgeStatesSQL = register(`
with queued as (
    delete from @notification_queue q using unnest($1::uuid[]) x (id) where q.id = any(array[x.id]) returning q.id, q.redrive_count
), ended as (
    delete from @notification_outcomes o using unnest($1::uuid[]) x (id) where o.id = any(array[x.id]) returning o.id, o.redrive_count
), gone as materialized (
    select * from queued union all select * from ended
), events as (
    delete from @outbox_events e
     using (select @event_id(gone.id, s.status::smallint, r.number) as id
              from gone, generate_series(0, gone.redrive_count) r (number), generate_series({sent}, {dead_lettered}) s (status) offset 0) x
     where e.id = any(array[x.id])
)
select count(*) from gone`)

var purgeJobsSQL = register(`
with mine as materialized (
    select unnest($1::uuid[]) as id
), attempts as (
    delete from @notification_attempts a using mine where a.id = any(array[mine.id])
), ` + deleteJobReportsSQL + `, slots as (
    delete from @rate_limit_reservations r using mine where r.job_id = any(array[mine.id])
), used as (
    delete from @category_usage u using mine where u.job_id = any(array[mine.id])
), finished as (
    delete from @finished_jobs f using mine where f.job_id = any(array[mine.id])
)
delete from @notifications n using mine where n.id = any(array[mine.id])`)

// A job that waits for a retry may have been sent by an ambiguous attempt.
var keepUnfinishedOwnersSQL = register(keepOwnersTemplate,
	"@notification_outcomes", "@notification_queue",
	"o.finished_at", "o.updated_at",
)

// purgeJobs deletes up to limit jobs after an ID, and returns their number and the last ID.
func (s *Store) purgeJobs(
	ctx context.Context, tx Querier, tenant string, after uuid.UUID, limit int,
) (count int, lastID uuid.UUID, err error) {
	ids, err := collect(ctx, tx, s.sql(lockPurgedJobsSQL), []any{tenant, pgUUID(after), limit}, pgx.RowTo[pgtype.UUID])
	if err != nil {
		return 0, after, err
	}
	if len(ids) == 0 {
		return 0, after, nil
	}

	// Without its owner, a late complaint would suppress the address for all tenants.
	if _, err := tx.Exec(ctx, s.sql(keepUnfinishedOwnersSQL), ids); err != nil {
		return 0, after, err
	}
	if _, err := tx.Exec(ctx, s.sql(keepOwnersSQL), ids); err != nil {
		return 0, after, err
	}

	// A statement misses a job that expires or is redriven while it runs, so it is repeated with a new snapshot.
	const maxTries = 3
	left := len(ids)
	for tries := 0; left > 0 && tries < maxTries; tries++ {
		var deleted int
		if err := tx.QueryRow(ctx, s.sql(purgeStatesSQL), ids).Scan(&deleted); err != nil {
			return 0, after, err
		}
		left -= deleted
	}

	if _, err := tx.Exec(ctx, s.sql(eraseWaitlistsSQL), ids); err != nil {
		return 0, after, err
	}
	if _, err := tx.Exec(ctx, s.sql(purgeJobsSQL), ids); err != nil {
		return 0, after, err
	}

	return len(ids), ids[len(ids)-1].Bytes, nil
}

var finishPurgeSQL = register(`
with reservations as (
    delete from @quota_reservations x where x.tenant = $1
), dangling as (
    delete from @notification_queue x
     where x.tenant = $1 and x.tenant <> '' and not exists (select from @notifications n where n.id = x.id offset 0)
       and not ` + rowsMayBeHiddenSQL + `
), backlogs as (
    delete from @tenant_backlogs x where x.tenant = $1
), holds as (
    delete from @holds x where x.tenant = $1
), bounces as (
    delete from @bounce_counts x where x.tenant = $1
), senders as (
    delete from @tenant_senders x where x.tenant = $1
), rejections as (
    delete from @report_rejections x where x.tenant = $1
), requests as (
    delete from @notice_requests x where x.tenant = $1
)
update @tenant_purges set finished_at = $2 where tenant = $1`)

// finishPurge removes the pause. It does nothing if rows have been added since their step, so that the purge starts again.
func (s *Store) finishPurge(ctx context.Context, tx Querier, tenant, actor string) error {
	const deleted = HasJobs | HasPolicies | HasEndpoints | HasGroups | hasContents | hasRedrives | hasUsers

	data, err := s.TenantData(ctx, tx, tenant)
	if err != nil {
		return err
	}
	if data[tenant]&deleted != 0 {
		return nil
	}

	cleared, err := s.SetTenantLimits(ctx, tx, TenantLimits{Tenant: tenant})
	if err != nil {
		return err
	}
	if err := s.Audit(ctx, tx, AuditRecord{What: "finish_purge", By: notifyqtype.Operation{Actor: actor}, Tenant: &tenant, Affected: 1}); err != nil {
		return err
	}

	_, err = tx.Exec(ctx, s.sql(finishPurgeSQL), tenant, cleared.UpdatedAt)
	return err
}
