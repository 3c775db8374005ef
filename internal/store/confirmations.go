package store

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
)

// An operator confirms an action on a page that shows the state as of some time. The functions here keep the action from
// anything that has changed since. Each Lock function holds its lock until the transaction ends, so only one of two concurrent
// confirmations passes.

var (
	// ErrStale means that the subject of an action has changed since it was shown.
	ErrStale = errors.New("the state has changed since it was shown")
	// ErrNoEffect means that a confirmed action has nothing left to do.
	ErrNoEffect = errors.New("the action has no effect")
)

var (
	lockUnchangedOutcomeSQL = register(`
select true from @notification_outcomes o
 where o.id = $1 and ($2::text is null or greatest(o.tenant) = $2) and o.finished_at <= $3 for update`)

	lockUnchangedRedriveSQL = register(`
select true from @redrives r
 where r.id = $1 and ($2::text is null or greatest(r.owner) = $2) and r.changed_at <= $3 for update`)
)

// LockFinishedJob returns ErrStale unless the job had finished by asOf, and was not redriven since. A zero asOf skips the check.
func (s *Store) LockFinishedJob(ctx context.Context, tx Querier, id uuid.UUID, tenant *string, asOf time.Time) error {
	return s.lockUnchanged(ctx, tx, lockUnchangedOutcomeSQL, id, tenant, asOf)
}

// LockRedrive is like LockFinishedJob, for a redrive that nobody has paused, resumed or cancelled since asOf.
func (s *Store) LockRedrive(ctx context.Context, tx Querier, id uuid.UUID, owner *string, asOf time.Time) error {
	return s.lockUnchanged(ctx, tx, lockUnchangedRedriveSQL, id, owner, asOf)
}

func (s *Store) lockUnchanged(ctx context.Context, tx Querier, st statement, id uuid.UUID, tenant *string, asOf time.Time) error {
	if asOf.IsZero() {
		return nil
	}

	found, err := collectWithForcedPlan(ctx, s, tx, s.sql(st), []any{pgUUID(id), tenant, asOf}, pgx.RowTo[bool])
	if err != nil {
		return err
	}
	if len(found) == 0 {
		return ErrStale
	}
	return nil
}

var (
	lockQueuedJobSQL = register(`
select true from @notification_queue q where q.id = $1 and ($2::text is null or greatest(q.tenant) = $2) for update`)

	sentNowSinceSQL = register(`select true from @operations o where o.job_id = $1 and o.id > $2 and o.what = 'send_now' limit 1`)
)

// LockUnfinishedJob returns ErrStale if the job has finished, or if SendNow was called for it since asOf. Workers' retries and
// deferrals do not count. A zero asOf skips the check.
func (s *Store) LockUnfinishedJob(ctx context.Context, tx Querier, id uuid.UUID, tenant *string, asOf time.Time) error {
	if asOf.IsZero() {
		return nil
	}

	queued, err := collectWithForcedPlan(ctx, s, tx, s.sql(lockQueuedJobSQL), []any{pgUUID(id), tenant}, pgx.RowTo[bool])
	if err != nil {
		return err
	}

	// A second statement sees the entry of a call that held the lock.
	args := []any{pgUUID(id), asOf.UnixMicro() << operationTimeShift}
	repeated, err := collectWithForcedPlan(ctx, s, tx, s.sql(sentNowSinceSQL), args, pgx.RowTo[bool])
	if err != nil {
		return err
	}

	if len(queued) == 0 || len(repeated) > 0 {
		return ErrStale
	}
	return nil
}

var groupTimesSQL = register(`select g.paused_at, g.held_until from @groups g where g.tenant = $1 and g.name = $2`)

// A bulk cancellation of a tenant's pending jobs sets cancelled_at too, so the audit log must confirm it. The condition isfinite
// selects operations_tenant.
var groupCancelledSinceSQL = register(`
select true from @groups g
 where g.tenant = any(array[$1::text, chr(10)]) and g.name = $2 and g.cancelled_at > $3
   and (g.tenant = chr(10) or (
           select true from @operations o
            where o.tenant = any(array[$1::text]) and isfinite(o.at) and o.id > $4 and o.what = 'cancel_group' and o.group_name = $2
            order by o.tenant, o.id limit 1))`)

// LockGroupFor returns ErrNoEffect or ErrStale if the action would repeat or undo a change since asOf. A zero asOf skips the check.
func (s *Store) LockGroupFor(ctx context.Context, tx Querier, group GroupKey, action GroupAction, asOf time.Time) error {
	if asOf.IsZero() {
		return nil
	}
	if err := s.LockGroup(ctx, tx, group); err != nil {
		return err
	}

	if action == CancelGroup {
		args := []any{group.Tenant, group.Name, asOf, asOf.UnixMicro() << operationTimeShift}
		repeated, err := collectWithForcedPlan(ctx, s, tx, s.sql(groupCancelledSinceSQL), args, pgx.RowTo[bool])
		if err != nil {
			return err
		}
		if len(repeated) > 0 {
			return ErrNoEffect
		}
		return nil
	}

	var pausedAt, pauseEndedAt time.Time
	row := tx.QueryRow(ctx, s.sql(groupTimesSQL), group.Tenant, group.Name)
	if err := row.Scan(timeScanner{&pausedAt}, timeScanner{&pauseEndedAt}); err != nil {
		return err
	}

	switch {
	case action == PauseGroup && !pausedAt.IsZero(), action == ResumeGroup && pausedAt.IsZero():
		return ErrNoEffect
	case action == PauseGroup && pauseEndedAt.After(asOf), action == ResumeGroup && pausedAt.After(asOf):
		return ErrStale
	}
	return nil
}

// Only an insert can lock a channel that has no row yet.
var lockChannelPauseSQL = register(`
insert into @channel_states as c (channel) values ($1)
on conflict (channel) do update set paused_at = c.paused_at
returning c.paused_at, c.resumed_at`)

// LockChannelPause is like LockGroupFor, for pausing or resuming a channel.
func (s *Store) LockChannelPause(ctx context.Context, tx Querier, channel string, paused bool, asOf time.Time) error {
	if asOf.IsZero() {
		return nil
	}

	var pausedAt, resumedAt time.Time
	if err := tx.QueryRow(ctx, s.sql(lockChannelPauseSQL), channel).Scan(timeScanner{&pausedAt}, timeScanner{&resumedAt}); err != nil {
		return err
	}

	wasPaused := !pausedAt.IsZero()
	switch {
	case paused == wasPaused:
		return ErrNoEffect
	case pausedAt.After(asOf), resumedAt.After(asOf):
		return ErrStale
	}
	return nil
}

// The limits' updated_at also moves with other changes. The condition isfinite selects operations_tenant.
var tenantPausedSinceSQL = register(`
select true from @operations o
 where o.tenant = any(array[$1::text]) and isfinite(o.at) and o.id > $2 and o.what in ('pause_tenant', 'resume_tenant')
 order by o.tenant, o.id limit 1`)

// CheckTenantPause is like LockChannelPause, for the row that LockTenantLimits has returned.
func (s *Store) CheckTenantPause(ctx context.Context, tx Querier, locked TenantLimits, paused bool, asOf time.Time) error {
	if asOf.IsZero() {
		return nil
	}
	if paused == locked.Paused() {
		return ErrNoEffect
	}

	args := []any{locked.Tenant, asOf.UnixMicro() << operationTimeShift}
	changed, err := collectWithForcedPlan(ctx, s, tx, s.sql(tenantPausedSinceSQL), args, pgx.RowTo[bool])
	if err != nil {
		return err
	}
	if len(changed) > 0 {
		return ErrStale
	}
	return nil
}

var lockRedriveStartsSQL = register(`select pg_advisory_xact_lock(hashtextextended('@ start a redrive', 0))`)

// The ID bounds the scan. It has the start's time, rounded to a millisecond.
var redrivesSinceSQL = register(`
select ` + redriveColumns + ` from @redrives r
 where r.id >= $2 and r.started_at >= $3 and ($1::text is null or greatest(r.owner) = $1) order by r.id`)

// LockRedriveStart returns ErrStale if a redrive that may have the same jobs was started since asOf. It returns ErrNoEffect if no
// job is left. A zero asOf skips the check.
func (s *Store) LockRedriveStart(ctx context.Context, tx Querier, redrive *Redrive, asOf time.Time) error {
	if asOf.IsZero() {
		return nil
	}
	if _, err := tx.Exec(ctx, s.sql(lockRedriveStartsSQL)); err != nil {
		return err
	}

	args := []any{redrive.Owner, pgUUID(FirstIDAt(asOf.Add(-time.Second))), asOf}
	started, err := collectWithForcedPlan(ctx, s, tx, s.sql(redrivesSinceSQL), args, func(row pgx.CollectableRow) (Redrive, error) {
		return readRedrive(row)
	})
	if err != nil {
		return err
	}

	for i := range started {
		if _, overlaps := started[i].Overlap(redrive.Choice); overlaps {
			return ErrStale
		}
	}

	if redrive.Total == 0 && !redrive.More {
		return ErrNoEffect
	}
	return nil
}

// Overlap narrows c to the jobs that the redrive selects too. ok is false if the filters exclude each other. Of two different
// recipients or parts of an error, only one remains.
func (r *Redrive) Overlap(c Choice) (both Choice, ok bool) {
	differ := func(a, b string) bool { return a != "" && b != "" && a != b }
	otherTenant := r.Tenant != nil && c.Tenant != nil && *r.Tenant != *c.Tenant
	if r.Status != c.Status || otherTenant || differ(r.Channel, c.Channel) || differ(r.Kind, c.Kind) {
		return Choice{}, false
	}

	c.Tenant = cmp.Or(c.Tenant, r.Tenant)
	c.Channel = cmp.Or(c.Channel, r.Channel)
	c.Kind = cmp.Or(c.Kind, r.Kind)
	c.Contains = cmp.Or(r.Contains, c.Contains)
	if r.RecipientKeys != nil {
		c.RecipientKeys = r.RecipientKeys
	}

	finished := Period{Since: c.Since, Until: c.Before}.within(Period{Since: r.Since, Until: r.Before}).within(Period{Until: r.StartedAt})
	c.Since = finished.Since
	c.Before = finished.Until
	c.Created = c.Created.within(r.Created)
	return c, !finished.isEmpty() && !c.Created.isEmpty()
}

// within returns the part of p that is in other.
func (p Period) within(other Period) Period {
	if other.Since.After(p.Since) {
		p.Since = other.Since
	}
	if p.Until.IsZero() || (!other.Until.IsZero() && other.Until.Before(p.Until)) {
		p.Until = other.Until
	}
	return p
}

func (p Period) isEmpty() bool { return !p.Until.IsZero() && !p.Until.After(p.Since) }

// Returns the jobs that have an attempt that ended after $2: whether it ran at that time, and the error before it.
var attemptedSinceSQL = register(`
select j.id, later.started_at <= $2, coalesce(left(earlier.error, $3::integer), ''), coalesce(earlier.error_code, '')
  from unnest($1::uuid[]) j(id)
 cross join lateral (select a.started_at from @notification_attempts a where a.id = j.id and a.ended_at > $2
                      order by a.redrive_count, a.number limit 1) later
  left join lateral (select a.error, a.error_code from @notification_attempts a where a.id = j.id and a.ended_at <= $2
                      order by a.redrive_count desc, a.number desc limit 1) earlier on true`)

// PendingAsOf removes from pending jobs those that were not pending at asOf, or did not match the filter then.
func (s *Store) PendingAsOf(ctx context.Context, pool *pgxpool.Pool, jobs []Job, filter ErrorFilter, asOf time.Time) ([]Job, error) {
	if asOf.IsZero() || len(jobs) == 0 {
		return jobs, nil
	}

	ids := make([]uuid.UUID, len(jobs))
	for i := range jobs {
		ids[i] = jobs[i].ID
	}

	later := map[uuid.UUID]bool{}
	err := poolRead(ctx, pool, func(b *pgx.Batch) {
		queueForEachRow(b, s.sql(attemptedSinceSQL), []any{uuids(ids), asOf, ErrorLength}, func(row pgx.CollectableRow) error {
			var id uuid.UUID
			var inFlight bool
			var text, code string
			if err := row.Scan((*[16]byte)(&id), &inFlight, &text, &code); err != nil {
				return err
			}

			later[id] = inFlight || !filter.matches(text, code)
			return nil
		})
	})
	if err != nil {
		return nil, err
	}

	return slices.DeleteFunc(jobs, func(j Job) bool { return later[j.ID] || j.LastRedrivenAt.After(asOf) }), nil
}
