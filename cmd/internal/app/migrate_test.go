package app

import (
	"context"
	"net/http"
	"net/url"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/jackc/pgx/v5/pgproto3"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/cmd/internal/settings"
	"github.com/notifyq/notifyq/internal/test/dbtest"
	"github.com/notifyq/notifyq/internal/test/level"
)

// migrateInBackground runs migrate up until ctx ends. It returns the output and a function that waits for the exit code.
func migrateInBackground(ctx context.Context, database string) (out *buffer, code func() int) {
	out = &buffer{}
	ended := make(chan int, 1)
	p := Process{
		Role: settings.RoleAPI, Args: []string{"migrate", "up"}, Environ: []string{"DATABASE_URL=" + database}, Stdout: out, Stderr: out,
	}
	go func() { ended <- p.main(ctx) }()
	return out, func() int { return <-ended }
}

func waits(out *buffer) func() bool {
	return func() bool {
		return strings.Contains(out.String(), `msg="waiting for the database" reason="DATABASE_URL: cannot connect to the server`)
	}
}

func TestMigrateUpCanBeInterruptedWhileWaiting(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	out, code := migrateInBackground(ctx, "postgres://u:p@127.0.0.1:1/x")
	until(t, "it logs what it is waiting for", waits(out))
	stop()
	require.Equal(t, exitFailed, code(), out.String())
}

// This must work on the first try, because an unready pod is a poor way to learn about missing grants.
func TestSeparateRuntimeRoleIsReadyAfterMigrateUp(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	owner := dbtest.NewDatabase(t)
	admin, err := pgxpool.New(t.Context(), owner)
	require.NoError(t, err)
	defer admin.Close()
	u, err := url.Parse(owner)
	require.NoError(t, err)
	role := strings.TrimPrefix(u.Path, "/") + "_app"
	_, err = admin.Exec(t.Context(), "create role "+role+" login password 'p'")
	require.NoError(t, err)
	defer func() {
		_, err := admin.Exec(context.WithoutCancel(t.Context()), "drop owned by "+role+" cascade; drop role "+role)
		require.NoError(t, err)
	}()
	u.User = url.UserPassword(role, "p")

	out, code := command(t, []string{"DATABASE_URL=" + u.String()}, "migrate", "up")
	require.Equal(t, exitFailed, code, out)
	require.Contains(t, out, "role "+role+" lacks the CREATE privilege on database")

	out, code = command(t, []string{"DATABASE_URL=" + owner}, "migrate", "up")
	require.Zero(t, code, out)
	api := launch(t, settings.RoleAPI, "DATABASE_URL="+u.String())
	until(t, "it names the grants", func() bool {
		return strings.Contains(api.stdout(), `"run":"DATABASE_GRANT_TO=`+role+` notifyq-api migrate up"`)
	})
	out, code = command(t, []string{"DATABASE_URL=" + owner, "DATABASE_GRANT_TO=" + role}, "migrate", "up")
	require.Zero(t, code, out)
	until(t, "it is ready", func() bool { code, _ := api.get("/readyz"); return code == http.StatusOK })
	require.Zero(t, api.end())
}

// Neon and Supavisor report an outage as XX000, at the login or in place of a statement's response.
func TestMigrateUpWaitsForAProxyWithoutABackend(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	var logins, statements atomic.Int32
	gateway := dbtest.Gateway{
		Login: func(params map[string]string) *pgproto3.ErrorResponse {
			if logins.Add(1) == 1 {
				return dbtest.Fatal("XX000", "cannot wake the database")
			}
			return dbtest.DropParameters(params)
		},
		Statement: func(string) *pgproto3.ErrorResponse {
			if statements.Add(1) == 1 {
				return dbtest.Fatal("XX000", "the pool is full")
			}
			return nil
		},
	}

	out, code := command(t, []string{"DATABASE_URL=" + gateway.Start(t, dbtest.NewDatabase(t))}, "migrate", "up")
	require.Zero(t, code, out)
	require.Equal(t, 2, strings.Count(out, `msg="waiting for the database" reason="database error XX000: a proxy`), out)
	require.Contains(t, out, "schema notifyq: version 0 -> ")
}

func TestMigrateThroughATransactionPooler(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	db := dbtest.New(t)
	pooler := "DATABASE_URL=" + dbtest.NewPooler(t, db.URL, 1)
	for _, action := range []string{"up", "status", "status"} { // the second status would meet the first one's prepared statements
		out, code := command(t, []string{pooler, "DATABASE_SCHEMA=" + db.Schema}, "migrate", action)
		require.Zero(t, code, out)
	}

	out, code := command(t, []string{pooler, "DATABASE_SCHEMA=pending"}, "migrate", "up")
	require.Zero(t, code, out)
	require.Contains(t, out, "schema pending: version 0 -> ")
	_, err := db.Pool.Exec(t.Context(), "drop schema pending cascade")
	require.NoError(t, err)

	out, code = command(t, []string{"DATABASE_URL=" + dbtest.NewPooler(t, db.URL, 1, "pool_mode = statement")}, "migrate", "up")
	require.Equal(t, exitFailed, code, out)
	require.Contains(t, out, "give migrations a direct connection")
}
