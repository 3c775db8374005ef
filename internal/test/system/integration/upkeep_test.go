package integration

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/test/dbtest"
	"github.com/notifyq/notifyq/migrate"
)

func TestHealthRemindsOfExpiringKeysAndStaysOK(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	b.idleWorker()
	for name, left := range map[string]string{"soon": "10 minutes", "later": "15 days", "past": "-1 day", "rotated": "1 day", "revoked": "1 day"} {
		b.exec(`insert into @api_keys (hash, name, tenant, scopes, expires_at) values (sha256($1::text::bytea), $1, 'acme', '{read}', now() + $2::interval)`, name, left)
	}
	b.exec(`update @api_keys set replaced_at = now() where name = 'rotated'`)
	b.exec(`update @api_keys set revoked_at = now() where name = 'revoked'`)

	all := b.health(b.client).Reminders
	require.Len(t, all, 1)
	require.Equal(t, "key_expiring", all[0].Code)
	require.Contains(t, all[0].Do, "keys rotate soon")
	own := b.health(b.client.ForTenant("acme")).Reminders
	require.Len(t, own, 1)
	require.NotContains(t, own[0].Text+own[0].Do, "soon")
	require.Empty(t, b.health(b.client.ForTenant("zeta")).Reminders)

	b.exec(`update @api_keys set expires_at = now() + interval '7 days' where name = 'soon'`)
	require.Empty(t, b.health(b.client).Reminders, "a weekly key that was just rotated")
	b.exec(`update @api_keys set created_at = now() - interval '90 days'`)
	require.Len(t, b.health(b.client).Reminders, 1)
}

func TestHealthRemindsOfALargeHistoryWithoutRetention(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	b.idleWorker()
	b.exec(`update @workers set settings = '[]'`)
	require.Empty(t, b.health(b.client).Reminders)
	b.exec(`update pg_class set reltuples = 2500000 where oid = '@notification_outcomes'::regclass`)
	defer b.exec(`analyze @notification_outcomes`)

	// Measuring needs no more than the service's grants.
	service, err := notifyq.NewClient(servicePool(t, b, "size_"+b.Schema), dbtest.WithMargins(notifyq.ClientConfig{Schema: b.Schema}))
	require.NoError(t, err)

	const history = "About 2.5 million finished jobs are stored, and no worker deletes them."
	reminders := b.health(service).Reminders
	require.Len(t, reminders, 1)
	require.Equal(t, "no_retention", reminders[0].Code)
	require.Equal(t, "Set RETENTION_DAYS (Retention in Go).", reminders[0].Do)

	var megabytes float64
	_, err = fmt.Sscanf(reminders[0].Text, history+" The whole schema takes %f MB.", &megabytes)
	require.NoError(t, err, reminders[0].Text)
	size := one[float64](b, `select sum(pg_total_relation_size(oid))::float8 from pg_class
		where relkind = 'r' and relnamespace = $1::text::regnamespace`, b.Schema)
	require.InDelta(t, size/1e6, megabytes, 0.2) // the text is rounded
	require.Empty(t, b.health(b.client.ForTenant("acme")).Reminders)

	migration, err := b.Pool.Begin(t.Context())
	require.NoError(t, err)
	defer func() { _ = migration.Rollback(t.Context()) }()
	_, err = migration.Exec(t.Context(), "lock table "+b.Schema+".notice_locks")
	require.NoError(t, err)

	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	locked, err := service.Health(ctx, notifyq.HealthParams{Timeout: time.Hour})
	require.NoError(t, err)
	require.NoError(t, ctx.Err(), "the size must not wait for the lock")
	require.Empty(t, locked.Unchecked)
	require.Len(t, locked.Reminders, 1)
	require.Equal(t, history, locked.Reminders[0].Text)
	require.NoError(t, migration.Rollback(t.Context()))

	cfg := b.config(accepting())
	cfg.Retention = time.Hour
	b.start(cfg)
	require.Eventually(t, func() bool { return one[int](b, `select count(*) from @workers`) == 2 }, patience, 10*time.Millisecond)
	require.Empty(t, b.health(b.client).Reminders)
}

func TestAuditRetentionNeedsItsGrantAndKeepsWhatIsStillRead(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	b.exec(`insert into @operations (id, at, what, actor, reason) overriding system value
		select i, now() - interval '31 days', 'erase', 'ann', 'old' from generate_series(1, 1500) i`) // the first release numbered them
	b.exec(`insert into @channel_states (channel, paused_at) values ('SMS', now())`)
	b.exec(`insert into @operations (id, at, what, channel, actor, reason, paced_until) overriding system value
		select (extract(epoch from at) * 1000000)::bigint << 11, at, what, channel, actor, reason, paced_until
		  from (values (now() - interval '35 days', 'pause', 'SMS', 'ann', 'paused', null::timestamptz),
		               (now() - interval '34 days', 'pause', 'PUSH', 'ann', 'resumed since', null),
		               (now() - interval '33 days', 'set_policy', null, 'users.Open', 'declared', null),
		               (now() - interval '32 days', 'redrive_many', null, 'ann', 'paced', now()),
		               (now() - interval '29 days', 'erase', null, 'ann', 'recent', null)) v (at, what, channel, actor, reason, paced_until)`)
	cfg := b.config(accepting())
	cfg.AuditRetention = 30 * 24 * time.Hour

	role := "audit_" + b.Schema
	pool := servicePool(t, b, role)
	run := func(ctx context.Context) error {
		worker, err := notifyq.NewWorker(pool, dbtest.WithMargins(cfg))
		if err != nil {
			return err
		}
		return worker.Run(ctx)
	}
	ctx, stop := context.WithTimeout(t.Context(), patience)
	defer stop()
	require.ErrorContains(t, run(ctx), "grant delete on")

	_, err := b.Pool.Exec(t.Context(), "grant delete on "+b.Schema+".operations to "+role)
	require.NoError(t, err)
	done := make(chan error, 1)
	go func() { done <- run(ctx) }()
	require.EqualValues(t, 1501, b.logs.await(t, "housekeeping.pruned").attrs["rows"])
	stop()
	require.NoError(t, <-done)
	require.Equal(t, []string{"paused", "declared", "paced", "recent"}, one[[]string](b, `select array_agg(reason order by id) from @operations`))
}

// servicePool creates a role with the service's grants, and connects as it.
func servicePool(t *testing.T, b *bundle, role string) *pgxpool.Pool {
	t.Helper()
	grants, err := migrate.Grants(b.Schema, role)
	require.NoError(t, err)

	for sql := range strings.Lines("create role " + role + " login\n" + grants) { // Citus needs each one alone, and on the coordinator
		_, err := b.Pool.Exec(t.Context(), sql)
		require.NoError(t, err)
	}
	t.Cleanup(func() {
		_, err := b.Pool.Exec(context.WithoutCancel(t.Context()), `drop owned by `+role+`; drop role `+role)
		require.NoError(t, err)
	})

	asRole := b.Pool.Config()
	asRole.ConnConfig.RuntimeParams["role"] = role
	pool, err := pgxpool.NewWithConfig(t.Context(), asRole)
	require.NoError(t, err)
	t.Cleanup(pool.Close)
	return pool
}
