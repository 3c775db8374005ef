package integration

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	_ "github.com/jackc/pgx/v5/stdlib"
	_ "github.com/lib/pq"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/test/dbtest"
)

// However a transaction was begun, the same calls return the same results and leave the same rows.
func TestSystemAllTransactionTypesBehaveTheSame(t *testing.T) {
	t.Parallel()
	now := time.Now().UTC().Truncate(time.Microsecond)
	transcript := func(t *testing.T, way int, options string) []string {
		return throughCallersTx(t, now, func(b *bundle, c *notifyq.Client) callersTx { return beginnings[way].begin(b, c, options) })
	}
	want := transcript(t, 0, "")
	for i, way := range beginnings {
		for name, options := range map[string]string{"": "", ", odd formats": odd} {
			t.Run(way.name+name, func(t *testing.T) {
				t.Parallel()
				got := transcript(t, i, options)
				require.Len(t, got, len(want))
				for line := range want {
					require.Equal(t, want[line], got[line])
				}
			})
		}
	}
}

// A pooler in transaction mode dictates the query mode, so everything must work in every mode.
func TestSystemEveryQueryModeWorks(t *testing.T) {
	t.Parallel()
	for _, mode := range queryModes {
		t.Run(mode.String(), func(t *testing.T) {
			t.Parallel()
			b := newBundle(t)
			pool := b.newPool(func(cfg *pgxpool.Config) { cfg.ConnConfig.DefaultQueryExecMode = mode })
			b.client = b.newClient(pool, notifyq.ClientConfig{})
			b.liveThroughEverything(pool)
		})
	}
}

// Statements use the schema's tables, not others of the same name, regardless of search_path.
func TestSystemSearchPathDoesNotMatter(t *testing.T) {
	t.Parallel()
	for name, path := range map[string]func(decoy string) string{
		"foreign": func(decoy string) string { return decoy + ",public" },
		"empty":   func(string) string { return "" },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			b := newBundle(t)
			decoy := "decoy_" + b.Schema
			b.exec(`create schema ` + decoy)
			t.Cleanup(func() {
				_, err := b.Pool.Exec(context.WithoutCancel(t.Context()), `drop schema `+decoy+` cascade`)
				require.NoError(t, err)
			})
			tables := one[[]string](b, `select array_agg(relname::text) from pg_class
				where relnamespace = $1::regnamespace and relkind in ('r', 'v')`, b.Schema)
			for _, table := range tables {
				b.exec(fmt.Sprintf(`create table %s.%s (id uuid, version integer, status smallint, channel text)`, decoy, table))
			}
			pool := b.newPool(with("search_path", path(decoy)))
			b.client = b.newClient(pool, notifyq.ClientConfig{})
			b.liveThroughEverything(pool)
			for _, table := range tables {
				require.Zero(t, b.count(decoy+"."+table))
			}
		})
	}
}

// PgBouncer runs in transaction mode, with two connections shared by the client, worker, relay and listener. The test
// omits the modes that pgx does not support there: named statements, and a description used in a second round trip,
// which may reach another server connection.
func TestSystemEverythingWorksThroughPgBouncer(t *testing.T) {
	t.Parallel()
	for _, mode := range []pgx.QueryExecMode{pgx.QueryExecModeCacheDescribe, pgx.QueryExecModeExec, pgx.QueryExecModeSimpleProtocol} {
		t.Run(mode.String(), func(t *testing.T) {
			t.Parallel()
			b := newBundle(t)
			pool := openPool(t, dbtest.NewPooler(t, b.URL, 2), func(cfg *pgxpool.Config) {
				cfg.ConnConfig.DefaultQueryExecMode = mode
			})
			b.client = b.newClient(pool, notifyq.ClientConfig{})
			b.liveThroughEverything(pool)
			require.NotContains(t, b.logs.written(), "_failed")
		})
	}
}

func TestSystemRedriveWorksInEveryQueryMode(t *testing.T) {
	t.Parallel()
	for _, mode := range queryModes {
		t.Run(mode.String(), func(t *testing.T) {
			t.Parallel()
			b := newBundle(t)
			b.dead("k", 3, func(_ int, n *notifyq.Notification) { n.Tenant = `a'\"{}` })
			b.exec(`update @notification_outcomes set last_error = e'o''no \\ {,} "x" ' || id`)
			through := b.through(b.newPool(func(cfg *pgxpool.Config) { cfg.ConnConfig.DefaultQueryExecMode = mode }))
			through.redriver()
			failures, err := through.client.Failures(t.Context(), notifyq.FailuresParams{})
			require.NoError(t, err)
			require.Len(t, failures.Kinds, 1)
			require.Equal(t, 3, failures.Kinds[0].Count)
			r := through.startRedrive(notifyq.StartRedriveParams{
				Channel: notifyq.ChannelEmail, Recipient: "u@example.test", Tenant: `a'\"{}`, Since: time.Unix(1, 0), Until: time.Now().Add(time.Hour),
				Error: failures.Kinds[0].Error, PerSecond: 1000, Operation: notifyq.Operation{Actor: `o'a`, Reason: `\"{}`},
			})
			require.Equal(t, 3, r.Total)
			paused, err := through.client.PauseRedrive(t.Context(), r.ID, operator)
			if err == nil {
				require.Equal(t, operator, paused.ChangedBy)
				_, err = through.client.ResumeRedrive(t.Context(), r.ID, operator)
				require.NoError(t, err)
			}
			require.Equal(t, 3, through.awaitRedrive(r.ID, isDone).Done)
			all, err := through.client.Redrives(t.Context())
			require.NoError(t, err)
			require.Len(t, all, 1)
		})
	}
}
