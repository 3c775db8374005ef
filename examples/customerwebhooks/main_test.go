package main

import (
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/internal/test/dbtest"
	"github.com/notifyq/notifyq/internal/test/level"
)

func TestMain(m *testing.M) { dbtest.Main(m) }

// An inherited DATABASE_URL may be an application's, whose work is in the default schema.
func TestSystemExampleUsesOnlyATemporarySchema(t *testing.T) {
	level.Slow(t)
	url := dbtest.NewDatabase(t)
	t.Setenv("DATABASE_URL", url)
	require.NoError(t, run(t.Context()))

	conn, err := pgx.Connect(t.Context(), url)
	require.NoError(t, err)
	defer func() { _ = conn.Close(t.Context()) }()

	var schemas []string
	require.NoError(t, conn.QueryRow(t.Context(), "select array(select nspname::text from pg_namespace where nspname ~ '^notifyq')").Scan(&schemas))
	require.Empty(t, schemas)
}
