//go:build linux

package main

import (
	"context"
	"net/url"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/internal/test/dbtest"
)

// linked is a link to the server of the tests, and a way to connect through it.
func linked(t *testing.T, db *dbtest.DB) (*link, func() (*pgx.Conn, error)) {
	t.Helper()
	u, err := url.Parse(db.URL)
	require.NoError(t, err)
	l, err := newLink(t.Context(), u.Host)
	require.NoError(t, err)
	t.Cleanup(l.close)
	u.Host = l.address()
	return l, func() (*pgx.Conn, error) {
		conn, err := pgx.Connect(t.Context(), u.String())
		if err == nil {
			t.Cleanup(func() { _ = conn.Close(context.WithoutCancel(t.Context())) })
		}
		return conn, err
	}
}

func (l *link) count() int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return len(l.conns)
}

// What is committed stays, and whoever committed it does not hear of it: in a transaction, by a statement of its own, and
// in a pipeline. Reads and what is rolled back are answered.
func TestLinkLosesTheAnswersOfCommitsThatHappen(t *testing.T) {
	t.Parallel()
	db := dbtest.New(t)
	l, connect := linked(t, db)
	insert := `insert into ` + db.Schema + `.channel_states (channel) values ($1)`
	for name, write := range map[string]func(*pgx.Conn) error{
		"transaction": func(conn *pgx.Conn) error {
			return pgx.BeginFunc(t.Context(), conn, func(tx pgx.Tx) error {
				_, err := tx.Exec(t.Context(), insert, "transaction")
				require.NoError(t, err, "the statement is answered")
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
		l.loseAnswers(1)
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
	require.EqualValues(t, 3, l.lostCommits.Load())
	conn, err := connect()
	require.NoError(t, err)
	_, err = conn.Exec(t.Context(), insert, "after")
	require.NoError(t, err)
}

func TestLinkCutsRefusesAndDarkens(t *testing.T) {
	t.Parallel()
	l, connect := linked(t, dbtest.New(t))
	ask := func(conn *pgx.Conn) error {
		_, err := conn.Exec(t.Context(), "select 1")
		return err
	}
	conn, err := connect()
	require.NoError(t, err)
	require.NoError(t, ask(conn))

	l.cut()
	require.Error(t, ask(conn))

	undo := l.reject()
	_, err = connect()
	require.Error(t, err)
	undo()
	conn, err = connect()
	require.NoError(t, err)

	undo = l.darken()
	answered := make(chan error, 1)
	go func() { answered <- ask(conn) }()
	select {
	case err := <-answered:
		require.FailNow(t, "an answer through the dark", err)
	case <-time.After(100 * time.Millisecond):
	}
	undo()
	require.NoError(t, <-answered)

	undo = l.slow(50 * time.Millisecond)
	began := time.Now()
	require.NoError(t, ask(conn))
	require.GreaterOrEqual(t, time.Since(began), 100*time.Millisecond, "there and back")
	undo()
	require.NoError(t, conn.Close(t.Context()))
	until(t, "nothing is left of the connections", func() bool { return l.count() == 0 })
}

// A host that has vanished ends no connection and answers none. The address leads elsewhere one day, and whoever was connected, or tried
// to be, learns nothing of that.
func TestLinkToAVanishedHostSwallowsEverything(t *testing.T) {
	t.Parallel()
	db := dbtest.New(t)
	l, connect := linked(t, db)
	before, err := connect()
	require.NoError(t, err)
	l.vanish()
	answered := make(chan error, 2)
	go func() {
		_, err := before.Exec(t.Context(), "select 1")
		answered <- err
	}()
	go func() {
		_, err := connect()
		answered <- err
	}()
	until(t, "both are connected", func() bool { return l.count() == 2 })
	var ended bool // which the client must not notice
	err = db.Pool.QueryRow(t.Context(), `select pg_terminate_backend($1, 60000)`, before.PgConn().PID()).Scan(&ended)
	require.NoError(t, err)
	require.True(t, ended)

	l.lead(l.target)
	after, err := connect()
	require.NoError(t, err)
	_, err = after.Exec(t.Context(), "select 1")
	require.NoError(t, err)
	require.Empty(t, answered)
	l.cut()
	require.Error(t, <-answered)
	require.Error(t, <-answered)
}
