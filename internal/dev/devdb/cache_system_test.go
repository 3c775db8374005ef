package devdb

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/internal/test/level"
)

func TestSystemInitdbResultIsCachedAndReplacedWhenDamaged(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	cfg := Config{cache: t.TempDir()}
	// Each run of initdb chooses a new system identifier.
	identifier := func(s *Server) (id int64) {
		require.NoError(t, connect(t, s.URL()).QueryRow(t.Context(), "select system_identifier from pg_control_system()").Scan(&id))
		return id
	}
	first, second := start(t, cfg), start(t, cfg)
	require.Equal(t, identifier(first), identifier(second))
	require.NotEqual(t, first.cluster.password, second.cluster.password)

	entry, err := cacheEntry(cfg.cache, first.cluster.bin)
	require.NoError(t, err)
	control := filepath.Join(entry, "global", "pg_control")
	require.NoError(t, os.Remove(control))
	require.NotEqual(t, identifier(first), identifier(start(t, cfg)))
	require.FileExists(t, control)
}
