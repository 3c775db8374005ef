package integration

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/test/dbtest"
	"github.com/notifyq/notifyq/notifyqtype"
	"github.com/notifyq/notifyq/publishers/webhook"
)

func TestSystemPurgeFindsATenantThatHasOnlyContents(t *testing.T) {
	t.Parallel()
	b, ctx := newBundle(t), t.Context()
	b.exec(`select @store_content('of-bolt', 'bolt'), @store_content('of-dune', 'dune')`)
	_, err := b.client.PurgeTenant(ctx, "dune", operator)
	require.NoError(t, err)
	b.exec(`update @tenant_purges set started_at = now() - interval '1 minute'`)
	for b.count("@contents") > 1 {
		advanced, err := b.store.ContinuePurge(ctx, b.Pool, "dune")
		require.NoError(t, err)
		require.True(t, advanced)
	}
	// A transaction that began before the purge can commit after its step.
	b.exec(`insert into @contents (keep_until, tenant, hash, data) values (now() + interval '1 day', 'dune', repeat('0', 64), 'late')`)
	require.NoError(t, b.continuePurge("dune"))
	require.Equal(t, "bolt", one[string](b, `select string_agg(tenant, ' ') from @contents`))
}

func TestSystemPurgeRefusesToSetUpItsTenant(t *testing.T) {
	t.Parallel()
	b, ctx := newBundle(t), t.Context()
	sender, err := webhook.NewSender(webhook.SenderConfig{})
	require.NoError(t, err)
	client, err := notifyq.NewClient(b.Pool, dbtest.WithMargins(notifyq.ClientConfig{
		Schema: b.Schema, TenantWebhooks: &notifyq.TenantWebhooks{EncryptionKeys: []string{encryptionKey("a")}, Sender: sender},
	}))
	require.NoError(t, err)
	setUp := func(tenant string) map[string]error {
		errs, own := map[string]error{}, client.ForTenant(tenant)
		_, _, errs["key"] = client.TenantKeys().Create(ctx, tenant, tenant, []string{"read"}, 0, operator)
		_, errs["senders"] = client.TenantSenders().Set(ctx, tenant, nil, operator)
		_, _, errs["endpoint"] = own.WebhookEndpoints().Create(ctx, "crm", notifyq.WebhookSettings{URL: "https://example.com/hooks"}, operator)
		_, errs["content in SQL"] = b.store.StoreContent(ctx, b.Pool, tenant, "text")
		errs["policy"] = own.Policies().Set(ctx, "news", quietNights, operator)
		return errs
	}
	b.schedule(ownedBy("dune"))
	_, err = client.PurgeTenant(ctx, "dune", operator)
	require.NoError(t, err)
	for what, err := range setUp("dune") {
		require.ErrorIs(t, err, notifyq.ErrTenantPurging, what)
	}
	for what, err := range setUp("bolt") {
		require.NoError(t, err, what)
	}
	require.NoError(t, b.continuePurge("dune"))
	for what, err := range setUp("dune") {
		require.NoError(t, err, what)
	}
}

func TestSystemPurgeWarnsOfAMisspelledTenantAndIsNotShownAsAPause(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	b.currentIdleWorker()
	id := b.schedule(ownedBy("dune"))
	purge := func(tenant string) (string, error) {
		ctx, warnings := b.client.WithWarnings(t.Context())
		_, err := b.client.PurgeTenant(ctx, tenant, operator)
		return warnings(), err
	}
	warning, err := purge("Dune")
	require.ErrorIs(t, err, notifyq.ErrNotFound)
	require.Contains(t, warning, `Did you mean "dune"?`)
	b.limitTenant("Dune", notifyq.TenantLimits{Paused: true})
	warning, err = purge("Dune")
	require.NoError(t, err)
	require.Contains(t, warning, `Did you mean "dune"?`)

	b.limitTenant("dune", notifyq.TenantLimits{Paused: true})
	b.health(b.client, "warning tenant_paused")
	warning, err = purge("dune")
	require.NoError(t, err)
	require.Empty(t, warning)
	b.health(b.client)
	cause := b.onlyCause(b.client, id, notifyqtype.CauseTenantPaused)
	require.Contains(t, cause.Text, "will be deleted")
	require.Empty(t, cause.Do, "the tenant cannot be resumed")
}
