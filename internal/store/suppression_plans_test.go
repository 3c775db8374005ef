package store

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestSuppressionStatementsUseTheirIndexes(t *testing.T) {
	t.Parallel()
	p := newPlanTables(t)
	p.fillEmpty(t, smallRows)
	p.analyze(t)
	p.claim(t)
	hashes, byAddress := []int64{1, 2}, []string{"suppressions_address"}
	p.check(t, "pinned", map[string]planned{
		"look up":        {sql: p.store.sql(suppressionsOfSQL), args: []any{hashes}, reads: byAddress},
		"erase bounces":  {sql: p.store.sql(eraseUndeliverableSQL), args: []any{hashes, "a"}, reads: byAddress},
		"erase opt-outs": {sql: p.store.sql(eraseOptOutsSQL), args: []any{hashes, "a"}, reads: byAddress},
		"erase events":   {sql: p.store.sql(eraseSuppressionEventsSQL), args: []any{[]string{"k"}, "a"}, reads: []string{"outbox_events_recipient"}},
		"by job":         {sql: p.store.sql(suppressedByJobsSQL), args: []any{uuids(p.ids())}, reads: []string{"suppressions_job"}},
		"prune":          {sql: p.store.sql(pruneSuppressionsSQL), args: []any{1, planBatch}, reads: []string{"suppressions_expiry", "suppressions_pkey"}},
	})
}

// Stored hashes cannot be recomputed after an erasure.
func TestSuppressionHashIsStable(t *testing.T) {
	t.Parallel()
	require.Equal(t, int64(-2876613330193408848), (&Secret{1}).Hash("ann@example.com"))
}
