package integration

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
)

// addDeliveries gives an endpoint waiting deliveries with a body.
func (h *hookFixture) addDeliveries(endpoint string, n int) {
	h.exec(`
insert into @webhook_deliveries (id, event_id, endpoint_id, created_at, next_attempt_at, topic, key, body)
select gen_random_uuid(), gen_random_uuid(), $1::text, now(), now(), 'order.paid', '', '{}' from generate_series(1, $2::int)`,
		one[string](h.bundle, `select id from @tenant_endpoints where name = $1`, endpoint), n)
}

func TestDeletingAnEndpointLeavesNoDelivery(t *testing.T) {
	t.Parallel()
	h := newHookFixture(t)
	h.create("acme", "busy")
	h.create("acme", "kept")
	h.addDeliveries("busy", 12_000)
	h.addDeliveries("kept", 1)

	require.NoError(t, h.acme.Delete(t.Context(), "busy", h.op))
	require.Equal(t, 1, h.count("@webhook_deliveries"))
	require.Equal(t, 1, h.count("@tenant_endpoints"))
	require.Equal(t, 1, h.count("@operations where what = 'delete_webhook'"))
}

func TestDeletingAnEndpointWaitsForALockedDelivery(t *testing.T) {
	t.Parallel()
	h := newHookFixture(t)
	h.create("acme", "busy")
	h.addDeliveries("busy", 2)

	relay, err := h.Pool.Begin(t.Context())
	require.NoError(t, err)
	defer func() { _ = relay.Rollback(t.Context()) }()
	_, err = relay.Exec(t.Context(), h.sql(`select from @webhook_deliveries limit 1 for update`))
	require.NoError(t, err)

	done := make(chan error, 1)
	go func() { done <- h.acme.Delete(t.Context(), "busy", h.op) }()
	require.Eventually(t, func() bool {
		return len(done) > 0 || h.count(`pg_stat_activity where state = 'active' and strpos(query, $1) > 0 and strpos(query, $2) > 0`,
			h.Schema, "delete from") > 0
	}, patience, poll)

	require.NoError(t, relay.Commit(t.Context()))
	require.NoError(t, <-done)
	require.Zero(t, h.count("@webhook_deliveries"))
}

func TestDeletingAnEndpointLeavesNoBodyOfAnOpenTransaction(t *testing.T) {
	t.Parallel()
	h := newHookFixture(t)
	h.create("acme", "busy")

	order, err := h.Pool.Begin(t.Context())
	require.NoError(t, err)
	defer func() { _ = order.Rollback(t.Context()) }()
	_, err = order.Exec(t.Context(), h.sql(`
insert into @webhook_deliveries (id, event_id, endpoint_id, created_at, next_attempt_at, topic, key, body)
select gen_random_uuid(), gen_random_uuid(), id, now(), now(), 'order.paid', '', '{}' from @tenant_endpoints`))
	require.NoError(t, err)

	require.NoError(t, h.acme.Delete(t.Context(), "busy", h.op))
	require.NoError(t, order.Commit(t.Context()))

	h.worker(func(cfg *notifyq.WorkerConfig) { cfg.RecoveryInterval = 100 * time.Millisecond })
	require.Eventually(t, func() bool {
		return h.count("@webhook_deliveries where coalesce(published_at, parked_at) is null") == 0
	}, patience, poll)
	require.Empty(t, h.received("busy"))
	require.Zero(t, h.count("@webhook_deliveries"))
}

func TestARelayKeepsTheDeliveriesOfAHiddenEndpoint(t *testing.T) {
	t.Parallel()
	h := newHookFixture(t)
	h.create("acme", "hidden")
	h.addDeliveries("hidden", 1)
	h.hide("tenant_endpoints", "name = 'hidden'")

	cfg := h.config(notifyq.ProviderFunc(func(context.Context, notifyq.Delivery) (notifyq.Receipt, error) { return notifyq.Receipt{}, nil }))
	cfg.Client = nil
	cfg.TenantWebhooks = new(h.cfg)
	h.restricted().start(cfg)

	h.logs.await(t, "event.parked")
	require.Equal(t, 1, h.count("@webhook_deliveries"))
}

func TestPurgeSendsNoWaitingWebhook(t *testing.T) {
	t.Parallel()
	h := newHookFixture(t)
	h.create("acme", "purged")
	h.create("zeta", "kept")
	h.addDeliveries("purged", 1000)
	h.addDeliveries("kept", 1)

	_, err := h.client.PurgeTenant(t.Context(), "acme", operator)
	require.NoError(t, err)
	h.exec(`update @tenant_purges set started_at = now() + interval '1 hour'`) // the relay gets there first

	h.worker(func(cfg *notifyq.WorkerConfig) { cfg.RecoveryInterval = 100 * time.Millisecond })
	require.Eventually(t, func() bool {
		return h.count("@webhook_deliveries where coalesce(published_at, parked_at) is null") == 0
	}, patience, poll)
	require.Zero(t, len(h.received("purged")))
	require.Len(t, h.received("kept"), 1)

	h.exec(`update @tenant_purges set started_at = now() - interval '1 minute'`)
	require.Eventually(t, func() bool { return h.count("@tenant_purges where finished_at is null") == 0 }, patience, poll)
	require.Equal(t, 1, h.count("@webhook_deliveries"))
}
