package forward

import (
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgproto3"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/test/dbtest"
)

func TestProxyWithoutABackendIsAnOutage(t *testing.T) {
	t.Parallel()
	db := dbtest.New(t)
	request, err := Event("north", complete())
	require.NoError(t, err)

	failure := dbtest.Fatal("XX000", "no backend")
	for _, gateway := range []dbtest.Gateway{
		{Login: func(map[string]string) *pgproto3.ErrorResponse { return failure }},
		{Statement: func(string) *pgproto3.ErrorResponse { return failure }},
	} {
		pool, err := pgxpool.New(t.Context(), gateway.Start(t, db.URL))
		require.NoError(t, err)
		t.Cleanup(pool.Close)

		client, err := notifyq.NewClient(pool, dbtest.WithMargins(notifyq.ClientConfig{Schema: db.Schema}))
		require.NoError(t, err)
		receiver, err := NewReceiver(client, Config{MaxAge: time.Hour})
		require.NoError(t, err)

		err = receiver.Store(t.Context(), []notifyq.Event{request})[0]
		require.True(t, notifyq.IsUnavailable(err), err)
	}
}
