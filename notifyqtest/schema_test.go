package notifyqtest_test

import (
	"context"
	"net"
	"sync/atomic"
	"testing"

	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/test/dbtest"
	"github.com/notifyq/notifyq/internal/test/level"
	"github.com/notifyq/notifyq/notifyqtest"
	"github.com/notifyq/notifyq/users"
)

func TestSchemaDefaultsToTheClients(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	db := dbtest.New(t)
	client, err := notifyq.NewClient(db.Pool, dbtest.WithMargins(notifyq.ClientConfig{Schema: db.Schema}))
	require.NoError(t, err)
	people, err := users.New(db.Pool, client, users.Config{})
	require.NoError(t, err)

	providers := map[notifyq.Channel]notifyq.ProviderConfig{notifyq.ChannelSMS: {Provider: &notifyqtest.Provider{}}}
	attached := notifyq.WorkerConfig{Providers: providers}
	people.Attach(&attached)

	for name, cfg := range map[string]notifyq.WorkerConfig{"given": {Client: client, Providers: providers}, "attached": attached} {
		_, err := notifyq.NewWorker(db.Pool, cfg)
		require.NoError(t, err, name)

		n := notifyq.Notification{IdempotencyKey: name, Channel: notifyq.ChannelSMS, Recipient: "+12025550100", Payload: []byte(`{}`)}
		_, err = client.Schedule(t.Context(), n)
		require.NoError(t, err)
		require.NoError(t, notifyqtest.RunDue(t.Context(), db.Pool, dbtest.WithMargins(cfg)), name)

		job, err := client.GetByKey(t.Context(), name)
		require.NoError(t, err)
		require.Equal(t, notifyq.StatusSent, job.Status, name)

		cfg.Schema = notifyq.DefaultSchema
		_, err = notifyq.NewWorker(db.Pool, cfg)
		require.ErrorContains(t, err, "must use the same schema", name)
	}

	relayCfg := notifyq.RelayConfig{Client: client, Publisher: &notifyqtest.Publisher{}, Topics: "*"}
	_, err = notifyq.NewRelay(db.Pool, relayCfg)
	require.NoError(t, err)

	relayCfg.Schema = notifyq.DefaultSchema
	_, err = notifyq.NewRelay(db.Pool, relayCfg)
	require.ErrorContains(t, err, "must use the same schema")
}

// countingConn counts round trips, which are the writes that follow a response or start a connection.
type countingConn struct {
	net.Conn
	trips   *atomic.Int64
	waiting atomic.Bool
}

func (c *countingConn) Write(p []byte) (int, error) {
	if !c.waiting.Swap(true) {
		c.trips.Add(1)
	}
	return c.Conn.Write(p)
}

func (c *countingConn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	if n > 0 {
		c.waiting.Store(false)
	}
	return n, err
}

func TestNewSchemaTakesFewRoundTrips(t *testing.T) {
	t.Parallel()
	cfg, err := pgxpool.ParseConfig(dbtest.NewDatabase(t))
	require.NoError(t, err)

	var trips atomic.Int64
	dial := cfg.ConnConfig.DialFunc
	cfg.ConnConfig.DialFunc = func(ctx context.Context, network, address string) (net.Conn, error) {
		conn, err := dial(ctx, network, address)
		if err != nil {
			return nil, err
		}
		return &countingConn{Conn: conn, trips: &trips}, nil
	}

	pool, err := pgxpool.NewWithConfig(t.Context(), cfg)
	require.NoError(t, err)
	t.Cleanup(pool.Close)

	var citus bool
	require.NoError(t, pool.QueryRow(t.Context(), "select current_setting('citus.version', true) is not null").Scan(&citus))
	if citus {
		t.Skip("Citus runs the migrations")
	}

	trips.Store(0)
	notifyqtest.NewSchema(t, pool)
	t.Logf("%d round trips", trips.Load())
	require.LessOrEqual(t, trips.Load(), int64(20))
}
