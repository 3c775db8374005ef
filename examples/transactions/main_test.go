package main

import (
	"database/sql"
	"testing"

	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/jackc/pgx/v5/stdlib"
	"github.com/lib/pq"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/dev/devdb"
)

func TestExampleRuns(t *testing.T) {
	t.Parallel()
	require.NoError(t, run())
}

func TestMailExistsIfAndOnlyIfTheOrderIsCommitted(t *testing.T) {
	t.Parallel()
	ctx := t.Context()
	server, err := devdb.Start(ctx, devdb.Config{Fast: true})
	require.NoError(t, err)
	defer func() { require.NoError(t, server.Stop()) }()
	pool, err := pgxpool.New(ctx, server.URL())
	require.NoError(t, err)
	defer pool.Close()
	connector, err := pq.NewConnector(server.URL() + "&sslmode=disable")
	require.NoError(t, err)
	drivers := map[string]*sql.DB{"pgx": stdlib.OpenDBFromPool(pool), "pq": sql.OpenDB(connector)}

	client, err := open(ctx, pool)
	require.NoError(t, err)
	// A deferred constraint fails at commit, after the notification has been scheduled.
	_, err = pool.Exec(ctx, `alter table orders add unique (email) deferrable initially deferred`)
	require.NoError(t, err)
	for driver, db := range drivers {
		defer db.Close()
		for library, place := range libraries {
			name := library + "-" + driver
			require.NoError(t, place(ctx, db, client, Order{ID: name, Email: name + "@example.test"}), name)
			job, err := client.GetByKey(ctx, "order-"+name)
			require.NoError(t, err, name)
			require.Equal(t, name+"@example.test", job.Recipient)

			require.Error(t, place(ctx, db, client, Order{ID: name + "-lost", Email: name + "@example.test"}), name)
			_, err = client.GetByKey(ctx, "order-"+name+"-lost")
			require.ErrorIs(t, err, notifyq.ErrNotFound, name)
		}
	}
}
