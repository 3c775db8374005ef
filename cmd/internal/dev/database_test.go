package dev

import (
	"context"
	"io"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"
	"golang.org/x/sync/errgroup"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/dev/demo"
	"github.com/notifyq/notifyq/internal/test/dbtest"
	"github.com/notifyq/notifyq/internal/test/level"
	"github.com/notifyq/notifyq/migrate"
	"github.com/notifyq/notifyq/notifyqtest"
)

// requireRefusal waits for -dev to end before it is ready, and returns its error.
func (r *running) requireRefusal(t *testing.T) error {
	t.Helper()
	require.Eventually(t, func() bool { return len(r.ended) > 0 || strings.Contains(r.screen.String(), "is running") },
		patience, 5*time.Millisecond)
	require.NotContains(t, r.screen.String(), "is running")
	require.NotContains(t, r.screen.String(), "was deleted")
	return <-r.ended
}

// The mock provider would mark real jobs as sent without delivering them.
func TestDevRefusesAUsedSchemaThatItDidNotCreate(t *testing.T) {
	t.Parallel()
	db := dbtest.New(t)
	client := newClient(t, db)
	requireRefused := func(state string) {
		t.Helper()
		t.Log(state)
		err := launch(t, db).requireRefusal(t)
		require.ErrorContains(t, err, "DATABASE_URL: -dev did not create the schema "+db.Schema)
		require.ErrorContains(t, err, "unset DATABASE_URL, or set DATABASE_SCHEMA to a new name")
	}

	_, err := db.Pool.Exec(t.Context(), "insert into "+db.Schema+".database_origins values (1, 1)")
	require.NoError(t, err)
	requireRefused("a worker has run, but no job exists yet")

	_, err = db.Pool.Exec(t.Context(), "delete from "+db.Schema+".database_origins")
	require.NoError(t, err)

	job := schedule(t, db)
	requireRefused("a job waits")
	job, err = client.Get(t.Context(), job.ID)
	require.NoError(t, err)
	require.Equal(t, notifyq.StatusPending, job.Status)
	require.Zero(t, job.AttemptCount)

	_, err = client.Cancel(t.Context(), job.ID, notifyq.Operation{})
	require.NoError(t, err)
	requireRefused("idle")

	receiver, err := demo.NewReceiver(db.Pool, demo.ReceiverConfig{Schema: db.Schema})
	require.NoError(t, err)
	require.NoError(t, receiver.Setup(t.Context()))
	requireRefused("used with DEMO=true")
}

// An application can be deployed on a schema that -dev has created.
func TestDevLeavesItsSchemaToAnotherWorker(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	db := dbtest.New(t)
	first := run(t, db)
	first.shows(t, "is running")
	second := run(t, db)
	second.shows(t, "is running")

	worker, err := notifyq.NewWorker(db.Pool, dbtest.WithMargins(notifyq.WorkerConfig{
		Client:    newClient(t, db),
		Providers: map[notifyq.Channel]notifyq.ProviderConfig{notifyq.ChannelEmail: {Provider: new(notifyqtest.Provider)}},
	}))
	require.NoError(t, err)

	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	var group errgroup.Group
	group.Go(func() error { return worker.Run(ctx) })

	want := "DATABASE_URL: a worker other than -dev has used the schema " + db.Schema
	require.Eventually(t, func() bool { return len(first.ended) > 0 && len(second.ended) > 0 }, patience, 5*time.Millisecond)
	require.ErrorContains(t, <-first.ended, want)
	require.ErrorContains(t, <-second.ended, want)

	stop() // as during a deployment
	require.NoError(t, group.Wait())
	require.ErrorContains(t, run(t, db).requireRefusal(t), want)
}

func TestDevUsesAMigratedSchemaAgain(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	db := dbtest.New(t)
	first := launch(t, db)
	first.shows(t, "is running")
	schedule(t, db)
	require.NoError(t, first.end(t))

	launch(t, db).shows(t, "is running")
}

func TestDevCreatesItsSchemaAndUsesItAgain(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	for name, setUp := range map[string]string{
		"no schema":                    "",
		"the application's own tables": "create schema notifyq; create table notifyq.orders ()",
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			pool, err := pgxpool.New(t.Context(), dbtest.NewDatabase(t))
			require.NoError(t, err)
			defer pool.Close()

			exec := func(sql string) {
				_, err := pool.Exec(t.Context(), sql)
				require.NoError(t, err)
			}
			prepare := func() error { return prepareSchema(t.Context(), pool, "notifyq", false, screen{io.Discard}) }
			prepareAtOnce := func() error {
				var group errgroup.Group
				for range 3 {
					group.Go(prepare)
				}
				return group.Wait()
			}
			exec(setUp)

			// The first runs die after a few migrations.
			exec(`
				create function public.fail() returns event_trigger language plpgsql as $$
				begin
					if (select count(*) from pg_class where relname in ('operations', 'workers')) = 2 then
						raise 'injected failure';
					end if;
				end $$;
				create event trigger fail on ddl_command_end execute function public.fail()`)
			require.ErrorContains(t, prepareAtOnce(), "injected failure")
			exec("drop event trigger fail")

			require.NoError(t, prepareAtOnce())
			require.NoError(t, prepare())
			require.NoError(t, migrate.Validate(t.Context(), pool, migrate.Options{}))
		})
	}
}
