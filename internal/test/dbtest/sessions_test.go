package dbtest

import (
	"context"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestNextTestGetsCleanSessions(t *testing.T) {
	t.Parallel()
	if OnCitus(t) {
		t.Skip("a Citus cluster has one database")
	}

	const stateSQL = `select pg_backend_pid(), current_setting('server_version_num')::int >= 150000, concat_ws(' ',
		current_setting('work_mem'), (select count(*) from pg_listening_channels()), to_regclass('scratch'),
		(select count(*) from pg_locks where locktype = 'advisory' and pid = pg_backend_pid()))`

	for name, tc := range map[string]struct {
		sql    string
		close  bool
		reused bool
	}{
		"changed":    {sql: "set work_mem = '77MB'; listen news; create temp table scratch (); select pg_advisory_lock(1)", reused: true},
		"terminated": {sql: "select pg_terminate_backend(pg_backend_pid())"},
		"closed":     {close: true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			p := shared.start(t)
			d, err := p.create(t.Context(), "template0")
			require.NoError(t, err)
			t.Cleanup(func() { require.NoError(t, p.drop(context.WithoutCancel(t.Context()), d)) })

			var firstPID, secondPID int
			var canReuse bool
			var fresh, next string
			t.Run("first", func(t *testing.T) {
				pool := d.open(t, "").Pool
				require.NoError(t, pool.QueryRow(t.Context(), stateSQL).Scan(&firstPID, &canReuse, &fresh))
				_, _ = pool.Exec(t.Context(), tc.sql)
				if tc.close {
					pool.Close()
				}
			})

			require.NoError(t, d.open(t, "").Pool.QueryRow(t.Context(), stateSQL).Scan(&secondPID, &canReuse, &next))
			require.Equal(t, fresh, next)
			require.Equal(t, tc.reused && canReuse, firstPID == secondPID)
		})
	}
}
