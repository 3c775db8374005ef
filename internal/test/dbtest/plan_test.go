package dbtest

import (
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"
)

func TestCountPagesIgnoresAColdConnection(t *testing.T) {
	t.Parallel()
	db := New(t)
	insert := `insert into ` + db.Schema + `.operations (what, tenant, actor, reason) values ('erase', 'a', '', 'asked')`

	var counts []int
	pages := CountPages(t, db.Pool, func(tx pgx.Tx) int {
		plan, err := ExplainAnalyze(t.Context(), tx.Conn(), insert)
		require.NoError(t, err)

		counts = append(counts, plan.Pages())
		return plan.Pages()
	})
	require.Positive(t, pages)
	require.Less(t, pages, counts[0])

	var stored int
	require.NoError(t, db.Pool.QueryRow(t.Context(), `select count(*) from `+db.Schema+`.operations`).Scan(&stored))
	require.Zero(t, stored)
}
