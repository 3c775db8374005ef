package store

import (
	"context"
	"crypto/rand"
	"encoding/hex"
	"math"
	"slices"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgtype"
	"github.com/jackc/pgx/v5/pgxpool"
)

// insertOneTemplate is insertTemplate for one job in a caller's transaction. Starting a statement costs more than inserting a
// row, so this one has as few parts as possible. Its counts are in functions, which force their plans. The caller's session
// could otherwise keep a sequential scan that it chose while a table was small.
const insertOneTemplate = `
with i as {materialized} (
    select (p.prefix || $1::text)::uuid as id, coalesce($2::timestamptz, statement_timestamp() + $3::bigint * interval '1 microsecond') as due_at,
           j.*, {subqueue} as subqueue
      from ` + idPrefixSQL + `, (select {scalars}) j
), fresh as (
    insert into @notifications as n (id, scheduled_at, created_at, legacy, {columns})
    select id, due_at, statement_timestamp(), null::boolean, {columns} from i
     where {fault} = 0{limits}
    on conflict (tenant, idempotency_key) do nothing
    returning n.id, n.tenant, n.channel, n.priority, n.scheduled_at, n.expires_at, n.max_attempts, n.on_ambiguous, n.created_at{options}
)
insert into @notification_queue (id, tenant, channel, priority, next_attempt_at, expires_at, max_attempts, on_ambiguous, updated_at, subqueue)
select id, tenant, channel, priority, greatest(scheduled_at, created_at){window}, expires_at, max_attempts, on_ambiguous, created_at, {its subqueue}
  from fresh
returning id, updated_at, subqueue, ` + transactionSQL

// insertKind is what a single job needs from its statement.
type insertKind struct {
	tenant     bool
	hasOptions bool
}

var insertOneSQL = func() map[insertKind]statement {
	all := make(map[insertKind]statement)
	for _, kind := range []insertKind{{false, false}, {true, false}, {false, true}, {true, true}} {
		c := newJobColumns
		limits := ""
		parts := []string{
			"{materialized}", "not materialized",
			"{subqueue}", "$5::text",
			"{its subqueue}", "''",
			"{options}", "",
			"{window}", "",
		}

		if kind.tenant {
			limits = ` and ($4::boolean or ` + withinLimitsSQL + `)`
		}

		if kind.hasOptions {
			c = jobWithOptionsColumns
			parts = []string{
				"{materialized}", "materialized", // the group is counted before the insert
				"{subqueue}", `coalesce($5::text, @group_subqueue(j.tenant, j.group_name))`,
				"{its subqueue}", `(select subqueue || ` + hookSuffixesSQL + ` from i n)`,
				"{options}", ", n.digest_window_us, n.transit_us",
				"{window}", digestWindowSQL,
			}
		}

		all[kind] = register(insertOneTemplate, slices.Concat(parts, c.placeholders(6), []string{
			"{limits}", limits,
			"{wanted}", "coalesce(l.backlog_reserve, 0) + 2",
			"{fault}", faultOf,
			"{checked}", "$4::boolean",
		})...)
	}

	return all
}()

// InsertChecksLimits reports whether Insert stores the jobs without LimitsChecked if they are within their tenants' limits.
// Citus cannot call the necessary function from an insert.
func (s *Store) InsertChecksLimits(jobs []NewJob) bool {
	return len(jobs) == 1 && !jobs[0].NeedsLimitsChecked && !s.onCitus()
}

func (s *Store) insertOne(ctx context.Context, q Querier, jobs []NewJob, index int) ([]Inserted, error) {
	out := make([]Inserted, index+1)
	result := &out[index]
	var subqueue string

	sql, args := s.insertOneStatement(jobs, index)

	err := query(ctx, q, sql, args, func(rows pgx.Rows) error {
		_, err := pgx.ForEachRow(rows, []any{(*[16]byte)(&result.ID), &result.CreatedAt, &subqueue, &result.Transaction}, func() error {
			result.setTimes(&jobs[0])
			s.largeGroups.remember(&jobs[0], subqueue)
			return nil
		})
		return err
	})
	return out, err
}

func (s *Store) insertOneStatement(jobs []NewJob, index int) (sql string, args []any) {
	job := &jobs[0]
	jobCols := newJobColumns
	if job.HasOptions() {
		jobCols = jobWithOptionsColumns
	}

	kind := insertKind{tenant: job.Tenant != "", hasOptions: job.HasOptions()}
	subqueue := s.largeGroups.subqueue(job)
	args = jobCols.scalarArgs(job, newIDTail(job, index), optionalTime(job.storedSendAt()), micros(job.Delay), job.LimitsChecked, subqueue)
	return s.sql(insertOneSQL[kind]), args
}

// Citus plans a statement with CTEs on every call, and copies their results between servers. It only forwards an
// INSERT … VALUES, so these statements together cost the coordinator a fraction of insertOneTemplate.
var (
	beforeValuesSQL = register(beforeValuesTemplate, "{subqueue}", "$1::text")
	// This is separate, so that a role that uses no groups needs no privilege on the function.
	beforeGroupValuesSQL = register(beforeValuesTemplate, "{subqueue}", "@group_subqueue($1::text, $2::text)")

	isLimitedSQL = register(`select true from @tenant_limits where tenant in ('', $1::text) and (backlog > 0 or horizon_us > 0)`)

	jobValuesSQL            = register(jobValuesTemplate, newJobColumns.placeholders(4)...)
	jobWithOptionsValuesSQL = register(jobValuesTemplate, jobWithOptionsColumns.placeholders(4)...)
	queueValuesSQL          = register(`
insert into @notification_queue (id, next_attempt_at, updated_at, expires_at, subqueue, {columns})
values ($1::uuid, $2::timestamptz, $3::timestamptz, $4::timestamptz, $5::text, {parameters})`, uniformJobColumns.placeholders(6)...)
)

const beforeValuesTemplate = `
select statement_timestamp(), {subqueue}, starts_with(current_setting('datestyle'), 'ISO'), ` + transactionSQL

const jobValuesTemplate = `
insert into @notifications (id, scheduled_at, created_at, legacy, {columns}) values ($1::uuid, $2::timestamptz, $3::timestamptz, null, {parameters})
on conflict (tenant, idempotency_key) do nothing returning 1`

// insertValues is insertOne for Citus. Like insertTemplate, it stores nothing if the tenant's limits must be checked first.
func (s *Store) insertValues(ctx context.Context, q Querier, job *NewJob, index int) ([]Inserted, error) {
	out := make([]Inserted, index+1)

	if job.Tenant != "" && !job.LimitsChecked {
		limits, err := collect(ctx, q, s.sql(isLimitedSQL), []any{job.Tenant}, pgx.RowTo[bool])
		if err != nil {
			return nil, err
		}
		if len(limits) > 0 {
			return out, nil
		}
	}

	// Read the database's clock and the job's subqueue. The group is counted only if its subqueue is unknown.
	before := beforeGroupValuesSQL
	args := []any{job.Tenant, job.Group}
	if known := s.largeGroups.subqueue(job); known.Valid {
		before = beforeValuesSQL
		args = []any{known}
	}

	var result Inserted
	var subqueue string
	var isoDates bool
	err := query(ctx, q, s.sql(before), args, func(rows pgx.Rows) error {
		return scanOptional(rows, &result.CreatedAt, &subqueue, &isoDates, &result.Transaction)
	})
	if err != nil {
		return nil, err
	}

	// Citus sends parameters as text, and the node would misread our times in another date style.
	if !isoDates {
		return s.insertBatch(ctx, q, []NewJob{*job}, []int{index})
	}

	limits := SchedulingLimits{Now: result.CreatedAt, Horizon: 8760 * time.Hour} // as in faultOf
	if job.LimitsChecked {
		limits.Horizon = math.MaxInt64
	}
	if limits.Fault(job) != 0 {
		return out, nil
	}

	// Compute the times and the ID, as insertTemplate does in SQL.
	result.setTimes(job)
	result.ID = FirstIDAt(result.CreatedAt)
	_, _ = hex.Decode(result.ID[8:], []byte(newIDTail(job, index))) // it is valid

	inserted, err := s.insertJobRows(ctx, q, job, &result, subqueue)
	if err != nil {
		return nil, err
	}
	if inserted {
		out[index] = result
	}
	return out, nil
}

// insertJobRows stores the notification and the queue row for insertValues. It reports false if the job's key is taken.
func (s *Store) insertJobRows(ctx context.Context, q Querier, job *NewJob, result *Inserted, subqueue string) (bool, error) {
	st := jobValuesSQL
	jobCols := newJobColumns
	if job.HasOptions() {
		st = jobWithOptionsValuesSQL
		jobCols = jobWithOptionsColumns
	}

	jobArgs := jobCols.scalarArgs(job, pgUUID(result.ID), result.ScheduledAt, result.CreatedAt)
	stored, err := collect(ctx, q, s.sql(st), jobArgs, pgx.RowTo[int])
	inserted := len(stored) > 0
	interrupted := err != nil && ctx.Err() != nil && Code(err) == ""

	// A cancellation between the two inserts would leave half a job in a transaction that can still commit.
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), time.Minute)
	defer cancel()

	// database/sql also reports a cancellation that came after the statement, so check whether the row was stored.
	if interrupted {
		found, readErr := s.ReadBack(ctx, q, []NewJob{*job})
		if readErr == nil && found[0].ID == result.ID {
			inserted = true
		}
	}
	if !inserted {
		return false, err
	}

	queueArgs := uniformJobColumns.scalarArgs(job,
		pgUUID(result.ID),
		result.NextAttemptAt,
		result.CreatedAt,
		optionalTime(job.ExpiresAt),
		job.Hooks().AppendTo(subqueue),
	)
	_, err = collect(ctx, q, s.sql(queueValuesSQL), queueArgs, pgx.RowTo[int])
	s.largeGroups.remember(job, subqueue)
	return true, err
}

func newIDTail(job *NewJob, index int) string {
	var random [idRandomBytes]byte
	_, _ = rand.Read(random[:]) // never fails
	job.applyTail(random[:])
	return idTail(index, random[:])
}

// maxLargeGroups bounds the memory of largeGroups.
const maxLargeGroups = 10_000

// largeGroups remembers the subqueues of large groups, which saves counting 100 jobs for each new one. A group that has shrunk
// keeps its subqueue, which does no harm.
type largeGroups struct {
	mu        sync.Mutex
	subqueues map[GroupKey]string
}

// subqueue returns a job's subqueue, or NULL if its group must be counted.
func (g *largeGroups) subqueue(j *NewJob) pgtype.Text {
	if j.Group == "" {
		return text("")
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	return optionalText(g.subqueues[GroupKey{Tenant: j.Tenant, Name: j.Group}])
}

func (g *largeGroups) remember(j *NewJob, subqueue string) {
	subqueue, _ = SplitScope(subqueue)
	if subqueue == "" {
		return
	}

	g.mu.Lock()
	defer g.mu.Unlock()

	if g.subqueues == nil || len(g.subqueues) >= maxLargeGroups {
		g.subqueues = make(map[GroupKey]string)
	}

	g.subqueues[GroupKey{Tenant: j.Tenant, Name: j.Group}] = subqueue
}

// transactionSQL is the ID of the top-level transaction. A bigint works with every driver.
const transactionSQL = `pg_current_xact_id()::text::bigint`

var endedTransactionsSQL = register(`
select x, status is distinct from 'aborted' from unnest($1::bigint[]) x, pg_xact_status(x::text::xid8) status
 where status is distinct from 'in progress'`)

// EndedTransactions returns those of the transactions that have ended, and whether one of them has committed.
func (s *Store) EndedTransactions(
	ctx context.Context, pool *pgxpool.Pool, ids []int64,
) (ended []int64, anyCommitted bool, err error) {
	err = query(ctx, pool, s.sql(endedTransactionsSQL), []any{ids}, func(rows pgx.Rows) error {
		var id int64
		var committed bool
		_, err := pgx.ForEachRow(rows, []any{&id, &committed}, func() error {
			ended = append(ended, id)
			anyCommitted = anyCommitted || committed
			return nil
		})
		return err
	})
	return ended, anyCommitted, err
}
