package integration

import (
	"context"
	"slices"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/base/topics"
	"github.com/notifyq/notifyq/internal/test/dbtest"
)

// Runs the script that docs/reference/shards.md uses to split a schema.
func TestTenantCanBeMovedOutOfASchema(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	of := func(tenant string) func(*notifyq.Notification) {
		return func(n *notifyq.Notification) { n.Tenant = tenant }
	}
	stays, goes := b.scheduleMany(5, of("acme")), b.scheduleMany(5, of("bolt"))
	none := b.schedule()
	c := newCourier(nil)
	c.respond = func(_ context.Context, d notifyq.Delivery) error {
		if d.Attempt == 1 {
			return errNo // which leaves a row in notification_attempts
		}
		return nil
	}
	cfg := b.config(c)
	cfg.RateLimits, cfg.RecordEvents = []notifyq.RateLimit{{Max: 1000, Window: time.Hour}}, true
	b.start(cfg)
	b.awaitCount(notifyq.StatusSent, 11)
	b.publish(1)
	for _, id := range slices.Concat(stays, goes, []uuid.UUID{none}) {
		_, err := b.client.RecordReports(t.Context(), []notifyq.Report{{Kind: notifyq.ReportDelivered, Provider: "ses", JobID: id}})
		require.NoError(t, err)
	}
	for _, tenant := range []string{"acme", "bolt"} {
		require.NoError(t, b.client.ForTenant(tenant).Group("may").Pause(t.Context(), operator))
	}

	require.NoError(t, b.Divide(t.Context(), "../../../..", "tenant = any ('{bolt,dormant}')"))
	moves := one[[]string](b, `select array_agg(tenant order by tenant) from @tenant_limits where moved_at is not null`)
	require.Equal(t, []string{"bolt", "dormant"}, moves, "links outlive all rows of a tenant")

	for path, schedule := range b.schedulingPaths() {
		n := email(path)
		n.Tenant = "bolt"
		require.Equal(t, "tenant_moved", schedule(n), path)
	}

	moved := email("forwarded")
	moved.Tenant = "bolt"
	results := b.storeRequests(b.requestsTo("north", moved, email("stays"))...)
	require.ErrorIs(t, results[0], notifyq.ErrTenantMoved)
	require.True(t, notifyq.IsPermanent(results[0]))
	require.NoError(t, results[1])

	for table, id := range map[string]string{
		"notifications": "id", "notification_outcomes": "id", "notification_attempts": "id", "outbox_events": "job_id", "rate_limit_reservations": "job_id",
		"delivery_reports": "job_id",
	} {
		require.Zero(t, b.count("@"+table+" where "+id+" = any($1)", goes), table)
		require.Equal(t, 6, b.count("@"+table+" where "+id+" = any($1)", append(stays, none)), table)
	}
	require.Equal(t, []string{"acme"}, one[[]string](b, `select array_agg(tenant) from @groups`))
	require.Equal(t, 1, b.count("@outbox_events where job_id is null"), "the application event")
}

func TestForwardedRequestsAndTheEmptyTenantStayInTheOldSchema(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	b.publish(1)
	b.exec(`update @outbox_events set tenant = 'bolt', channel = 'EMAIL', topic = $1`, topics.ForwardPrefix+"east")

	require.NoError(t, b.Divide(t.Context(), "../../../..", "tenant = 'bolt'"))
	require.Equal(t, 1, b.count("@outbox_events"))

	old := &dbtest.DB{Pool: b.Pool, Schema: b.Schema + "_moved"}
	b.exec("alter schema " + b.Schema + " rename to " + old.Schema)
	err := old.Divide(t.Context(), "../../../..", "tenant <> 'bolt'")
	b.exec("alter schema " + old.Schema + " rename to " + b.Schema)
	require.ErrorContains(t, err, "the empty tenant must stay")

	b.exec(`delete from @tenant_limits where tenant = 'bolt'`) // as in a fresh copy
	require.NoError(t, b.Divide(t.Context(), "../../../..", "tenant <> 'bolt'"))
	require.Zero(t, b.count("@outbox_events"), "a copy has no requests")
}

func TestNewSchemaKeepsTheSuppressionsOfTheEmptyTenant(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	b.exec(`insert into @suppressions (id, address_hash, created_at, tenant, channel, category, reason)
		select gen_random_uuid(), 1, now(), unnest(array['', 'acme', 'bolt']), 'EMAIL', 'orders', 'unsubscribe'`)

	require.NoError(t, b.Divide(t.Context(), "../../../..", "tenant <> 'bolt'"))
	require.Equal(t, []string{"", "bolt"}, one[[]string](b, `select array_agg(tenant order by tenant) from @suppressions`))
}
