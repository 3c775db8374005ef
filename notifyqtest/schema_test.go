package notifyqtest_test

import (
	"testing"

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

	relayCfg := notifyq.RelayConfig{Client: client, Publisher: &notifyqtest.Publisher{}}
	_, err = notifyq.NewRelay(db.Pool, relayCfg)
	require.NoError(t, err)

	relayCfg.Schema = notifyq.DefaultSchema
	_, err = notifyq.NewRelay(db.Pool, relayCfg)
	require.ErrorContains(t, err, "must use the same schema")
}
