package store

import (
	"context"
	"crypto/rand"
	"slices"
	"sync"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgtype"
	"github.com/jackc/pgx/v5/pgxpool"
)

// insertOneTemplate is insertTemplate for one job in a caller's transaction. Starting a statement costs more than inserting a
// row, so this one has as few parts as possible. Its counts are in functions, which pin their plans. The caller's session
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
returning id, updated_at, subqueue`

// insertKind is what a single job needs from its statement.
type insertKind struct{ tenant, gated bool }

var insertOneSQL = func() map[insertKind]statement {
	all := make(map[insertKind]statement)
	for _, kind := range []insertKind{{false, false}, {true, false}, {false, true}, {true, true}} {
		c, limits := newJobColumns, ""
		parts := []string{"{materialized}", "not materialized", "{subqueue}", "$5::text", "{its subqueue}", "''", "{options}", "", "{window}", ""}
		if kind.tenant {
			limits = ` and ($4::boolean or ` + withinLimitsSQL + `)`
		}
		if kind.gated {
			c, parts = gatedJobColumns, []string{
				"{materialized}", "materialized", // the group is counted before the insert
				"{subqueue}", `coalesce($5::text, @group_subqueue(j.tenant, j.group_name))`,
				"{its subqueue}", `(select subqueue || ` + hookMarksSQL + ` from i n)`, "{options}", ", n.digest_window_us", "{window}", digestWindowSQL,
			}
		}
		all[kind] = register(insertOneTemplate, slices.Concat(parts, c.parts(6), []string{
			"{limits}", limits, "{wanted}", "coalesce(l.backlog_reserve, 0) + 2", "{fault}", faultOf, "{checked}", "$4::boolean",
		})...)
	}
	return all
}()

// InsertChecksLimits reports whether Insert stores the jobs without LimitsChecked if they are within their tenants' limits.
// Citus cannot call the necessary function from an insert.
func (s *Store) InsertChecksLimits(jobs []NewJob) bool {
	return len(jobs) == 1 && !jobs[0].NeedsLimitsChecked && s.citusTexts.Load() == nil
}

func (s *Store) insertOne(ctx context.Context, q Querier, jobs []NewJob, index int) ([]Inserted, error) {
	out := make([]Inserted, index+1)
	in, subqueue := &out[index], ""
	sql, args := s.insertOneStatement(jobs, index)
	return out, query(ctx, q, sql, args, func(rows pgx.Rows) error {
		_, err := pgx.ForEachRow(rows, []any{(*[16]byte)(&in.ID), &in.CreatedAt, &subqueue}, func() error {
			in.setTimes(&jobs[0])
			s.largeGroups.note(&jobs[0], subqueue)
			return nil
		})
		return err
	})
}

func (s *Store) insertOneStatement(jobs []NewJob, index int) (sql string, args []any) {
	j, c := &jobs[0], newJobColumns
	if j.Gated() {
		c = gatedJobColumns
	}
	var random [6]byte
	_, _ = rand.Read(random[:]) // never fails
	return s.sql(insertOneSQL[insertKind{j.Tenant != "", j.Gated()}]),
		c.scalarArgs(j, idTail(index, random[:]), optionalTime(j.SendAt), micros(j.Delay), j.LimitsChecked, s.largeGroups.subqueue(j))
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
	return optional(g.subqueues[GroupKey{j.Tenant, j.Group}])
}

func (g *largeGroups) note(j *NewJob, subqueue string) {
	if subqueue, _ = SplitScope(subqueue); subqueue == "" {
		return
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.subqueues == nil || len(g.subqueues) >= maxLargeGroups {
		g.subqueues = make(map[GroupKey]string)
	}
	g.subqueues[GroupKey{j.Tenant, j.Group}] = subqueue
}

var committedSQL = register(`select n.id from @notifications n where n.id = any($1::uuid[])`)

// Committed returns those of the jobs that other sessions can see.
func (s *Store) Committed(ctx context.Context, pool *pgxpool.Pool, ids []uuid.UUID) (found []uuid.UUID, err error) {
	err = pinnedRead(ctx, pool, func(b *pgx.Batch) { b.Queue(s.sql(committedSQL), uuids(ids)).Query(collectIDs(&found)) })
	return found, err
}
