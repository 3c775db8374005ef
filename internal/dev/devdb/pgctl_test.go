package devdb

import (
	"context"
	"net"
	"os"
	"path/filepath"
	"strconv"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/internal/test/level"
)

// These tests run Windows's way of starting a server on every system.

func TestSystemPgCtlStartsRestartsAndRemovesAServer(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	dir := filepath.Join(publicDir(t), "Ann O'Neil [é]")
	require.NoError(t, makePublicDir(dir))
	const name = `it's "50%" & \n $HOME`
	s := start(t, Config{Dir: dir, pgCtl: true, Settings: map[string]string{"cluster_name": name, "synchronous_commit": "on"}})
	require.IsType(t, pgCtlServer{}, s.cluster.instance)
	_, err := connect(t, s.URL()).Exec(t.Context(), `
		create table kept as
		select array[current_setting('cluster_name'), current_setting('listen_addresses'), current_setting('unix_socket_directories')]`)
	require.NoError(t, err)

	for _, halt := range []func() error{s.Crash, s.Shutdown} {
		require.NoError(t, halt())
		_, err := pgx.Connect(t.Context(), s.URL())
		require.Error(t, err)
		require.NoError(t, s.Start(t.Context()))
		require.NoError(t, s.Start(t.Context()), "it is running already")
		var settings []string
		require.NoError(t, connect(t, s.URL()).QueryRow(t.Context(), "table kept").Scan(&settings))
		require.Equal(t, []string{name, "127.0.0.1", ""}, settings)
	}

	require.NoError(t, s.Stop())
	_, err = pgx.Connect(t.Context(), s.URL())
	require.Error(t, err)
	left, err := os.ReadDir(dir)
	require.NoError(t, err)
	require.Empty(t, left)
}

func TestSystemPgCtlLeavesNoServerAfterAFailedStart(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	s := start(t, Config{pgCtl: true})
	require.NoError(t, s.Shutdown())

	var listen net.ListenConfig
	other, err := listen.Listen(t.Context(), "tcp4", net.JoinHostPort("127.0.0.1", strconv.Itoa(s.cluster.port)))
	require.NoError(t, err)
	err = s.Start(t.Context())
	require.NoError(t, other.Close())
	require.ErrorIs(t, err, errPortTaken)
	require.ErrorContains(t, err, "could not bind", "the server's log")

	cancelled, cancel := context.WithCancel(t.Context())
	cancel()
	require.ErrorIs(t, s.Start(cancelled), context.Canceled)
	require.NoFileExists(t, filepath.Join(s.cluster.dataDir(), "postmaster.pid"))
}
