package store

import (
	"testing"

	"github.com/stretchr/testify/require"
)

// rowsRead returns how many rows of the tables do reads, in a transaction that is rolled back. Unlike EXPLAIN, it sees
// into functions.
func (p *planTables) rowsRead(t *testing.T, tables []string, do func(q Querier) error) int {
	t.Helper()
	tx, err := p.pool.Begin(t.Context())
	require.NoError(t, err)
	defer func() { _ = tx.Rollback(t.Context()) }()
	count := func() (n int) {
		require.NoError(t, tx.QueryRow(t.Context(), `
			select sum(seq_tup_read + idx_tup_fetch) from pg_stat_xact_user_tables where relname = any($1)`, tables).Scan(&n))
		return n
	}
	before := count()
	_, err = tx.Exec(t.Context(), pinSQL)
	require.NoError(t, err)
	require.NoError(t, do(tx))
	return count() - before
}

func TestErasureReadsOnlyTheReasonsThatNameTheRecipient(t *testing.T) {
	t.Parallel()
	p := newPlanTables(t)
	p.analyze(t)
	p.exec(t, `
		with reasons as (
			select 'user' || i || chr(64) || 'example.test, 0171 ' || 1000000 + 7919 * i || ', id_' || i as reason from generate_series(1, 200) i
		), audit as (
			insert into @operations (what, tenant, actor, reason) select 'erase', 'a', '', reason from reasons
		), redrive as (
			insert into @redrives (id, tenant, per_second, total, status, more, state, actor, reason)
			select gen_random_uuid(), 'a', 1, 0, 3, false, 'running', '', reason from reasons
		)
		insert into @notification_outcomes (id, tenant, status, finished_at, attempt_count, max_attempts, reason)
		select gen_random_uuid(), 'a', 5, now(), 0, 4, reason from reasons`)
	tables := []string{"operations", "redrives", "notification_outcomes"}
	for _, stage := range []string{"statistics of nothing", "analyzed"} {
		for _, spelling := range []string{"user7@example.test", "01711055433", "id_17"} {
			for _, tenant := range []*string{nil, new("a")} {
				read := p.rowsRead(t, tables, func(q Querier) error {
					return p.store.RecordErasure(t.Context(), q, []string{spelling}, tenant, By{}, 0)
				})
				require.Equal(t, len(tables), read, "%s, %s", stage, spelling)
			}
		}
		p.analyze(t)
	}
}
