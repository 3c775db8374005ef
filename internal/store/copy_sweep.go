package store

// This file applies an operator's decision to the work that came with a copy of the database; see copies.go.

import (
	"context"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/notifyq/notifyq/notifyqtype"
)

var decideCopySQL = register(`
update @database_origins o set decision = $1, sweep_after = ` + firstID + ` where o.copied_at is not null`)

// DecideCopy stores and audits a decision, and sweeps the first batch. It reports false, and changes nothing, if the database is
// no copy. tx must be a transaction.
func (s *Store) DecideCopy(ctx context.Context, tx Querier, decision CopyDecision, by notifyqtype.Operation) (isCopy bool, err error) {
	if _, err := s.checkRestored(ctx, tx); err != nil {
		return false, err
	}

	origin, err := s.readLiveOrigin(ctx, tx)
	if err != nil {
		return false, err
	}

	if origin.Foreign {
		if _, err := s.recordOrigin(ctx, tx); err != nil {
			return false, err
		}
	}

	decided, err := tx.Exec(ctx, s.sql(decideCopySQL), string(decision))
	if err != nil {
		return false, err
	}
	if decided.RowsAffected() == 0 {
		return false, nil
	}

	if err := s.Audit(ctx, tx, AuditRecord{What: string(decision) + "_copy", By: by, Affected: 1}); err != nil {
		return false, err
	}

	_, err = s.sweepCopy(ctx, tx)
	return true, err
}

var (
	copyNeedsSweepSQL = register(`
select (select true from @database_origins o where o.sweep_after is not null order by o.database_oid, o.table_oid limit 1) is not null`)

	lockCopySweepSQL = register(`
select o.copied_at, o.decision, o.sweep_after from @database_origins o where o.sweep_after is not null
 order by o.database_oid, o.table_oid limit 1 for update skip locked`)

	copiedJobsSQL = register(`select q.id from @notification_queue q where q.id > $1::uuid and q.id < $2::uuid order by q.id limit $3`)

	// refundHoldsSQL takes the new due time as the end of the hold.
	wakeCopiedJobsSQL = register(`
with held as materialized (
    select q.id from @notification_queue q
     where q.id = any($1::uuid[]) and q.status + 0 = {pending} and q.waits_for = '` + WaitsForCopy + `' order by q.id for update
)
update @notification_queue q set next_attempt_at = statement_timestamp(), updated_at = statement_timestamp(), waits_for = null
  from held where q.id = any(array[held.id])`)

	wakeCopiedNoticesSQL = register(`
update @notice_requests r set next_attempt_at = statement_timestamp(), postponed = false
  from (select r.id from @notice_requests r where r.ended_at is null and r.postponed and r.next_attempt_at >= 'infinity'
         order by r.next_attempt_at limit $1) held
 where r.id = any(array[held.id])`)

	wakeCopiedDeliveriesSQL = register(`
update @webhook_deliveries e set next_attempt_at = statement_timestamp()
  from (select e.id from @webhook_deliveries e where e.published_at is null and e.parked_at is null and e.next_attempt_at >= 'infinity'
         order by e.next_attempt_at, e.id limit $1) held
 where e.id = any(array[held.id])`)

	continueCopySweepSQL = register(`update @database_origins o set sweep_after = $1::uuid where o.sweep_after is not null`)

	// A cancellation stays, so that no redrive or resend can bring the work back.
	endCopySweepSQL = register(`
update @database_origins o set sweep_after = null, decision = nullif(o.decision, 'release'), copied_at = case when o.decision = 'cancel' then o.copied_at end
 where o.sweep_after is not null`)
)

// CopySwept is the result of one batch of a decision.
type CopySwept struct {
	Woken int // jobs, notice requests and deliveries
	More  bool
}

// SweepCopy applies a decision to the next batch of work. It does nothing while another transaction does that.
func (s *Store) SweepCopy(ctx context.Context, pool *pgxpool.Pool) (done CopySwept, err error) {
	err = InTx(ctx, pool, func(tx Querier) (err error) {
		done, err = s.sweepCopy(ctx, tx)
		return err
	})
	return done, err
}

type copySweep struct {
	copiedAt time.Time
	decision CopyDecision
	after    uuid.UUID
}

func scanCopySweep(row pgx.CollectableRow) (copySweep, error) {
	var sweep copySweep
	err := row.Scan(timeScanner{&sweep.copiedAt}, (*string)(&sweep.decision), (*[16]byte)(&sweep.after))
	return sweep, err
}

// sweepCopy makes notice requests and deliveries due after either decision, which their next claim applies.
func (s *Store) sweepCopy(ctx context.Context, tx Querier) (CopySwept, error) {
	locked, err := collect(ctx, tx, s.sql(lockCopySweepSQL), nil, scanCopySweep)
	if err != nil {
		return CopySwept{}, err
	}
	if len(locked) == 0 {
		return CopySwept{}, nil
	}
	sweep := locked[0]

	args := []any{pgUUID(sweep.after), pgUUID(FirstIDAt(sweep.copiedAt)), sweepBatch}
	jobs, err := collect(ctx, tx, s.sql(copiedJobsSQL), args, pgx.RowTo[uuid.UUID])
	if err != nil {
		return CopySwept{}, err
	}
	if len(jobs) > 0 {
		sweep.after = jobs[len(jobs)-1]
	}

	done := CopySwept{More: len(jobs) == sweepBatch}
	if sweep.decision == CancelCopy {
		_, err = tx.Exec(ctx, s.sql(cancelJobsSQL), uuids(jobs), notifyqtype.ReasonCopied)
	} else {
		err = done.wake(ctx, tx, s.sql(wakeCopiedJobsSQL), uuids(jobs))
	}
	if err != nil {
		return CopySwept{}, err
	}

	for _, wake := range []statement{wakeCopiedNoticesSQL, wakeCopiedDeliveriesSQL} {
		if err := done.wake(ctx, tx, s.sql(wake), sweepBatch); err != nil {
			return CopySwept{}, err
		}
	}

	if done.More {
		_, err = tx.Exec(ctx, s.sql(continueCopySweepSQL), pgUUID(sweep.after))
	} else {
		_, err = tx.Exec(ctx, s.sql(endCopySweepSQL))
	}
	return done, err
}

// wake runs a statement that makes up to one batch of rows due.
func (c *CopySwept) wake(ctx context.Context, tx Querier, sql string, args ...any) error {
	tag, err := tx.Exec(ctx, sql, args...)
	if err != nil {
		return err
	}

	woken := int(tag.RowsAffected())
	c.Woken += woken
	c.More = c.More || woken == sweepBatch
	return nil
}
