package store

import (
	"context"
	"strconv"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/notifyq/notifyq/internal/base/audittext"
	"github.com/notifyq/notifyq/notifyqtype"
)

// These statements explain the state of a group's jobs.

// GroupSample is how many of a group's jobs they look up.
const GroupSample = 100_000

func registerGroupSample(template string, allTenants bool) statement {
	jobs := `n.tenant = $1 order by n.group_name desc, n.id desc`
	if allTenants {
		jobs = `$1::text is not null order by n.group_name desc`
	}

	return register(template, "{jobs}", `(select n.id from @notifications n
         where n.group_name = any(array[$2::text]) and `+jobs+` limit `+strconv.Itoa(GroupSample)+`)`)
}

var (
	groupPausesSQL          = registerGroupSample(groupPausesTemplate, false)
	allTenantsPausesSQL     = registerGroupSample(groupPausesTemplate, true)
	groupRedrivableSQL      = registerGroupSample(groupRedrivableTemplate, false)
	allTenantsRedrivableSQL = registerGroupSample(groupRedrivableTemplate, true)
)

// The last condition saves reading the group while nothing is paused.
var groupPausesTemplate = `
select bool_or(` + pausedSQL("q.channel") + `) is true,
       bool_or((select l.paused_at from @tenant_limits l where l.tenant = q.tenant) is not null) is true,
       bool_or(q.id < $3::uuid) is true
  from {jobs} j
 cross join lateral (select q.id, q.channel, q.tenant from @notification_queue q
                      where q.id = j.id and q.status + 0 = {pending} and q.waits_for is distinct from '` + WaitsForFallback + `' offset 0) q
 where $3::uuid > ` + firstID + `
    or (select true from @channel_states c where c.paused_at is not null order by c.channel limit 1)
    or (select l.paused_at from @tenant_limits l where l.tenant = $1) is not null
    or $1 = chr(10) and (select true from @tenant_limits l where l.paused_at is not null order by l.tenant limit 1)`

// GroupPauses says which pauses other than its own hold some of a group's jobs.
type GroupPauses struct {
	Channel bool
	Tenant  bool
	Copy    bool // they wait for the decision about a copy of the database
}

// GroupPauses reads the pauses that hold a group's newest jobs.
func (s *Store) GroupPauses(ctx context.Context, pool *pgxpool.Pool, group GroupKey) (pauses GroupPauses, err error) {
	st := groupPausesSQL
	if group.Tenant == AllTenants {
		st = allTenantsPausesSQL
	}

	heldBefore, err := s.firstUnheldJob(ctx, pool)
	if err != nil {
		return GroupPauses{}, err
	}

	err = poolRead(ctx, pool, func(b *pgx.Batch) {
		b.Queue(s.sql(st), group.Tenant, group.Name, pgUUID(heldBefore)).QueryRow(scanInto(&pauses.Channel, &pauses.Tenant, &pauses.Copy))
	})
	return pauses, err
}

// firstUnheldJob returns the lowest ID of a job that does not wait for the decision about a copy.
func (s *Store) firstUnheldJob(ctx context.Context, pool *pgxpool.Pool) (uuid.UUID, error) {
	origin, err := s.Origin(ctx, pool)
	if err != nil {
		return uuid.Nil, err
	}

	var workers []KnownWorker
	if origin.Foreign {
		workers, err = s.Workers(ctx, pool)
		if err != nil {
			return uuid.Nil, err
		}
	}

	if !origin.HoldsBeside(workers) {
		return uuid.Nil, nil
	}
	return origin.FirstOwnJob(), nil
}

const groupRedrivableTemplate = `
select count(*) from {jobs} j
 cross join lateral (select from @notification_outcomes o join @notifications n on n.id = any(array[o.id])
                      where o.id = j.id and o.status + 0 in ({redrivable}) and ` + canRequeueSQL + ` offset 0) o`

// GroupRedrivable counts those of a group's newest jobs that a redrive would send.
func (s *Store) GroupRedrivable(ctx context.Context, pool *pgxpool.Pool, group GroupKey) (jobs int, err error) {
	err = poolRead(ctx, pool, func(b *pgx.Batch) {
		b.Queue(s.sql(redrivableOf(group)), group.Tenant, group.Name).QueryRow(scanInto(&jobs))
	})
	return jobs, err
}

func redrivableOf(group GroupKey) statement {
	if group.Tenant == AllTenants {
		return allTenantsRedrivableSQL
	}
	return groupRedrivableSQL
}

// withdrawnFailures returns the audit detail for the failed jobs that a group's cancellation is about to withdraw. It reads the
// group, so an application's own cancellation, which has no actor, does without.
func (s *Store) withdrawnFailures(ctx context.Context, tx Querier, group GroupKey, by notifyqtype.Operation) (details audittext.Details, err error) {
	if by.Actor == "" {
		return details, nil
	}

	counts, err := collectWithForcedPlan(ctx, s, tx, s.sql(redrivableOf(group)), []any{group.Tenant, group.Name}, pgx.RowTo[int])
	if err != nil {
		return details, err
	}
	return details.WithCount("failedJobs", counts[0]), nil
}

// Groups have no index in the audit log, so this reads the entries around the job's end, whose ID is $3. A cancelled job ended
// with its group's sweep, which the nearest cancellation started. A failed job ($5) was withdrawn by the next one.
var groupCancellerSQL = register(`
select o.actor, o.reason
  from ((select * from @operations o where o.id < $3::bigint order by o.id desc limit $4)
        union all
        (select * from @operations o where o.id >= $3::bigint order by o.id limit $4)) o
 where o.group_name = $2 and (o.what = 'cancel_group' and o.tenant = $1 or o.what = 'cancel_group_in_all_tenants')
 order by $5::boolean and o.id < $3::bigint, abs(o.id - $3::bigint) limit 1`)

// GroupCanceller returns who cancelled the group of a finished job. ok is false if the entry is gone or too far from the job's end.
func (s *Store) GroupCanceller(ctx context.Context, pool *pgxpool.Pool, job *Job) (by notifyqtype.Operation, ok bool, err error) {
	args := []any{job.Tenant, job.Group, job.FinishedAt.UnixMicro() << operationTimeShift, AuditScan, job.Status != notifyqtype.StatusCancelled}
	found, err := collectWithForcedPlan(ctx, s, pool, s.sql(groupCancellerSQL), args, pgx.RowToStructByPos[notifyqtype.Operation])
	if err != nil {
		return notifyqtype.Operation{}, false, err
	}
	if len(found) == 0 {
		return notifyqtype.Operation{}, false, nil
	}
	return found[0], true, nil
}
