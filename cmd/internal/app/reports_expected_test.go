package app

import (
	"context"
	"log/slog"
	"net"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/cmd/internal/settings"
	"github.com/notifyq/notifyq/internal/test/dbtest"
	"github.com/notifyq/notifyq/internal/test/level"
)

func TestAPIDeclaresTheChannelsOfItsReportSources(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	db := dbtest.New(t)
	listener, err := (&net.ListenConfig{}).Listen(t.Context(), "tcp", "127.0.0.1:0")
	require.NoError(t, err)
	s, err := settings.Load(append(fast(db), "API_KEYS=none", "REPORTS_POSTMARK_TOKEN=0123456789abcdefgh"), settings.Options{Role: settings.RoleAPI})
	require.NoError(t, err)
	node, err := NewNode(t.Context(), NodeConfig{Name: "notifyq-api", Settings: s, Logger: slog.New(slog.DiscardHandler), API: true})
	require.NoError(t, err)
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	ended := make(chan error, 1)
	go func() { ended <- node.Run(ctx, listener) }()

	var channels []string
	until(t, "a channel is declared", func() bool {
		err := db.Pool.QueryRow(ctx, "select array_agg(channel) from "+db.Schema+".report_counts where expected").Scan(&channels)
		return err == nil && len(channels) > 0
	})
	stop()
	require.NoError(t, <-ended)
	require.Equal(t, []string{"EMAIL"}, channels)
}
