package features

import (
	"context"
	"testing"

	"github.com/google/uuid"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/notifyqtest"
	"github.com/notifyq/notifyq/notifyqtype"
)

func TestTenantsShareNeitherJobsNorKeys(t *testing.T) {
	t.Parallel()
	f := newFixture(t)

	acme := f.client.ForTenant("acme")
	n := email(ann, "welcome")
	own, err := acme.Schedule(t.Context(), n)
	require.NoError(t, err)
	foreign := f.schedule(inTenant("globex", n))

	_, err = acme.Get(t.Context(), foreign)
	require.ErrorIs(t, err, notifyq.ErrNotFound)
	_, err = acme.Cancel(t.Context(), foreign, byOperator)
	require.ErrorIs(t, err, notifyq.ErrNotFound)

	cancelled, err := acme.CancelByKey(t.Context(), n.IdempotencyKey, byOperator)
	require.NoError(t, err)
	require.Equal(t, own.ID, cancelled.ID)

	f.startWorker(f.workerConfig())
	f.await(foreign, notifyq.StatusSent)
	require.Equal(t, []string{"welcome"}, f.texts())
	require.Equal(t, "globex", f.provider.Deliveries()[0].Tenant)
}

func TestTenantAtItsLimitsDoesNotDelayOthers(t *testing.T) {
	t.Parallel()
	avoidMidnight()
	f := newFixture(t)

	limits := notifyq.TenantLimits{Backlog: 1, Quotas: map[notifyq.Channel]notifyq.Quota{notifyq.ChannelEmail: {Daily: 1}}}
	require.NoError(t, f.client.Limits().Set(t.Context(), "acme", limits, byOperator))
	f.startWorker(f.workerConfig())
	f.send(inTenant("acme", email(ann, "within quota")))

	over := f.schedule(inTenant("acme", email(bob, "over quota")))
	_, err := f.client.Schedule(t.Context(), inTenant("acme", email(cleo, "over backlog")))
	require.ErrorIs(t, err, notifyq.ErrBacklogFull)

	f.send(inTenant("globex", email(bob, "other tenant")))
	f.awaitCause(over, notifyqtype.CauseTenantQuota)
	require.Equal(t, []string{"within quota", "other tenant"}, f.texts())

	tenants, _, err := f.client.Tenants(t.Context(), notifyq.TenantParams{Tenant: "acme"})
	require.NoError(t, err)
	require.Len(t, tenants, 1)
	require.Equal(t, 1, tenants[0].Backlog)
	require.EqualValues(t, 1, tenants[0].SentToday[notifyq.ChannelEmail])
}

func TestTenantSendsThroughItsOwnAccountAndSenders(t *testing.T) {
	t.Parallel()
	f := newFixture(t)

	_, err := f.client.TenantSenders().Set(t.Context(), "acme", []string{"acme.example"}, byOperator)
	require.NoError(t, err)

	own := &notifyqtest.Provider{}
	accounts := map[string]notifyq.Provider{"acme": own}
	cfg := f.workerConfig()
	cfg.Providers[notifyq.ChannelEmail] = notifyq.ProviderConfig{Route: &notifyq.Route{
		Failover: []notifyq.ProviderConfig{{Name: "shared", Provider: f.provider}},
		LookUp:   func(_ context.Context, tenant string) (notifyq.Provider, error) { return accounts[tenant], nil },
	}}
	f.startWorker(cfg)

	f.send(inTenant("acme", email(ann, "own account")))
	f.send(inTenant("globex", email(bob, "shared account")))
	require.Equal(t, []string{"shared account"}, f.texts())
	require.Len(t, own.Deliveries(), 1)
	require.Equal(t, []string{"acme.example"}, own.Deliveries()[0].Senders)
}

func TestPurgedTenantLosesItsJobsButIsStillBilled(t *testing.T) {
	t.Parallel()
	f := newFixture(t)

	worker := f.startWorker(f.workerConfig())
	f.send(inTenant("acme", email(ann, "sent")))
	f.schedule(inTenant("acme", tomorrow(email(ann, "pending"))))
	kept := f.send(inTenant("globex", email(ann, "kept")))
	worker.stop()

	_, err := f.client.PurgeTenant(t.Context(), "acme", byOperator)
	require.NoError(t, err)
	f.backdate(`update @tenant_purges set started_at = now() - interval '1 minute'`)

	cfg := f.workerConfig()
	cfg.RecoveryInterval = pollInterval
	f.startWorker(cfg)
	f.eventually(func(c *assert.CollectT) {
		purge, err := f.client.GetPurge(t.Context(), "acme")
		require.NoError(c, err)
		require.NotZero(c, purge.FinishedAt)
	})
	require.Equal(t, []uuid.UUID{kept.ID}, f.list(notifyq.ListParams{}))

	usage, err := f.client.Usage(t.Context(), notifyq.UsageParams{Tenant: "acme"})
	require.NoError(t, err)
	require.Len(t, usage.Items, 1)
	require.EqualValues(t, 1, usage.Items[0].Sent)
}
