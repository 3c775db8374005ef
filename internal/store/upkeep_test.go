package store

import (
	"testing"

	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/internal/test/dbtest"
)

func TestSchemaBytesAreUnknownOnCitus(t *testing.T) {
	t.Parallel()
	db := dbtest.New(t)

	cfg := db.Pool.Config()
	if !dbtest.OnCitus(t) {
		cfg.ConnConfig.RuntimeParams["citus.version"] = "13.2"
	}
	pool, err := pgxpool.NewWithConfig(t.Context(), cfg)
	require.NoError(t, err)
	defer pool.Close()

	size, err := newStore(db.Schema, Guards{}).SchemaBytes(t.Context(), pool)
	require.NoError(t, err)
	require.Zero(t, size)
}
