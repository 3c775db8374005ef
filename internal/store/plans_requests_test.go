package store

import (
	"testing"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/internal/test/level"
)

// finished_jobs is usually empty when it is analyzed, so the plans must also hold with such statistics.
func TestSystemPlansOfRequests(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	p := newPlanTables(t)
	p.analyze(t)
	p.fillEmpty(t, smallRows)
	p.exec(t, `update @notifications set digest_size = 2 where idempotency_key like '%01'`)
	p.exec(t, `insert into @finished_jobs select id, finished_at from @notification_outcomes`)
	rows, _ := p.pool.Query(t.Context(), p.store.expand(`select * from @finished_jobs order by job_id desc limit $1`), planBatch)
	jobs, err := pgx.CollectRows(rows, func(row pgx.CollectableRow) (j finishedJob, err error) { return j, row.Scan(&j.ID, &j.At) })
	require.NoError(t, err)
	var ids []uuid.UUID
	for _, j := range jobs {
		ids = append(ids, j.ID)
	}

	const finished, notifications = "finished_jobs_pkey", "notifications_pkey"
	sql, request := p.store.sql, []string{notifications, "notification_outcomes_pkey", "notification_attempts_pkey"}
	plans := map[string]planned{
		"read":   {sql: sql(requestsSQL), args: []any{uuids(ids)}, reads: request, sorts: 1},
		"state":  {sql: sql(requestEventsStateSQL), args: []any{planBatch}, reads: []string{finished, "worker_options_pkey"}},
		"lock":   {sql: sql(lockRequestsSQL), args: []any{uuids(ids)}, reads: []string{notifications}},
		"change": {sql: sql(changeOutcomesSQL), args: []any{uuids(ids)}, reads: request, sorts: 1},
		"delete": {sql: sql(deleteFinishedSQL), args: finishedColumns.args(jobs), reads: []string{finished}},
		"drop":   {sql: sql(dropFinishedSQL), args: []any{planBatch}, reads: []string{finished, "worker_options_pkey"}},
		"take": {
			sql: sql(takeFinishedSQL), args: []any{pgUUID(anID), planBatch}, sorts: 1, reads: []string{finished, notifications, "notifications_digested"},
		},
	}
	p.check(t, "analyzed empty", plans)
	p.analyze(t)
	p.check(t, "analyzed", plans)
}
