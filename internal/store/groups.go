package store

import (
	"bytes"
	"context"
	"math"
	"strconv"
	"strings"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgtype"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/notifyq/notifyq/notifyqtype"
)

// GroupKey identifies a group.
type GroupKey struct {
	Tenant string
	Name   string
}

// GroupAction is a change to a group, named as in the audit log.
type GroupAction string

// The actions.
const (
	PauseGroup  GroupAction = "pause_group"
	ResumeGroup GroupAction = "resume_group"
	CancelGroup GroupAction = "cancel_group"
)

// sweepBatch is the number of a group's jobs that one transaction cancels or resumes.
const sweepBatch = 1000

// groupScope starts the subqueues of large groups. It names no destination and no recipient.
const groupScope = "#~"

// IsGroupSubqueue reports whether a subqueue holds the jobs of large groups.
func IsGroupSubqueue(subqueue string) bool { return strings.HasPrefix(subqueue, groupScope) }

// groupSubqueuesSQL maps the tenant and name of each large group in fresh to its subqueue. A group is large if it has more
// than 100 jobs. The rule must agree with the SQL function group_subqueue, which Citus cannot call from an insert.
// The ID filter excludes the new jobs, which are already visible on Citus. GREATEST rules out the primary key.
const groupSubqueuesSQL = `(
        select jsonb_object_agg(g.tenant || chr(10) || g.group_name, '` + groupScope + `' || (hashtext(g.group_name) & 255))
          from (select tenant, group_name, count(*) as added from fresh where group_name is not null group by 1, 2) g
         where g.added + (select count(*) from (select from @notifications n
                                                 where n.group_name = any(array[g.group_name]) and n.tenant = g.tenant
                                                   and greatest(n.id) < (select rpad(prefix, 32, '0')::uuid from clock)
                                                 order by n.group_name, n.id limit 100) old) > 100)`

var pauseGroupSQL = register(`
insert into @groups as g (tenant, name, paused_at) values ($1, $2, statement_timestamp())
on conflict (tenant, name) do update set paused_at = excluded.paused_at where g.paused_at is null
returning name`)

var resumeGroupSQL = register(`
update @groups
   set paused_at = null, resumed_at = statement_timestamp(), sweep_after = '{start}', held_from = paused_at, held_until = statement_timestamp()
 where tenant = $1 and name = $2 and paused_at is not null returning name`,
	"{start}", uuid.Nil.String())

var lockGroupSQL = register(`
insert into @groups (tenant, name) values ($1, $2) on conflict (tenant, name) do update set changed_at = excluded.changed_at`)

// This takes the lock of lockGroupSQL. See forwarded.go for cancelled_at.
var noteCancellationSQL = register(`
insert into @groups as g (tenant, name, cancelled_at) values ($1, $2, least(statement_timestamp(), $3::timestamptz))
on conflict (tenant, name) do update set changed_at = excluded.changed_at, cancelled_at = greatest(g.cancelled_at, excluded.cancelled_at)`)

// NoteCancellation locks a group, and records that it is cancelled as of now, or as of until if that is set and earlier.
func (s *Store) NoteCancellation(ctx context.Context, tx Querier, group GroupKey, until time.Time) error {
	_, err := tx.Exec(ctx, s.sql(noteCancellationSQL), group.Tenant, group.Name, optionalTime(until))
	return err
}

// endPauseSQL ends the pause of the group g, if it has one. Citus allows the function only in the FROM clause.
const (
	endPauseSQL = `paused_at = null, held_from = coalesce(g.paused_at, g.held_from),
       held_until = case when g.paused_at is null then g.held_until else t.now end`
	fromNowSQL = ` from (select statement_timestamp() as now offset 0) t`
)

// Runs after noteCancellationSQL, so that it sees the job of a replacement or an arrival that it waited for.
var cancelGroupSQL = register(`
update @groups g
   set `+endPauseSQL+`, sweep_after = '{start}',
       cancel_through = (select n.id from @notifications n where n.group_name = any(array[$2::text]) and n.tenant = $1
                          order by n.group_name desc, n.id desc limit 1)`+fromNowSQL+`
 where g.tenant = $1 and g.name = $2`, "{start}", uuid.Nil.String())

var sweepGroupSQL = register(`select * from @sweep_group($1, $2, $3::integer)`)

// Swept is the result of one batch of a group's cancellation or resumption.
type Swept struct {
	Cancelled int
	InFlight  int
	Resumed   int
	More      bool
	Items     int // inbox items that a cancellation removed
}

func (w *Swept) scan(row pgx.Row) error {
	return row.Scan(&w.Cancelled, &w.InFlight, &w.Resumed, &w.More)
}

// ChangeGroup applies and audits an action, and sweeps the first batch of jobs. q must be a transaction.
func (s *Store) ChangeGroup(ctx context.Context, q Querier, group GroupKey, action GroupAction, by notifyqtype.Operation) (Swept, error) {
	record := AuditRecord{What: string(action), By: by, Group: group.Name}
	if action == CancelGroup {
		var err error
		record.Details, err = s.withdrawnFailures(ctx, q, group, by)
		if err != nil {
			return Swept{}, err
		}

		if err := s.NoteCancellation(ctx, q, group, time.Time{}); err != nil {
			return Swept{}, err
		}
	}
	if group.Tenant == AllTenants {
		return s.changeInAllTenants(ctx, q, group.Name, action, record)
	}

	var change statement
	switch action {
	case PauseGroup:
		change = pauseGroupSQL
	case ResumeGroup:
		change = resumeGroupSQL
	case CancelGroup:
		change = cancelGroupSQL
	}

	// A database/sql transaction reports no row count.
	changed, err := collect(ctx, q, s.sql(change), []any{group.Tenant, group.Name}, pgx.RowTo[string])
	if err != nil {
		return Swept{}, err
	}

	done, err := s.startSweep(ctx, q, group, action)
	if err != nil {
		return done, err
	}

	record.Tenant = &group.Tenant
	record.Affected = 1
	return done, s.auditGroup(ctx, q, record, len(changed) > 0 || action == CancelGroup, done)
}

// startSweep does the first part of what follows from a change of one tenant's group.
func (s *Store) startSweep(ctx context.Context, q Querier, group GroupKey, action GroupAction) (done Swept, err error) {
	switch action {
	case PauseGroup:
		return done, nil
	case ResumeGroup:
		args := []any{[]string{group.Tenant}, group.Name}
		_, err = collectWithForcedPlan(ctx, s, q, s.sql(resumeLostPausesSQL), args, pgx.RowTo[string])
	case CancelGroup:
		done.Items, err = s.DropScheduledItems(ctx, q, ItemFilter{GroupKey: group}, "")
	}
	if err != nil {
		return done, err
	}

	err = s.sweepFirst(ctx, q, group, action, sweepBatch, &done)
	return done, err
}

// auditGroup writes record with the counts of done, unless neither the group nor its jobs have changed.
func (s *Store) auditGroup(ctx context.Context, tx Querier, record AuditRecord, groupChanged bool, done Swept) error {
	if !groupChanged && done.Resumed == 0 {
		// The earlier change may not be replicated yet. A write makes this commit wait for it.
		return s.DurabilityWrite(ctx, tx)
	}

	record.Details = record.Details.
		WithCount("cancelled", done.Cancelled).
		WithCount("inFlight", done.InFlight).
		WithCount("resumed", done.Resumed).
		WithCount("inboxItems", done.Items)
	if done.More {
		record.Details = record.Details.With("more", "left to workers")
	}
	return s.Audit(ctx, tx, record)
}

// sweepFirst sweeps the first batch of a group's jobs, and sets their counts in done.
func (s *Store) sweepFirst(ctx context.Context, q Querier, group GroupKey, action GroupAction, batch int, done *Swept) error {
	if err := done.scan(q.QueryRow(ctx, s.sql(sweepGroupSQL), group.Tenant, group.Name, batch)); err != nil {
		return err
	}
	if action != CancelGroup {
		return nil
	}

	digests, err := s.MixedDigestsInFlight(ctx, q, group, batch)
	if err != nil {
		return err
	}

	done.InFlight += digests
	return nil
}

// The last condition saves reading the group if the database has no digests.
var mixedDigestsInFlightSQL = register(`
select d.id::text
  from (select n.digest_id from @notifications n where n.group_name = any(array[$2::text]) and n.tenant = $1
         order by n.group_name, n.id limit $3::bigint) n
 cross join lateral (select q.id from @notification_queue q where q.id = n.digest_id and q.status + 0 = {processing} offset 0) q
 cross join lateral (select d.id, d.group_name from @notifications d where d.id = q.id offset 0) d
 where d.group_name is null
   and (select i.digest_id from @notifications i where i.digest_id is not null order by i.digest_id desc limit 1) is not null`)

// MixedDigestsInFlight counts the claimed digests that combine one of a group's first jobs with items from outside the group.
// Such a digest has no group, so a cancellation does not find it.
func (s *Store) MixedDigestsInFlight(ctx context.Context, q Querier, group GroupKey, jobs int) (int, error) {
	args := []any{group.Tenant, group.Name, jobs}
	ids, err := collectWithForcedPlan(ctx, s, q, s.sql(mixedDigestsInFlightSQL), args, pgx.RowTo[string])
	if err != nil {
		return 0, err
	}
	return len(distinct(ids)), nil
}

// SweepGroup continues a cancellation or resumption. It waits only briefly for a locked job.
func (s *Store) SweepGroup(ctx context.Context, pool *pgxpool.Pool, group GroupKey) (Swept, error) {
	var done Swept
	err := poolRecord(ctx, pool, func(b *pgx.Batch) {
		b.Queue(s.sql(sweepGroupSQL), group.Tenant, group.Name, sweepBatch).QueryRow(done.scan)
	})
	return done, err
}

// MaxSweepingGroups is the most groups that Sweeps returns.
const MaxSweepingGroups = 100

var sweepingGroupsSQL = register(`select tenant, name from @groups where sweep_after is not null order by changed_at limit {limit}`,
	"{limit}", strconv.Itoa(MaxSweepingGroups))

// Sweeps lists the operations that workers continue in batches.
type Sweeps struct {
	Groups []GroupKey // those that have waited longest for SweepGroup
	Purges []string   // the tenants that have waited longest for ContinuePurge
	Copy   bool       // SweepCopy has work
}

// Sweeps returns the unfinished operations.
func (s *Store) Sweeps(ctx context.Context, pool *pgxpool.Pool) (Sweeps, error) {
	var sweeps Sweeps
	err := workerRead(ctx, pool, func(b *pgx.Batch) {
		b.Queue(s.sql(sweepingGroupsSQL)).Query(collectInto(&sweeps.Groups, pgx.RowToStructByPos[GroupKey]))
		b.Queue(s.sql(runningPurgesSQL)).Query(collectInto(&sweeps.Purges, pgx.RowTo[string]))
		b.Queue(s.sql(copyNeedsSweepSQL)).QueryRow(scanInto(&sweeps.Copy))
	})
	return sweeps, err
}

// An idle row stays for a day, so that a replacement with an older snapshot still conflicts with it. It also stays
// while inbox items may need its last pause.
//
// A row whose cancellation or replacement may still cover a request is renewed for another day. Skipping it would make every run
// read it again.
var pruneGroupsSQL = register(`
with idle as materialized (
    select g.tenant, g.name, (g.cancelled_at > ` + oldestCancellationSQL + ` or num_nonnulls(g.cancelled_at, g.replaced_at) > 0 and (
               select true from @notice_requests r where r.group_name = g.name and g.tenant in (chr(10), r.tenant)
                order by r.group_name, r.tenant, r.created_at limit 1)) is true as needed from @groups g
     where g.sweep_after is null and g.paused_at is null and g.changed_at < statement_timestamp() - interval '24 hours'
       and (g.held_until is null or (
               select true from @user_notices n
                where n.group_name = any(array[g.name]) and g.tenant in (chr(10), n.tenant) and n.scheduled_content is not null
                order by n.group_name limit 1) is null)
     order by g.changed_at
     limit $1
       for update skip locked
), gone as (
    delete from @groups g using idle where not idle.needed and g.tenant = any(array[idle.tenant]) and g.name = any(array[idle.name])
), renewed as (
    update @groups g set changed_at = statement_timestamp()
      from idle where idle.needed and g.tenant = any(array[idle.tenant]) and g.name = any(array[idle.name])
)
select count(*) from idle`)

// PruneGroups deletes or renews up to limit rows of groups that are neither paused nor being swept.
func (s *Store) PruneGroups(ctx context.Context, pool *pgxpool.Pool, limit int) (rows int, err error) {
	err = poolWriteAsync(ctx, pool, func(b *pgx.Batch) {
		b.Queue(s.sql(pruneGroupsSQL), limit).QueryRow(scanInto(&rows))
	})
	return rows, err
}

func groupArgs(groups []GroupKey) []any {
	return []any{
		column(groups, func(group *GroupKey) pgtype.Text { return text(group.Tenant) }),
		column(groups, func(group *GroupKey) pgtype.Text { return text(group.Name) }),
	}
}

// LockGroup takes the lock of ReplaceGroup. It is a write, so it fails in a snapshot that has missed a replacement.
func (s *Store) LockGroup(ctx context.Context, q Querier, group GroupKey) error {
	_, err := q.Exec(ctx, s.sql(lockGroupSQL), group.Tenant, group.Name)
	return err
}

var replaceGroupSQL = register(`select * from @replace_group($1, $2, $3::uuid[])`)

// ReplaceGroup cancels a group's jobs other than keep. The group stays locked until the transaction ends.
func (s *Store) ReplaceGroup(ctx context.Context, q Querier, group GroupKey, keep []uuid.UUID) (cancelled, inFlight int, err error) {
	err = q.QueryRow(ctx, s.sql(replaceGroupSQL), group.Tenant, group.Name, uuids(keep)).Scan(&cancelled, &inFlight)
	return cancelled, inFlight, err
}

// WaitsForGroup marks a job of a paused group.
const WaitsForGroup = "group"

// stillPausedSQL is true if the waiting job w may leave the due jobs until its group is resumed. The lock orders that with
// the resumption, whose sweep would otherwise miss the job. It is exclusive, because shared locks of many workers could
// starve an operator. If it is not free, the job waits only for its delay.
const stillPausedSQL = `w.waits_for = '` + WaitsForGroup + `' and exists (
               select from @notifications n
                cross join lateral (select from @groups g
                                     where g.tenant = any(array[n.tenant, chr(10)]) and g.name = n.group_name and g.paused_at is not null
                                       for update skip locked) g
                where n.id = w.id offset 0)`

// Stops holds the pauses and cancellations that affect a set of jobs.
type Stops struct {
	groups    map[GroupKey]groupState
	cancelled map[uuid.UUID]bool
}

type groupState struct {
	pausedAt      time.Time
	cancelThrough uuid.UUID
}

// PausedAt returns when a group was paused in all tenants or else in its own, or zero.
func (s Stops) PausedAt(group GroupKey) time.Time {
	if s.PausedInAllTenants(group.Name) {
		group.Tenant = AllTenants
	}
	return s.groups[group].pausedAt
}

// PausedInAllTenants reports whether a group is paused in all tenants.
func (s Stops) PausedInAllTenants(name string) bool {
	return !s.groups[GroupKey{Tenant: AllTenants, Name: name}].pausedAt.IsZero()
}

// Cancelled reports whether a job of the group must get no further attempt.
func (s Stops) Cancelled(group GroupKey, job uuid.UUID) bool {
	through := s.groups[group].cancelThrough
	return s.cancelled[job] || bytes.Compare(job[:], through[:]) <= 0
}

var groupStatesSQL = register(`
select g.tenant, g.name, g.paused_at, g.cancel_through
  from unnest($1::text[], $2::text[]) as k(tenant, name)
 cross join lateral (select * from @groups g where g.tenant = any(array[k.tenant, chr(10)]) and g.name = k.name offset 0) g`)

var cancelRequestsSQL = register(`select q.id from @notification_queue q where q.cancel_reason is not null and q.id = any($1::uuid[])`)

// Stops reads the state of jobs and their groups in one round trip. Groups come first, because a sweep marks the jobs before
// it clears the group's cancellation.
func (s *Store) Stops(ctx context.Context, pool *pgxpool.Pool, groups []GroupKey, jobs []uuid.UUID) (Stops, error) {
	stops := Stops{groups: make(map[GroupKey]groupState), cancelled: make(map[uuid.UUID]bool)}
	err := workerRead(ctx, pool, func(b *pgx.Batch) {
		queueForEachRow(b, s.sql(groupStatesSQL), groupArgs(groups), func(row pgx.CollectableRow) error {
			var group GroupKey
			var state groupState
			if err := row.Scan(&group.Tenant, &group.Name, timeScanner{&state.pausedAt}, &state.cancelThrough); err != nil {
				return err
			}

			stops.groups[group] = state
			return nil
		})

		queueForEachRow(b, s.sql(cancelRequestsSQL), []any{uuids(jobs)}, func(row pgx.CollectableRow) error {
			id, err := pgx.RowTo[uuid.UUID](row)
			if err != nil {
				return err
			}

			stops.cancelled[id] = true
			return nil
		})
	})
	return stops, err
}

// GroupProgress counts a group's jobs.
type GroupProgress struct {
	ByStatus    [StatusCancelled + 1]int
	Digested    int // cancelled jobs that are items of a digest
	Now         time.Time
	Cancelling  bool
	Left        int       // unfinished jobs, except fallbacks that wait for their primaries
	LastDue     time.Time // the latest due time of those jobs; for a waitlist, its next opening
	Recent      int       // jobs that were sent or failed in the last five minutes
	RecentSince time.Time // when the first of them finished
}

// Counters would make every worker write the same row, so the statements read each job.
const groupProgressTemplate = `
select count(*), count(*) filter (where j.status = {pending}), count(*) filter (where j.status = {processing}),
       count(*) filter (where j.status = {sent}), count(*) filter (where j.status = {failed}),
       count(*) filter (where j.status = {dead_lettered}), count(*) filter (where j.status = {cancelled}),
       statement_timestamp(), exists (select {group} and g.cancel_through is not null),
       count(*) filter (where j.expected), max(j.at) filter (where j.expected and isfinite(j.at)),
       count(*) filter (where {recent}), min(j.at) filter (where {recent}), count(*) filter (where j.digested)
  from ({jobs}) j`

func registerGroupProgress(jobs string, allTenants bool) statement {
	row := `g.tenant = $1`
	member := `n.tenant = $1`
	if allTenants {
		row = `g.sweep_after is not null`
		member = `$1::text is not null`
	}

	return register(groupProgressTemplate,
		"{jobs}", jobs,
		"{group}", `from @groups g where {row} and g.name = $2`,
		"{members}", `from @notifications n where {member} and n.group_name = $2`,
		"{row}", row,
		"{member}", member,
		"{expected}", `q.waits_for is distinct from '`+WaitsForFallback+`'`,
		// An operator's reason always has a private_reason. Reading digest_id instead would rule out the index-only scan.
		"{digested}", `o.reason = '`+notifyqtype.ReasonDigested+`' and o.private_reason is null`,
		"{recent}", `j.status between {sent} and {dead_lettered} and j.at > (select statement_timestamp() - interval '5 minutes')`)
}

// groupLookupsSQL looks up at most $3 jobs one by one. Only finished jobs need a second lookup.
const groupLookupsSQL = `
select j.* from (select n.id {members} limit $3::bigint) n
  left join lateral (
      select q.status, ` + nextCheckSQL + ` as at, {expected} as expected, false as digested from @notification_queue q where q.id = n.id
      union all
      select o.status, o.finished_at, false, {digested} from @notification_outcomes o where o.id = n.id
      limit 1) j on true`

var (
	groupProgressSQL      = registerGroupProgress(groupLookupsSQL, false)
	allTenantsProgressSQL = registerGroupProgress(groupLookupsSQL, true)
)

// A campaign's IDs are close together, so scanning their range takes less than half as long as the lookups. Each scan stops
// at twice the group's size, which leaves the remaining jobs of a sparse group without a status.
var denseGroupProgressSQL = registerGroupProgress(`
with bounds as materialized (
    select (select 2 * count(*) {members}) as most,
           (select n.id from @notifications n where n.group_name = any(array[$2::text]) and n.tenant = $1
             order by n.group_name, n.id limit 1) as first
)
select coalesce(q.status, o.status) as status, coalesce(`+nextCheckSQL+`, o.finished_at) as at,
       q.id is not null and {expected} as expected, o.digested
  from (select n.id {members}) n
  left join (select q.id, q.status, q.next_attempt_at, q.waits_for from @notification_queue q
              where q.id >= (select first from bounds) order by q.id limit (select most from bounds)) q on q.id = n.id
  left join (select o.id, o.status, o.finished_at, {digested} as digested from @notification_outcomes o
              where o.id >= (select first from bounds) order by o.id limit (select most from bounds)) o on o.id = n.id`, false)

const (
	// mergedSQL replaces the nested loops of forcePlansSQL with merge joins.
	mergedSQL = `select set_config('enable_nestloop', 'off', true), set_config('enable_mergejoin', 'on', true)`
	// denseFrom is the smallest group for which denseGroupProgressSQL is tried.
	denseFrom = 2000
)

// GroupProgress counts the jobs of a group that retention has not deleted.
func (s *Store) GroupProgress(ctx context.Context, pool *pgxpool.Pool, group GroupKey) (GroupProgress, error) {
	var progress GroupProgress
	var members int
	scan := func(row pgx.Row) error {
		progress = GroupProgress{}
		return row.Scan(progress.targets(&members)...)
	}
	lookUp := func(st statement, limit int64) error {
		return poolRead(ctx, pool, func(b *pgx.Batch) {
			b.Queue(s.sql(st), group.Tenant, group.Name, limit).QueryRow(scan)
		})
	}

	// No index has the jobs of all tenants in ID order, which the scan of a dense group needs.
	if group.Tenant == AllTenants {
		err := lookUp(allTenantsProgressSQL, math.MaxInt64)
		return progress, err
	}

	if err := lookUp(groupProgressSQL, denseFrom); err != nil {
		return progress, err
	}
	if members < denseFrom {
		return progress, nil
	}

	// The group is large, so try to scan its range of IDs.
	err := poolRead(ctx, pool, func(b *pgx.Batch) {
		b.Queue(mergedSQL)
		b.Queue(s.sql(denseGroupProgressSQL), group.Tenant, group.Name).QueryRow(scan)
	})
	if err != nil {
		return progress, err
	}
	if progress.Total() >= members {
		return progress, nil
	}

	// The group is too sparse for that scan to reach all of its jobs.
	err = lookUp(groupProgressSQL, math.MaxInt64)
	return progress, err
}

// targets returns the scan destinations for groupProgressTemplate.
func (p *GroupProgress) targets(members *int) []any {
	targets := []any{members}
	for status := range p.ByStatus {
		targets = append(targets, &p.ByStatus[status])
	}

	return append(targets,
		&p.Now,
		&p.Cancelling,
		&p.Left,
		timeScanner{&p.LastDue},
		&p.Recent,
		timeScanner{&p.RecentSince},
		&p.Digested,
	)
}

// Total returns the number of jobs.
func (p *GroupProgress) Total() (total int) {
	for _, jobs := range p.ByStatus {
		total += jobs
	}
	return total
}
