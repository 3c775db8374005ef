package store

import (
	"context"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/internal/test/dbtest"
)

// Maintenance keeps running on an idle system, and must not write.
func TestPruningNoOutcomesTakesNoTransactionID(t *testing.T) {
	t.Parallel()
	db := dbtest.New(t)
	s := newStore(db.Schema, Guards{})
	_, err := db.Pool.Exec(t.Context(), `insert into `+db.Schema+`.outcome_minutes (worker, outcome, channel, count, late_total, late_most)
		values (gen_random_uuid(), 2, 'EMAIL', 1, '1 s', '1 s')`)
	require.NoError(t, err)
	tx, err := db.Pool.Begin(t.Context())
	require.NoError(t, err)
	defer func() { _ = tx.Rollback(context.WithoutCancel(t.Context())) }()
	var none bool
	_, err = tx.Exec(t.Context(), s.sql(pruneOutcomesSQL), 500)
	require.NoError(t, err)
	require.NoError(t, tx.QueryRow(t.Context(), `select pg_current_xact_id_if_assigned() is null`).Scan(&none))
	require.True(t, none)
}
