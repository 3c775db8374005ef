package nats

import (
	"context"
	"sync"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/nats-io/nats-server/v2/server"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/test/dbtest"
	"github.com/notifyq/notifyq/internal/test/level"
)

func TestSystemFailingSubjectsDoNotPauseTheRelay(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	b := startBroker(t, func(o *server.Options) {
		denied := &server.Permissions{Publish: &server.SubjectPermission{Deny: []string{"test.denied"}}}
		o.Users = []*server.User{{Username: "test", Password: "pw"}, {Username: "relay", Password: "pw", Permissions: denied}}
	})
	p := connect(t, "nats://relay:pw@"+b.srv.Addr().String(), func(c *Config) { c.AckTimeout = 4 * silence })

	db := dbtest.New(t)
	client, err := notifyq.NewClient(db.Pool, dbtest.WithMargins(notifyq.ClientConfig{Schema: db.Schema}))
	require.NoError(t, err)
	write := func(topic string) []notifyq.Event {
		all := events(10)
		for i := range all {
			all[i].Topic = topic
		}
		require.NoError(t, pgx.BeginFunc(t.Context(), db.Pool, func(tx pgx.Tx) error {
			_, err := client.PublishManyTx(t.Context(), tx, all)
			return err
		}))
		return all
	}
	awaitLastError := func(topic, text string) {
		sql := `select exists (select from ` + db.Schema + `.outbox_events where topic = $1 and strpos(last_error, $2) > 0)`
		require.Eventually(t, func() (found bool) {
			err := db.Pool.QueryRow(t.Context(), sql, topic, text).Scan(&found)
			return err == nil && found
		}, patience, silence, text)
	}

	write("test.denied")
	write("elsewhere")
	relay, err := notifyq.NewRelay(db.Pool, notifyq.RelayConfig{Publisher: p, Topics: "*", Schema: db.Schema, Logger: discard(), Concurrency: 8})
	require.NoError(t, err)

	ctx, cancel := context.WithCancel(t.Context())
	var running sync.WaitGroup
	running.Go(func() { _ = relay.Run(ctx) })
	defer running.Wait()
	defer cancel()

	awaitLastError("test.denied", "allow the user to publish")
	awaitLastError("elsewhere", "create a stream")

	healthy := write(testTopic)
	require.Eventually(t, func() bool { return relay.Stats().Published == int64(len(healthy)) }, patience, silence)
	b.requireStored(healthy...)
	require.Zero(t, relay.Stats().Released, "a pause releases its event")
	require.Zero(t, relay.Stats().Parked)
}
