package integration

import (
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
)

// The guarantees must hold on databases that others have configured.

// A caller's transaction keeps its own synchronous_commit. In the library's transactions, only off is raised.
func TestCommitsAreDurableAndKeepCallerSettings(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	b.exec(`create table @seen (value text)`)
	b.exec(`create function @look() returns trigger language plpgsql as $$
		begin insert into @seen select current_setting('synchronous_commit') || ' ' || current_setting('statement_timeout'); return null; end$$`)
	b.exec(`create constraint trigger look after insert on @notifications deferrable initially deferred
		for each row execute function @look()`) // which runs at the commit
	for set, want := range map[string]string{"off": "local", "local": "local", "on": "on", "remote_write": "remote_write", "remote_apply": "remote_apply"} {
		pool := b.newPool(with("synchronous_commit", set, "statement_timeout", "9s"))
		client := b.newClient(pool, notifyq.ClientConfig{})
		_, err := client.Schedule(t.Context(), email(set))
		require.NoError(t, err)
		require.Equal(t, want+" 0", one[string](b, `delete from @seen returning value`))
		require.NoError(t, pgx.BeginFunc(t.Context(), pool, func(tx pgx.Tx) error {
			_, err := client.ScheduleTx(t.Context(), tx, email(set+" tx"))
			return err
		}))
		require.Equal(t, set+" 9s", one[string](b, `delete from @seen returning value`))
	}
}

// With a short statement_timeout on the role, each call does part of the work and the next call continues.
func TestBulkWorkFitsIntoAShortStatementTimeout(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	ids := b.dead("slow", 60, nil)
	// Each row takes 5 ms, whatever the machine.
	b.exec(`create function @slow() returns trigger language plpgsql as $$begin perform pg_sleep(0.005); return new; end$$`)
	b.exec(`create trigger slow before insert on @notification_queue for each row execute function @slow()`)
	short := b.newClient(b.newPool(with("statement_timeout", "200ms")), notifyq.ClientConfig{})
	retried := 0
	for left := 1; left > 0; {
		done, err := short.RedriveMany(t.Context(), notifyq.RedriveParams{Limit: 1000})
		require.NoError(t, err)
		retried += done.Retried
		left = done.Remaining
	}
	require.Equal(t, len(ids), retried)
}

// A channel's claims are serialized. A worker waits for the lock inside a transaction, and must not lose its
// session for that.
func TestRoleTransactionTimeoutDoesNotStopWorker(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	if one[int](b, `select current_setting('server_version_num')::int / 10000`) < 17 {
		t.Skip("PostgreSQL 17 has it")
	}
	short := b.through(b.newPool(with("transaction_timeout", "200ms")))
	c := accepting()
	b.exec(`create function @slow() returns trigger language plpgsql as $$begin perform pg_sleep(0.005); return new; end$$`)
	b.exec(`create trigger slow before update on @notification_queue for each row
		when (new.status = 1 and old.status = 0) execute function @slow()`)
	ids := b.scheduleMany(100) // the claim takes half a second
	for range 3 {
		short.start(short.config(c))
	}
	b.awaitCount(notifyq.StatusSent, len(ids))
	requireOnce(t, c, ids)
	require.Empty(t, b.logs.matching("worker.poll_failed", nil))
}
