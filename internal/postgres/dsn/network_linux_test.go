package dsn_test

import (
	"net"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/internal/postgres/dsn"
)

// The options are read from the socket, where they take effect.
func TestKeepalivesReachTheSocket(t *testing.T) {
	t.Parallel()
	listener, err := (&net.ListenConfig{}).Listen(t.Context(), "tcp", "127.0.0.1:0")
	require.NoError(t, err)
	defer func() { _ = listener.Close() }()
	for query, want := range map[string][4]int{
		"keepalives_idle=31&keepalives_interval=7&keepalives_count=3&tcp_user_timeout=30000": {31, 7, 3, 30000},
		"connect_timeout=3&keepalives_idle=31":                                               {31, 15, 9, 0},
	} {
		cfg, err := dsn.Parse("postgres://127.0.0.1/x?" + query)
		require.NoError(t, err)
		conn, err := cfg.ConnConfig.DialFunc(t.Context(), "tcp", listener.Addr().String())
		require.NoError(t, err)
		raw, err := conn.(*net.TCPConn).SyscallConn()
		require.NoError(t, err)
		var got [4]int
		require.NoError(t, raw.Control(func(fd uintptr) {
			for i, option := range []int{syscall.TCP_KEEPIDLE, syscall.TCP_KEEPINTVL, syscall.TCP_KEEPCNT, 0x12} {
				got[i], _ = syscall.GetsockoptInt(int(fd), syscall.IPPROTO_TCP, option)
			}
		}))
		require.NoError(t, conn.Close())
		require.Equal(t, want, got, query)
	}
	cfg, err := dsn.Parse("postgres://h/x?keepalives=0&connect_timeout=3")
	require.NoError(t, err)
	require.Equal(t, 3*time.Second, cfg.ConnConfig.ConnectTimeout)
}
