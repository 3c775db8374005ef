package app

import (
	"context"
	"net"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/cmd/internal/settings"
	"github.com/notifyq/notifyq/internal/core"
	"github.com/notifyq/notifyq/internal/test/dbtest"
)

func TestAPIRecordsOnlyACopyBeforeItsFirstJob(t *testing.T) {
	t.Parallel()
	for _, isCopy := range []bool{true, false} {
		db := dbtest.New(t)
		client := newClient(t, db)
		if isCopy {
			_, err := db.Pool.Exec(t.Context(), "insert into "+db.Schema+".database_origins values (1, 1)")
			require.NoError(t, err)
		}

		older, err := client.Schedule(t.Context(), notifyq.Notification{IdempotencyKey: "older", Recipient: "+15550100", Channel: "SMS", Payload: []byte(`{}`)})
		require.NoError(t, err)

		s, err := settings.Load(fast(db), settings.Options{Role: settings.RoleAPI, Dev: true})
		require.NoError(t, err)
		node, err := NewNode(t.Context(), NodeConfig{Settings: s, Logger: NewLogger(&buffer{}, s.LogLevel), API: true, Margins: dbtest.Margins()})
		require.NoError(t, err)
		listener, err := (&net.ListenConfig{}).Listen(t.Context(), "tcp", "127.0.0.1:0")
		require.NoError(t, err)

		ctx, stop := context.WithCancel(t.Context())
		ended := make(chan error, 1)
		go func() { ended <- node.Run(ctx, listener) }()
		first := post(t, "http://"+listener.Addr().String())
		stop()
		require.NoError(t, <-ended)

		origin, err := core.Of(client).Store.Origin(t.Context(), db.Pool)
		require.NoError(t, err)
		require.Equal(t, isCopy, origin.Recorded, "a template must stay unused")
		if isCopy {
			require.True(t, origin.StopsJob(older.ID))
			require.False(t, origin.StopsJob(first))
		}
	}
}
