package faultproxy_test

import (
	"context"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/internal/test/dbtest"
)

func TestMain(m *testing.M) { dbtest.Main(m) }

func until(t *testing.T, what string, done func() bool) {
	t.Helper()
	require.Eventually(t, done, time.Minute, 5*time.Millisecond, what)
}

// proxied returns a proxy for db and a function that connects through it.
func proxied(t *testing.T, db *dbtest.DB) (*dbtest.Proxy, func() (*pgx.Conn, error)) {
	t.Helper()
	p := dbtest.NewProxy(t, db.URL)
	return p, func() (*pgx.Conn, error) {
		conn, err := pgx.Connect(t.Context(), p.URL())
		if err == nil {
			t.Cleanup(func() { _ = conn.Close(context.WithoutCancel(t.Context())) })
		}
		return conn, err
	}
}

// The commit succeeds and the client sees an error. Reads and rollbacks are not affected.
func TestDropCommits(t *testing.T) {
	t.Parallel()
	db := dbtest.New(t)
	p, connect := proxied(t, db)
	insert := `insert into ` + db.Schema + `.channel_states (channel) values ($1)`
	for name, write := range map[string]func(*pgx.Conn) error{
		"transaction": func(conn *pgx.Conn) error {
			return pgx.BeginFunc(t.Context(), conn, func(tx pgx.Tx) error {
				_, err := tx.Exec(t.Context(), insert, "transaction")
				require.NoError(t, err, "the statement succeeds")
				return nil
			})
		},
		"statement": func(conn *pgx.Conn) error {
			_, err := conn.Exec(t.Context(), insert, "statement")
			return err
		},
		"pipeline": func(conn *pgx.Conn) error {
			b := &pgx.Batch{}
			b.Queue("begin")
			b.Queue(insert, "pipeline")
			b.Queue("commit")
			return conn.SendBatch(t.Context(), b).Close()
		},
	} {
		conn, err := connect()
		require.NoError(t, err)
		p.DropCommits(1, "")
		var one int
		require.NoError(t, conn.QueryRow(t.Context(), "select 1").Scan(&one))
		tx, err := conn.Begin(t.Context())
		require.NoError(t, err)
		require.NoError(t, tx.Rollback(t.Context()))
		require.Error(t, write(conn), name)
		require.True(t, conn.IsClosed(), name)
		var there bool
		err = db.Pool.QueryRow(t.Context(), `select exists (select from `+db.Schema+`.channel_states where channel = $1)`, name).Scan(&there)
		require.NoError(t, err)
		require.True(t, there, "%s is committed", name)
	}
	require.EqualValues(t, 3, p.Stats().DroppedCommits)
	conn, err := connect()
	require.NoError(t, err)
	_, err = conn.Exec(t.Context(), insert, "after")
	require.NoError(t, err)
}

func TestCutRefuseStallAndDelay(t *testing.T) {
	t.Parallel()
	p, connect := proxied(t, dbtest.New(t))
	ask := func(conn *pgx.Conn) error {
		_, err := conn.Exec(t.Context(), "select 1")
		return err
	}
	conn, err := connect()
	require.NoError(t, err)
	require.NoError(t, ask(conn))

	p.Cut()
	require.Error(t, ask(conn))

	undo := p.Refuse()
	_, err = connect()
	require.Error(t, err)
	undo()
	conn, err = connect()
	require.NoError(t, err)

	undo = p.Stall()
	results := make(chan error, 1)
	go func() { results <- ask(conn) }()
	until(t, "the query is stalled", func() bool { return p.Stats().Stalled > 0 })
	require.Empty(t, results)
	undo()
	require.NoError(t, <-results)

	undo = p.Delay(50 * time.Millisecond)
	began := time.Now()
	require.NoError(t, ask(conn))
	require.GreaterOrEqual(t, time.Since(began), 100*time.Millisecond, "there and back")
	undo()
	require.NoError(t, conn.Close(t.Context()))
	until(t, "nothing is left of the connections", func() bool { return p.Stats().Conns == 0 })
}

// Connections to a vanished host stay open and silent, even after the address is redirected.
func TestVanish(t *testing.T) {
	t.Parallel()
	db := dbtest.New(t)
	p, connect := proxied(t, db)
	before, err := connect()
	require.NoError(t, err)
	p.Vanish()
	results := make(chan error, 2)
	go func() {
		_, err := before.Exec(t.Context(), "select 1")
		results <- err
	}()
	go func() {
		_, err := connect()
		results <- err
	}()
	until(t, "both are connected", func() bool { return p.Stats().Conns == 2 })
	var ended bool // which the client must not notice
	err = db.Pool.QueryRow(t.Context(), `select pg_terminate_backend($1, 60000)`, before.PgConn().PID()).Scan(&ended)
	require.NoError(t, err)
	require.True(t, ended)

	p.Lead(t, db.URL)
	after, err := connect()
	require.NoError(t, err)
	_, err = after.Exec(t.Context(), "select 1")
	require.NoError(t, err)
	require.Empty(t, results)
	p.Cut()
	require.Error(t, <-results)
	require.Error(t, <-results)
}
