package store

import (
	"context"
	"strings"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgtype"
	"github.com/jackc/pgx/v5/pgxpool"
)

// GroupKey identifies a group.
type GroupKey struct{ Tenant, Name string }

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
// The ID filter excludes the new jobs, which are already visible on Citus. COALESCE rules out the primary key.
const groupSubqueuesSQL = `(
        select jsonb_object_agg(g.tenant || chr(10) || g.group_name, '` + groupScope + `' || (hashtext(g.group_name) & 255))
          from (select tenant, group_name, count(*) as added from fresh where group_name is not null group by 1, 2) g
         where g.added + (select count(*) from (select from @notifications n
                                                 where n.group_name = any(array[g.group_name]) and n.tenant = g.tenant
                                                   and coalesce(n.id) < (select rpad(prefix, 32, '0')::uuid from clock)
                                                 order by n.group_name, n.id limit 100) old) > 100)`

var pauseGroupSQL = register(`
insert into @groups as g (tenant, name, paused_at) values ($1, $2, statement_timestamp())
on conflict (tenant, name) do update set paused_at = excluded.paused_at where g.paused_at is null`)

var resumeGroupSQL = register(`
update @groups set paused_at = null, sweep_after = '{start}' where tenant = $1 and name = $2 and paused_at is not null`,
	"{start}", uuid.Nil.String())

var lockGroupSQL = register(`
insert into @groups (tenant, name) values ($1, $2) on conflict (tenant, name) do update set changed_at = excluded.changed_at`)

// Runs after lockGroupSQL, so that it sees the job of a replacement that it waited for.
var cancelGroupSQL = register(`
update @groups
   set paused_at = null, sweep_after = '{start}',
       cancel_through = (select n.id from @notifications n where n.group_name = any(array[$2::text]) and n.tenant = $1
                          order by n.group_name desc, n.id desc limit 1)
 where tenant = $1 and name = $2`, "{start}", uuid.Nil.String())

var groupOperationSQL = register(`
insert into @operations (id, what, tenant, group_name, actor, reason) overriding system value
values ({operation_id}, $1, $2, $3, $4, $5)`)

var sweepGroupSQL = register(`select * from @sweep_group($1, $2, $3)`)

// Swept is the result of one batch of a group's cancellation or resumption.
type Swept struct {
	Cancelled, InFlight, Resumed int
	More                         bool
}

func (w *Swept) scan(row pgx.Row) error {
	return row.Scan(&w.Cancelled, &w.InFlight, &w.Resumed, &w.More)
}

// ChangeGroup applies and audits an action, and sweeps the first batch of jobs. q must be a transaction.
func (s *Store) ChangeGroup(ctx context.Context, q Querier, g GroupKey, action GroupAction, by By) (done Swept, err error) {
	steps := map[GroupAction][]statement{PauseGroup: {pauseGroupSQL}, ResumeGroup: {resumeGroupSQL}, CancelGroup: {lockGroupSQL, cancelGroupSQL}}
	for _, step := range steps[action] {
		if _, err := q.Exec(ctx, s.sql(step), g.Tenant, g.Name); err != nil {
			return done, err
		}
	}
	_, err = q.Exec(ctx, s.sql(groupOperationSQL), string(action), g.Tenant, g.Name, by.Actor, by.Reason)
	if err == nil && action != PauseGroup {
		err = done.scan(q.QueryRow(ctx, s.sql(sweepGroupSQL), g.Tenant, g.Name, sweepBatch))
	}
	return done, err
}

// SweepGroup continues a cancellation or resumption. It waits only briefly for a locked job.
func (s *Store) SweepGroup(ctx context.Context, pool *pgxpool.Pool, g GroupKey) (done Swept, err error) {
	err = recording(ctx, pool, func(b *pgx.Batch) { b.Queue(s.sql(sweepGroupSQL), g.Tenant, g.Name, sweepBatch).QueryRow(done.scan) })
	return done, err
}

var sweepingGroupsSQL = register(`select tenant, name from @groups where sweep_after is not null order by changed_at limit 100`)

// SweepingGroups returns the groups that have waited longest for SweepGroup.
func (s *Store) SweepingGroups(ctx context.Context, pool *pgxpool.Pool) (groups []GroupKey, err error) {
	err = patientRead(ctx, pool, func(b *pgx.Batch) {
		b.Queue(s.sql(sweepingGroupsSQL)).Query(func(rows pgx.Rows) (err error) {
			groups, err = pgx.CollectRows(rows, pgx.RowToStructByPos[GroupKey])
			return err
		})
	})
	return groups, err
}

// An idle row stays for a day, so that a replacement with an older snapshot still conflicts with it.
var pruneGroupsSQL = register(`
with idle as materialized (
    select g.tenant, g.name from @groups g
     where g.sweep_after is null and g.paused_at is null and g.changed_at < statement_timestamp() - interval '24 hours'
     order by g.changed_at
     limit $1
       for update skip locked
), gone as (
    delete from @groups g using idle where g.tenant = any(array[idle.tenant]) and g.name = any(array[idle.name])
)
select count(*) from idle`)

// PruneGroups deletes up to limit rows of groups that are neither paused nor being swept.
func (s *Store) PruneGroups(ctx context.Context, pool *pgxpool.Pool, limit int) (deleted int, err error) {
	err = discarding(ctx, pool, func(b *pgx.Batch) {
		b.Queue(s.sql(pruneGroupsSQL), limit).QueryRow(func(row pgx.Row) error { return row.Scan(&deleted) })
	})
	return deleted, err
}

func groupArgs(groups []GroupKey) []any {
	return []any{
		column(groups, func(g *GroupKey) pgtype.Text { return text(g.Tenant) }),
		column(groups, func(g *GroupKey) pgtype.Text { return text(g.Name) }),
	}
}
