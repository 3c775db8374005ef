package main

import (
	"database/sql"
	"testing"

	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/jackc/pgx/v5/stdlib"
	"github.com/lib/pq"
	"github.com/stretchr/testify/require"
	"github.com/uptrace/bun"
	"github.com/uptrace/bun/dialect/pgdialect"
	"github.com/uptrace/bun/driver/pgdriver"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/dev/devdb"
	"github.com/notifyq/notifyq/users"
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

func TestBunsOwnDriverIsRefusedWithTheRemedy(t *testing.T) {
	t.Parallel()
	ctx := t.Context()
	server, err := devdb.Start(ctx, devdb.Config{Fast: true})
	require.NoError(t, err)
	defer func() { require.NoError(t, server.Stop()) }()

	pool, err := pgxpool.New(ctx, server.URL())
	require.NoError(t, err)
	defer pool.Close()

	client, err := open(ctx, pool)
	require.NoError(t, err)
	people, err := users.New(pool, client, users.Config{})
	require.NoError(t, err)

	connector := pgdriver.NewConnector(pgdriver.WithDSN(server.URL()), pgdriver.WithInsecure(true))
	orm := bun.NewDB(sql.OpenDB(connector), pgdialect.New())
	defer orm.Close()

	bunTx, err := orm.BeginTx(ctx, nil)
	require.NoError(t, err)

	var op notifyq.Operation
	mail := notifyq.Notification{IdempotencyKey: "1", Channel: notifyq.ChannelEmail, Recipient: "ann@example.test", Payload: []byte(`{}`)}
	event := notifyq.Event{Topic: "orders", Body: []byte(`{}`)}
	entry := notifyq.Suppression{Channel: mail.Channel, Address: mail.Recipient}
	notice := users.Notice{Key: "1", Category: "news", To: []string{"ann"}}

	for _, tx := range []notifyq.SQLTx{bunTx, bunTx.Tx} {
		for name, err := range map[string]error{
			"Schedule":         errorOf(client.ScheduleSQLTx(ctx, tx, mail)),
			"ScheduleMany":     errorOf(client.ScheduleManySQLTx(ctx, tx, []notifyq.Notification{mail})),
			"Publish":          errorOf(client.PublishSQLTx(ctx, tx, event)),
			"PublishMany":      errorOf(client.PublishManySQLTx(ctx, tx, []notifyq.Event{event})),
			"CancelByKey":      errorOf(client.CancelByKeySQLTx(ctx, tx, "1", op)),
			"Wake":             client.WakeSQLTx(ctx, tx),
			"Group.Pause":      client.Group("sale").PauseSQLTx(ctx, tx, op),
			"Policies.Set":     client.Policies().SetSQLTx(ctx, tx, "news", notifyq.Policy{}, op),
			"Suppressions.Add": errorOf(client.Suppressions().AddSQLTx(ctx, tx, entry, op)),
			"users.Get":        errorOf(people.InSQL(tx).Get(ctx, "ann")),
			"users.Put":        people.InSQL(tx).Put(ctx, users.User{ID: "ann"}),
			"users.Notify":     errorOf(people.InSQL(tx).Notify(ctx, notice)),
		} {
			require.ErrorIs(t, err, notifyq.ErrInvalid, name)
			require.Regexp(t, "pgx.*lib/pq", err.Error(), name)
		}
	}
	require.NoError(t, bunTx.Commit())
}

func errorOf[T any](_ T, err error) error { return err }
