package dbtest

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/internal/test/level"
)

const autovacuumedSQL = `
	select count(*) from pg_class
	 where relnamespace = $1::text::regnamespace and relkind = 'r' and current_setting('autovacuum')::bool
	   and array_position(reloptions, 'autovacuum_enabled=off') is null`

func TestOnlyMeasurementsHaveAutovacuum(t *testing.T) {
	t.Parallel()
	db := New(t)

	var tables int
	require.NoError(t, db.Pool.QueryRow(t.Context(), autovacuumedSQL, db.Schema).Scan(&tables))
	require.Equal(t, measuring(), tables > 0)
}

func TestSystemSchemaOnAnExternalServerHasNoAutovacuum(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	admin, err := connect(t.Context(), NewServer(t, "autovacuum", "on").URL())
	require.NoError(t, err)
	t.Cleanup(admin.Close)

	p := &schemaPool{admin: admin}
	s, err := p.acquire(t.Context())
	require.NoError(t, err)

	var tables int
	require.NoError(t, admin.QueryRow(t.Context(), autovacuumedSQL, s.name).Scan(&tables))
	require.Equal(t, measuring(), tables > 0)

	require.NoError(t, p.release(t.Context(), s))
	require.Len(t, p.idle, 1, "the schema is still reusable")
}
