package integration

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/store/schema"
	"github.com/notifyq/notifyq/internal/test/dbtest"
	"github.com/notifyq/notifyq/migrate"
)

// Follows the steps in docs/guides/restore.md.
func TestSystemLogicalSwitchoverLosesNothing(t *testing.T) {
	t.Parallel()
	from := dbtest.NewServer(t, "wal_level", "logical")
	old := bundleOn(t, from.New(t))
	old.exec(`insert into @operations (what, actor, reason) select 'erase', 'an earlier release', '' from generate_series(1, 100)`)
	stopWrites := old.runEverything()
	old.scheduleMany(20, func(n *notifyq.Notification) { n.Delay = time.Hour })
	old.publish(5)

	to := dbtest.NewServer(t, "wal_level", "logical")
	db := *old.DB
	db.URL, db.Pool = to.URL(), openPool(t, to.URL())
	_, err := db.Pool.Exec(t.Context(), "create schema other") // two new servers would give the same migrations the same OIDs
	require.NoError(t, err)
	_, err = migrate.Up(t.Context(), db.Pool, migrate.Options{Schema: old.Schema})
	require.NoError(t, err)
	b := bundleOn(t, &db)
	b.exec(`truncate @schema_version`) // as pg_dump --schema-only leaves it
	old.exec(`create publication notifyq for all tables`)
	_, err = b.Pool.Exec(t.Context(), fmt.Sprintf(`create subscription notifyq connection '%s' publication notifyq`, from.URL()))
	require.NoError(t, err)
	stopWrites() // the late jobs must be the last write, so that their arrival shows that the copy is complete
	late := old.scheduleMany(20, func(n *notifyq.Notification) { n.Delay = time.Hour })
	require.Eventually(t, func() bool {
		return b.count(`pg_subscription_rel where srsubstate <> 'r'`) == 0 && b.count(`@notification_queue where id = any($1)`, late) == len(late)
	}, patience, poll)
	contents := func(b *bundle, table string) string {
		return one[string](b, fmt.Sprintf(`select coalesce(string_agg(t::text, e'\n' order by t::text), '') from @%s t`, table))
	}
	for _, table := range schema.Tables() {
		require.Equal(t, contents(old, table), contents(b, table), table)
	}
	b.exec(`drop subscription notifyq`)
	b.keys.Store(old.keys.Load()) // otherwise it would reuse the same idempotency keys

	require.NoError(t, b.client.ReleaseCopy(t.Context(), operator))
	b.exec(`update @notification_queue set next_attempt_at = now()`)
	b.runEverything()
	for _, id := range late {
		b.await(id, notifyq.StatusSent)
	}
	db.CheckInvariants(t)
}

// PostgreSQL refuses to change rows of a published table that has no key.
func TestSystemEverythingWorksWithAPublicationForAllTables(t *testing.T) {
	t.Parallel()
	b := bundleOn(t, dbtest.NewServer(t, "wal_level", "logical").New(t))
	b.exec(`create publication everything for all tables`)
	b.exec(`insert into @claim_marks (channel, priority, marked_at, next_attempt_at, id)
		select 'EMAIL', 1, now() - interval '1 hour', now(), gen_random_uuid() from generate_series(1, 10)`)
	b.runEverything()
	require.Eventually(t, func() bool {
		return b.count(`@claim_marks where marked_at < now() - interval '30 minutes'`) == 0
	}, patience, poll, "old marks are removed")
	require.NotRegexp(t, `\b55000\b`, b.logs.written())
}
