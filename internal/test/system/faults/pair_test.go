//go:build linux

package main

import (
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"
)

// If a former primary accepted commits, the ledger would blame processes that behaved correctly. The harness must detect that.
func TestSystemHarnessDetectsSplitBrain(t *testing.T) {
	t.Parallel()
	for name, alone := range map[string]bool{"without its standby": true, "as ever": false} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s, err := startServer(t.Context())
			require.NoError(t, err)
			t.Cleanup(s.close)
			require.NoError(t, s.addStandby(t.Context()))
			require.NoError(t, s.promote(t.Context()))
			former := s.former
			gone := s.mistrust(t.Context())
			conn, err := pgx.Connect(t.Context(), former.URL())
			require.NoError(t, err)
			count := func(which string) (n int) {
				require.NoError(t, conn.QueryRow(t.Context(), `select count(*) from pg_stat_activity where `+which).Scan(&n))
				return n
			}
			until(t, "a commit waits", func() bool { return count(`wait_event = 'SyncRep'`) == 1 })
			if alone {
				require.NoError(t, on(t.Context(), former, `alter system reset synchronous_standby_names`))
				require.NoError(t, on(t.Context(), former, `select pg_reload_conf()`))
				until(t, "it was answered", func() bool { return count(`application_name = '`+writer+`'`) == 0 })
			}
			err = gone()
			if alone {
				require.ErrorIs(t, err, errSplit)
				return
			}
			require.NoError(t, err)
			require.NoError(t, write(t.Context(), s.db), "the new primary commits alone")
		})
	}
}
