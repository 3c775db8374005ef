package integration

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/engine/testmode"
	"github.com/notifyq/notifyq/internal/postgres/listen"
	"github.com/notifyq/notifyq/internal/test/dbtest"
)

// moment is the timeout for a call that must not succeed.
const moment = 500 * time.Millisecond

// stallCommits makes every commit wait for a standby that does not exist, until back is called.
func (b *bundle) stallCommits() (back func()) {
	b.t.Helper()
	waits := func() bool {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(b.t.Context()), moment)
		defer cancel()
		_, err := b.Pool.Exec(ctx, b.sql(`insert into @channel_states (channel) values ('X') on conflict (channel) do update set channel = 'X'`))
		return errors.Is(err, context.DeadlineExceeded)
	}
	set := func(names string) {
		ctx := context.WithoutCancel(b.t.Context())
		_, err := b.Pool.Exec(ctx, `alter system set synchronous_standby_names = '`+names+`'`)
		require.NoError(b.t, err)
		_, err = b.Pool.Exec(ctx, `select pg_reload_conf()`)
		require.NoError(b.t, err)
		require.Eventually(b.t, func() bool { return waits() == (names != "") }, patience, poll)
	}
	set("nobody")
	b.t.Cleanup(func() { set("") })
	return func() { set("") }
}

// A retry of a call that no standby has confirmed must not succeed, because a failover would lose the job.
func TestSystemUnreplicatedCommitIsNotAcknowledged(t *testing.T) {
	t.Parallel()
	server := dbtest.NewServer(t)
	b := bundleOn(t, server.New(t))
	known := b.scheduled(email("known"))
	cancelled := b.schedule()
	_, err := b.client.Cancel(t.Context(), cancelled, notifyq.Operation{})
	require.NoError(t, err)
	back := b.stallCommits()
	hasty := b.client
	calls := map[string]func(ctx context.Context) error{
		"Schedule": func(ctx context.Context) error {
			_, err := hasty.Schedule(ctx, email("new"))
			return err
		},
		"ScheduleMany": func(ctx context.Context) error {
			_, err := hasty.ScheduleMany(ctx, []notifyq.Notification{email("known"), email("many")})
			return err
		},
		"a replay": func(ctx context.Context) error {
			_, err := hasty.Schedule(ctx, email("known"))
			return err
		},
		"a replay in a transaction": func(ctx context.Context) error {
			return pgx.BeginFunc(ctx, b.Pool, func(tx pgx.Tx) error {
				_, err := hasty.ScheduleTx(ctx, tx, email("known"))
				return err
			})
		},
		"Cancel again": func(ctx context.Context) error {
			_, err := hasty.Cancel(ctx, cancelled, notifyq.Operation{})
			return err
		},
	}
	for name, call := range calls {
		for range 2 {
			ctx, cancel := context.WithTimeout(t.Context(), moment)
			require.ErrorIs(t, call(ctx), context.DeadlineExceeded, name)
			cancel()
		}
	}
	back()
	for name, call := range calls {
		require.NoError(t, call(t.Context()), name)
	}
	again := b.scheduled(email("known"))
	require.True(t, again.Replayed)
	require.Equal(t, known.ID, again.ID)
}

// PostgreSQL reports a commit as successful when its wait for a standby is cancelled.
func TestSystemCancelledStandbyWaitIsAnError(t *testing.T) {
	t.Parallel()
	server := dbtest.NewServer(t)
	b := bundleOn(t, server.New(t))
	back := b.stallCommits()
	client := b.newClient(b.newPool(notifyq.TendPool, with("application_name", "caller")), notifyq.ClientConfig{})
	done := make(chan error, 1)
	go func() {
		_, err := client.Schedule(t.Context(), email("k"))
		done <- err
	}()
	require.Eventually(t, func() bool {
		// The probe of stallCommits may still be waiting too.
		return one[int](b, `select count(pg_cancel_backend(pid)) from pg_stat_activity
			where wait_event = 'SyncRep' and application_name = 'caller'`) > 0
	}, patience, poll)
	require.ErrorContains(t, <-done, "cancelled while it waited for a standby")
	back()
	again, err := client.Schedule(t.Context(), email("k"))
	require.NoError(t, err)
	require.True(t, again.Replayed)
}

// The server also reports success if statement_timeout expires while a commit waits for a standby.
func TestSystemStatementTimeoutDoesNotEndStandbyWait(t *testing.T) {
	t.Parallel()
	server := dbtest.NewServer(t)
	b := bundleOn(t, server.New(t))
	id := b.schedule()
	b.stallCommits()
	hasty := b.newClient(b.newPool(with("statement_timeout", "2s")), notifyq.ClientConfig{})
	for name, call := range map[string]func(ctx context.Context) error{
		"Schedule": func(ctx context.Context) error {
			_, err := hasty.Schedule(ctx, email("k"))
			return err
		},
		"Cancel": func(ctx context.Context) error {
			_, err := hasty.Cancel(ctx, id, notifyq.Operation{})
			return err
		},
		"PauseChannel": func(ctx context.Context) error { return hasty.PauseChannel(ctx, "SMS", notifyq.Operation{}) },
	} {
		ctx, cancel := context.WithTimeout(t.Context(), 4*time.Second) // twice as long
		require.ErrorIs(t, call(ctx), context.DeadlineExceeded, name)
		cancel()
	}
}

// An accepted job survives a crash, even if the role's commits are asynchronous.
func TestSystemAcceptedJobSurvivesCrashWithAsynchronousCommit(t *testing.T) {
	t.Parallel()
	server := dbtest.NewServer(t, "synchronous_commit", "off", "wal_writer_delay", "10s", "bgwriter_delay", "10s")
	b := bundleOn(t, server.New(t))
	b.exec(`select pg_switch_wal()`)
	ids := []string{b.schedule().String()}
	many, err := b.client.ScheduleMany(t.Context(), []notifyq.Notification{email("a"), email("b")})
	require.NoError(t, err)
	ids = append(ids, many[0].ID.String(), many[1].ID.String())
	require.NoError(t, b.client.PauseChannel(t.Context(), "SMS", notifyq.Operation{}))
	server.Crash(t)
	server.Restart(t)
	b.Pool.Reset()
	require.Equal(t, len(ids), b.count(`@notifications where id = any($1::uuid[])`, ids))
	require.Equal(t, 1, b.count(`@channel_states where paused_at is not null`))
}

// A read-only database is not modified, and writes return an error. Once it is writable, work resumes: on the same
// connections if the setting was the server's, and on new ones if it was the role's.
func TestSystemReadOnlyDefaultIsRespected(t *testing.T) {
	t.Parallel()
	for name, guard := range map[string]struct{ set, lift string }{
		"of the server": {`alter system set default_transaction_read_only = on`, `alter system reset default_transaction_read_only`},
		"of the database": {
			`alter database postgres set default_transaction_read_only = on`, `alter database postgres reset default_transaction_read_only`,
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			server := dbtest.NewServer(t)
			b := bundleOn(t, server.New(t))
			owner, err := pgx.Connect(t.Context(), b.URL+"&options=-cdefault_transaction_read_only%3Doff")
			require.NoError(t, err)
			defer func() { _ = owner.Close(context.WithoutCancel(t.Context())) }()
			do := func(sql string) {
				_, err := owner.Exec(t.Context(), sql)
				require.NoError(t, err)
				_, err = owner.Exec(t.Context(), `select pg_reload_conf()`)
				require.NoError(t, err)
			}
			c := accepting()
			b.start(b.config(c))
			first := b.schedule()
			b.await(first, notifyq.StatusSent)

			do(guard.set)
			_, err = owner.Exec(t.Context(), `select pg_terminate_backend(pid) from pg_stat_activity where pid <> pg_backend_pid() and backend_type = 'client backend'`)
			require.NoError(t, err) // existing sessions keep their initial settings
			b.Pool.Reset()
			b.logs.awaitMatch(t, "worker.poll_failed", func(e logEntry) bool {
				return e.attrs["error"] == "the database is read-only because of default_transaction_read_only (database error 25006)"
			})
			for call, err := range map[string]error{
				"Schedule": func() error { _, err := b.client.Schedule(t.Context(), email("late")); return err }(),
				"Cancel":   func() error { _, err := b.client.Cancel(t.Context(), first, notifyq.Operation{}); return err }(),
				"Pause":    b.client.PauseChannel(t.Context(), "SMS", notifyq.Operation{}),
			} {
				require.ErrorContains(t, err, "read-only", call)
			}
			require.Equal(t, 1, b.count(`@notifications`))

			do(guard.lift)
			late := email("late")
			require.Eventually(t, func() bool {
				_, err := b.client.Schedule(t.Context(), late)
				return err == nil
			}, patience, poll)
			b.awaitCount(notifyq.StatusSent, 2)
		})
	}
}

// idle_session_timeout must not end a waiting listener.
func TestSystemListenerSurvivesIdleSessionTimeout(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	short := b.through(b.newPool(with("idle_session_timeout", "3s", "application_name", b.Schema)))
	worker := short.listening(accepting(), func(cfg *notifyq.WorkerConfig) {
		cfg.PollInterval = time.Minute
		tune(cfg, func(o *testmode.Options) { o.Listener = listen.Times{Connect: patience, Timeout: patience} }) // only the server may end it
	})
	// A session is exempt only after its self-test. If that takes longer than the timeout, the listener reconnects.
	listener := b.awaitListener(b.Schema)
	lost := b.logs.matching("listener.lost", nil)
	for range 2 { // sessions that are idle for as long are terminated
		conn, err := pgx.ConnectConfig(t.Context(), short.Pool.Config().ConnConfig)
		require.NoError(t, err)
		_, err = conn.WaitForNotification(t.Context())
		require.Error(t, err)
	}
	require.True(t, worker.Stats().Listening)
	require.Equal(t, listener, b.awaitListener(b.Schema))
	require.Len(t, b.logs.matching("listener.lost", nil), len(lost))
}
