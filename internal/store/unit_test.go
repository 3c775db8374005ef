package store

import (
	"bytes"
	"context"
	"database/sql"
	"errors"
	"fmt"
	"io"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgproto3"
	"github.com/jackc/pgx/v5/stdlib"
	"github.com/stretchr/testify/require"
)

func TestAUnitSurvivesAFailureWhateverPgxHasCached(t *testing.T) {
	t.Parallel()
	b, ctx := newTestStore(t), t.Context()
	const read = `select * from probe`
	for name, forget := range map[string]func(pgx.Tx){
		"nothing": func(pgx.Tx) {},
		"evicted": func(tx pgx.Tx) {
			for i := range 10 {
				_, _ = tx.Exec(ctx, fmt.Sprint("select $1::int + ", i), 1)
			}
		},
		"deallocated": func(tx pgx.Tx) { _ = tx.Conn().DeallocateAll(ctx) },
		"failed elsewhere": func(tx pgx.Tx) {
			_ = pgx.BeginFunc(ctx, tx, func(tx pgx.Tx) error {
				return newStore("notifyq", Guards{}).queryWithForcedPlan(ctx, tx, read, nil, skipRows)
			})
		},
	} {
		for mode := pgx.QueryExecModeCacheStatement; mode <= pgx.QueryExecModeSimpleProtocol; mode++ {
			t.Run(fmt.Sprint(name, ", ", mode), func(t *testing.T) {
				cfg := b.Pool.Config().ConnConfig
				cfg.DefaultQueryExecMode = mode
				cfg.StatementCacheCapacity = 8
				cfg.DescriptionCacheCapacity = 8
				conn, err := pgx.ConnectConfig(ctx, cfg)
				require.NoError(t, err)
				defer func() { _ = conn.Close(ctx) }()
				tx, err := conn.Begin(ctx)
				require.NoError(t, err)
				exec := func(text string) {
					_, err := tx.Exec(ctx, text)
					require.NoError(t, err)
				}
				call := func() error {
					return Atomically(ctx, tx, nil, func(u *Unit) error { return u.query(ctx, read, nil, nil) })
				}
				for range 2 {
					exec(`create temporary table probe ()`)
					require.NoError(t, call())
					exec(`drop table probe`)
					forget(tx)
					require.Equal(t, "42P01", Code(call()))
				}
				exec(`create temporary table probe ()`)
				require.NoError(t, call())
				exec(`alter table probe add column added int`)
				_ = call() // a prepared statement fails once after its result has changed
				require.NoError(t, call())
			})
		}
	}
}

// PgBouncer disconnects a client that parses a statement under a name that it has not closed, even if the first attempt failed.
func TestAUnitClosesAStatementThatItFailedToPrepare(t *testing.T) {
	t.Parallel()
	b, ctx := newTestStore(t), t.Context()
	var sent bytes.Buffer
	cfg := b.Pool.Config().ConnConfig
	cfg.BuildFrontend = func(r io.Reader, w io.Writer) *pgproto3.Frontend {
		return pgproto3.NewFrontend(r, io.MultiWriter(w, &sent))
	}
	conn, err := pgx.ConnectConfig(ctx, cfg)
	require.NoError(t, err)
	defer func() { _ = conn.Close(ctx) }()
	tx, err := conn.Begin(ctx)
	require.NoError(t, err)
	call := func() error {
		return Atomically(ctx, tx, nil, func(u *Unit) error { return u.query(ctx, `select * from probe`, nil, nil) })
	}
	sent.Reset()
	require.Equal(t, "42P01", Code(call()))
	_, err = tx.Exec(ctx, `create temporary table probe ()`)
	require.NoError(t, err)
	require.NoError(t, call())

	inUse, attempts := map[string]bool{}, 0
	for messages := pgproto3.NewBackend(&sent, io.Discard); attempts < 2; {
		message, err := messages.Receive()
		require.NoError(t, err)
		switch m := message.(type) {
		case *pgproto3.Close:
			delete(inUse, m.Name)
		case *pgproto3.Parse:
			if strings.Contains(m.Query, "from probe") {
				require.False(t, inUse[m.Name], "the name is still in use")
				inUse[m.Name], attempts = true, attempts+1
			}
		}
	}
}

// lateCancel ends a context after the server has run a statement, and before database/sql has returned its rows.
type lateCancel struct {
	tx     *sql.Tx
	after  string // a part of the statement
	cancel context.CancelFunc
}

func (l *lateCancel) QueryContext(ctx context.Context, text string, args ...any) (*sql.Rows, error) {
	rows, err := l.tx.QueryContext(context.WithoutCancel(ctx), text, args...)
	if err != nil || l.after == "" || !strings.Contains(text, l.after) {
		return rows, err
	}
	defer rows.Close()
	l.after = ""
	l.cancel()
	return nil, ctx.Err()
}

func TestALateCancellationLeavesNothingHalfDone(t *testing.T) {
	t.Parallel()
	b := newTestStore(t)
	db := stdlib.OpenDBFromPool(b.Pool)
	defer func() { _ = db.Close() }()
	for name, do := range map[string]func(context.Context, *lateCancel, Querier) error{
		"nested units": func(ctx context.Context, l *lateCancel, q Querier) error {
			return Atomically(ctx, q, nil, func(u *Unit) error {
				_, err := b.store.Insert(ctx, u, []NewJob{aJob()}, []int{0})
				require.NoError(t, err)
				l.after = "savepoint"
				return Atomically(ctx, u, nil, func(*Unit) error { return nil })
			})
		},
		"two inserts": func(ctx context.Context, l *lateCancel, q Querier) error {
			l.after = "on conflict"
			_, err := b.store.insertValues(ctx, q, new(aJob()), 0)
			return err
		},
	} {
		t.Run(name, func(t *testing.T) {
			tx, err := db.BeginTx(t.Context(), nil)
			require.NoError(t, err)
			defer func() { _ = tx.Rollback() }()
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			l, want := &lateCancel{tx: tx, cancel: cancel}, 0
			if InSQLTx(ctx, l, func(q Querier) error { return do(ctx, l, q) }) == nil {
				want = 2
			}
			require.ErrorIs(t, ctx.Err(), context.Canceled)
			var rows int
			count := b.store.expand(`select (select count(*) from @notifications) + (select count(*) from @notification_queue)`)
			require.NoError(t, tx.QueryRowContext(t.Context(), count).Scan(&rows))
			require.Equal(t, want, rows)
		})
	}
}

func TestAUnitWaitsForTheStatementsThatItHasStarted(t *testing.T) {
	t.Parallel()
	b, ctx := newTestStore(t), t.Context()
	failed := errors.New("failed")
	start := func(collect func() error, then func(u *Unit) error) error {
		return Atomically(ctx, b.Pool, nil, func(u *Unit) error {
			began, proceed := make(chan struct{}), make(chan struct{})
			u.Defer(`select 1`, nil, func(pgx.Rows) error {
				close(began)
				<-proceed
				return collect()
			})
			require.NoError(t, u.Start(ctx))
			<-began
			close(proceed)
			return then(u)
		})
	}
	succeed := func(*Unit) error { return nil }
	require.ErrorIs(t, start(func() error { return failed }, succeed), failed)
	require.ErrorIs(t, start(func() error { return failed }, func(u *Unit) error { return u.QueryRow(ctx, `select 2`).Scan(new(int)) }), failed)
	require.PanicsWithValue(t, "tracer", func() { _ = start(func() error { panic("tracer") }, succeed) })

	finished := false
	require.ErrorIs(t, start(func() error { finished = true; return nil }, func(*Unit) error { return failed }), failed)
	require.True(t, finished)
	require.NoError(t, start(func() error { return nil }, succeed))
}
