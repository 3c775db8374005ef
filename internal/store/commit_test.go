package store

import (
	"context"
	"errors"
	"fmt"
	"io"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/internal/test/dbtest"
)

func TestErrorsThatLeaveCommitOutcomeUnknown(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		err  error
		open bool
	}{
		"the connection broke":      {io.ErrUnexpectedEOF, true},
		"no answer in time":         {context.DeadlineExceeded, true},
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
	err = pipeline(t.Context(), pool, beginSQL, patient, func(*pgx.Batch) {})
	require.True(t, pgconn.SafeToRetry(err))
	require.False(t, InPart(err))
	var refused *pgconn.ConnectError
	require.True(t, errors.As(err, &refused))
	require.Equal(t, Describe(refused), Describe(err))
}
