package store

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/internal/test/dbtest"
)

func TestContentStatementsUseTheirIndexes(t *testing.T) {
	t.Parallel()
	p := newPlanTables(t)
	p.fillEmpty(t, smallRows)
	p.analyze(t)
	p.claim(t)
	hashes, ids := []string{"hash"}, uuids(p.ids())
	p.check(t, "pinned", map[string]planned{
		"load":    {sql: p.store.sql(contentsSQL), args: []any{hashes, ""}, reads: []string{"contents_hash"}},
		"share":   {sql: p.store.sql(shareContentsSQL), args: []any{hashes}, reads: []string{"contents_hash"}},
		"scan":    {sql: p.store.sql(scanContentsSQL), args: []any{pgUUID(anID), planBatch}, reads: []string{"contents_pkey"}},
		"of jobs": {sql: p.store.sql(contentsOfSQL), args: []any{ids}, reads: []string{"notifications_pkey"}},
	})
	tx, err := p.pool.Begin(t.Context())
	require.NoError(t, err)
	defer tx.Rollback(t.Context())
	_, err = tx.Exec(t.Context(), pinSQL+"; set local enable_bitmapscan = on")
	require.NoError(t, err)
	for sql, args := range map[statement][]any{lockUnusedSQL: {hashes, false}, deleteUnusedSQL: {ids}} {
		plan, err := dbtest.Explain(t.Context(), tx.Conn(), p.store.sql(sql), args...)
		require.NoError(t, err)
		require.Regexp(t, `Bitmap Index Scan.*\? c\.hash`, plan.String())
	}
}
