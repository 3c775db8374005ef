package store

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/internal/test/dbtest"
	"github.com/notifyq/notifyq/notifyqtype"
)

func TestErrorsThatLeaveCommitOutcomeUnknown(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		err  error
		open bool
	}{
		"the connection broke":      {io.ErrUnexpectedEOF, true},
		"no response in time":       {context.DeadlineExceeded, true},
		"no connection":             {&unsentError{context.DeadlineExceeded}, false},
		"no connection to spare":    {&unsentError{&pgconn.PgError{Severity: "FATAL", Code: "53300"}}, false},
		"a part was written":        {&partError{&unsentError{io.EOF}}, true},
		"refused":                   {&pgconn.PgError{SeverityUnlocalized: "ERROR", Code: "40001"}, false},
		"refused in German":         {&pgconn.PgError{Severity: "FEHLER", SeverityUnlocalized: "ERROR", Code: "23505"}, false},
		"the server is stopped":     {&pgconn.PgError{Severity: "FATAL", SeverityUnlocalized: "FATAL", Code: "57P01"}, true},
		"the server has crashed":    {&pgconn.PgError{Severity: "FATAL", SeverityUnlocalized: "FATAL", Code: "57P02"}, true},
		"PgBouncer lost its server": {&pgconn.PgError{Severity: "FATAL", Code: "08P01"}, true},
		"another pooler did":        {&pgconn.PgError{Severity: "ERROR", Code: "08006"}, true},
	} {
		require.Equal(t, c.open, InPart(fmt.Errorf("claim: %w", c.err)), name)
	}
}

// During shutdown, a server's error can replace the end of its response to a commit.
func TestServerThatStopsMayHaveCommitted(t *testing.T) {
	t.Parallel()
	db := dbtest.New(t)
	conn, err := pgx.Connect(t.Context(), db.URL)
	require.NoError(t, err)
	p := conn.PgConn().StartPipeline(t.Context())
	for _, sql := range []string{"begin", "insert into " + db.Schema + ".channel_states (channel) values ('EMAIL')", "commit"} {
		p.SendQueryParams(sql, nil, nil, nil, nil)
	}
	p.SendFlushRequest()
	require.NoError(t, p.Flush())
	for range 3 {
		result, err := p.GetResults()
		require.NoError(t, err)
		_, err = result.(*pgconn.ResultReader).Close()
		require.NoError(t, err)
	}
	_, err = db.Pool.Exec(t.Context(), `select pg_terminate_backend($1::int)`, conn.PgConn().PID())
	require.NoError(t, err)
	require.NoError(t, p.Sync())
	err = p.Close()
	require.Equal(t, "57P01", Code(err))
	require.True(t, InPart(err))
	var n int
	require.NoError(t, db.Pool.QueryRow(t.Context(), "select count(*) from "+db.Schema+".channel_states").Scan(&n))
	require.Equal(t, 1, n)
}

// Without a connection nothing was sent, and the log shows the connection error.
func TestPoolWithoutAConnectionHasSentNothing(t *testing.T) {
	t.Parallel()
	cfg, err := pgxpool.ParseConfig("postgres://u@127.0.0.1:1/d")
	require.NoError(t, err)
	pool, err := pgxpool.NewWithConfig(t.Context(), cfg)
	require.NoError(t, err)
	defer pool.Close()
	err = pipeline(t.Context(), pool, beginSQL, writePrelude, func(*pgx.Batch) {})
	require.True(t, pgconn.SafeToRetry(err))
	require.False(t, InPart(err))
	var refused *pgconn.ConnectError
	require.True(t, errors.As(err, &refused))
	require.Equal(t, Describe(refused), Describe(err))
}

func TestScanErrorsAreNotConnectionErrors(t *testing.T) {
	t.Parallel()
	pool := dbtest.New(t).Pool
	var number int
	var one string
	for what, err := range map[string]error{
		"a column of another type": pool.QueryRow(t.Context(), "select 'canary'::text").Scan(&number),
		"a null":                   pool.QueryRow(t.Context(), "select null::text").Scan(&one),
		"too few columns":          pool.QueryRow(t.Context(), "select 'a', 'b'").Scan(&one),
		"no row":                   pool.QueryRow(t.Context(), "select 'a' where false").Scan(&one),
		"an argument":              pool.QueryRow(t.Context(), "select $1::int", struct{ Name string }{"canary"}).Scan(&number),
	} {
		require.Error(t, err, what)
		require.True(t, IsMismatch(fmt.Errorf("wrapped: %w", err)), "%s: %v", what, err)
		require.Contains(t, Describe(err), "do not match", what)
		require.NotContains(t, Describe(err), "canary", what)
	}
	_, refused := pgconn.Connect(t.Context(), "postgres://nobody@127.0.0.1:1/x")
	for _, err := range []error{
		refused, io.ErrUnexpectedEOF, net.ErrClosed, context.DeadlineExceeded, &pgconn.PgError{Code: "57P01"}, pgconn.ErrConnClosed,
	} {
		require.False(t, IsMismatch(err), err)
	}
}

// A demoted primary still serves reads. Every write must report that it is read-only.
func TestEveryWriteToStandbyFailsAsReadOnly(t *testing.T) {
	t.Parallel()
	server := dbtest.NewServer(t)
	db := server.New(t)
	s := newStore(db.Schema, Guards{Cancel: []int16{0}, Redrive: []int16{3, 4}})
	job := []NewJob{aJob()}
	writes := map[string]func(ctx context.Context) error{
		"InsertCommitted": func(ctx context.Context) error {
			_, err := s.InsertCommitted(ctx, db.Pool, job, []int{0}, Handoff{}, 0)
			return err
		},
		"Claim": func(ctx context.Context) error {
			_, _, err := s.Claim(ctx, db.Pool, Claimant{"w", uuid.New(), time.Minute}, Lane{Channel: "EMAIL", Limit: 1, Ranges: []Range{{Priority: 2, Limit: 1}}})
			return err
		},
		"InTx": func(ctx context.Context) error {
			return InTx(ctx, db.Pool, func(q Querier) error { return s.SetPaused(ctx, q, "SMS", true, notifyqtype.Operation{}) })
		},
		"a statement of its own": func(ctx context.Context) error {
			_, err := db.Pool.Exec(ctx, "delete from "+db.Schema+".operations")
			return err
		},
	}
	server.Demote(t)
	db.Pool.Reset()
	for name, write := range writes {
		err := write(t.Context())
		require.True(t, IsReadOnly(err), "%s: %v", name, err)
		require.True(t, IsReadOnly(fmt.Errorf("wrapped: %w", err)))
		require.False(t, IsDataError(err) || IsRowError(err) || MayRepeat(err), name)
	}
	_, err := s.Jobs(t.Context(), db.Pool, nil, uuid.New())
	require.NoError(t, err, "it can be read")
	require.False(t, IsReadOnly(err))
	server.Promote(t)
	for name, write := range writes {
		require.NoError(t, write(t.Context()), name)
	}
}

func TestInternalErrorFromPostgreSQLIsNoOutage(t *testing.T) {
	t.Parallel()
	_, raised := dbtest.New(t).Pool.Exec(t.Context(), "do $$ begin raise using errcode = 'XX000'; end $$")
	fatal := &pgconn.PgError{Severity: "FATAL", Code: "XX000", Routine: "RelationBuildDesc"}

	for _, err := range []error{raised, fatal} {
		require.Equal(t, "XX000", Code(err))
		require.False(t, IsTransientState(Code(err)))
		require.Equal(t, "database error XX000", Describe(err))
	}
}
