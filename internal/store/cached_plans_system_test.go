package store

import (
	"database/sql"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/jackc/pgx/v5/stdlib"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/internal/test/level"
)

// A session caches a plan after five executions, and keeps it until the next ANALYZE.
func TestSystemPlansCachedOnAnEmptyTableDoNotScanIt(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	const rows = 2000
	p := newPlanTables(t)
	p.analyze(t)
	cfg := p.pool.Config()
	cfg.MaxConns = 1
	session := must(pgxpool.NewWithConfig(t.Context(), cfg))
	defer session.Close()
	db := sql.OpenDB(stdlib.GetConnector(*cfg.ConnConfig))
	defer db.Close()
	db.SetMaxOpenConns(1)
	batch := func() []NewJob {
		jobs := []NewJob{aJob(), aJob()}
		jobs[0].Group = uuid.NewString()
		return jobs
	}
	value := func(q Querier, text string) (v string) {
		require.NoError(t, q.QueryRow(t.Context(), text).Scan(&v))
		return v
	}
	// schedule returns how many rows and index entries it read.
	schedule := func(q Querier) (read int) {
		const settings = `select string_agg(setting, ' ' order by name) from pg_settings where category like 'Query Tuning%'`
		count := func() (n int) {
			require.NoError(t, q.QueryRow(t.Context(), `select sum(pg_stat_get_xact_tuples_returned(oid))::int from pg_class
				where relnamespace = 'notifyq'::regnamespace and relname like 'notifications%'`).Scan(&n))
			return n
		}
		must(q.Exec(t.Context(), `set local enable_mergejoin = off`))
		theirs := value(q, settings)
		before := count()
		jobs := batch()
		inserted := must(p.store.Insert(t.Context(), q, jobs, []int{0, 1}))
		require.Equal(t, inserted[1].ID, must(p.store.ReadBack(t.Context(), q, jobs))[1].ID)
		require.Equal(t, theirs, value(q, settings))
		return count() - before
	}
	round := func() {
		require.NoError(t, pgx.BeginFunc(t.Context(), session, func(tx pgx.Tx) error {
			require.Less(t, schedule(tx), rows/4, "pgx")
			return nil
		}))
		tx := must(db.BeginTx(t.Context(), nil))
		defer tx.Rollback()
		require.NoError(t, InSQLTx(t.Context(), tx, func(q Querier) error {
			require.Less(t, schedule(q), rows/4, "database/sql")
			return nil
		}))
		must(p.store.InsertCommitted(t.Context(), session, batch(), []int{0, 1}, Handoff{}, 0))
	}
	for range 7 {
		round()
	}
	p.exec(t, fillTables()["notifications"], 1, rows)
	round()

	var unpinned int // Citus always gets custom plans
	require.NoError(t, session.QueryRow(t.Context(), `select case when `+isCitusSQL+` then generic_plans else custom_plans end
		from pg_prepared_statements where statement = $1`, p.store.sql(insertWithOptionsCommittedSQL)).Scan(&unpinned))
	require.Zero(t, unpinned, "our own transactions pin the plan too")
}

// PostgreSQL plans every execution if the generic plan looks more expensive. For Schedule, that adds half to the latency.
func TestSystemInsertsAreNotPlannedEachTime(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	p := newPlanTables(t)
	cfg := p.pool.Config()
	cfg.MaxConns = 1
	session := must(pgxpool.NewWithConfig(t.Context(), cfg))
	defer session.Close()
	handoff := Handoff{Claimant{Token: uuid.New(), Worker: "w", Lease: time.Minute}, []string{"EMAIL"}}
	for st, handoff := range map[statement]Handoff{insertHandedOffSQL: handoff, insertCommittedSQL: {}} {
		for range 10 {
			must(p.store.InsertCommitted(t.Context(), session, []NewJob{aJob()}, []int{0}, handoff, 0))
		}
		var planned int
		require.NoError(t, session.QueryRow(t.Context(), `select custom_plans from pg_prepared_statements where statement = $1`,
			p.store.sql(st)).Scan(&planned))
		require.LessOrEqual(t, planned, 5, "handoff to %v", handoff.Channels)
	}
}
