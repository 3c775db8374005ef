package integration

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/internal/core"
)

func (b *bundle) mayHaveTenants() bool {
	b.t.Helper()
	client := core.Of(b.client)
	found, err := client.Store.MayHaveTenants(b.t.Context(), client.Pool)
	require.NoError(b.t, err)
	return found
}

func TestOnlyATenantsKeyOrLimitsShowThatTenantsExist(t *testing.T) {
	t.Parallel()
	b := newBundle(t)

	b.exec(`insert into @tenant_limits (tenant, updated_at, rate) values ('', now(), 5), (chr(10), now(), 5), ('reset', now(), 0)`)
	b.exec(`insert into @api_keys (hash, name, tenant, scopes, revoked_at)
		values (sha256('a'), 'a', '*', '{read}', null), (sha256('b'), 'b', '', '{read}', null), (sha256('c'), 'c', 'acme', '{read}', now())`)
	require.False(t, b.mayHaveTenants())

	b.exec(`update @api_keys set revoked_at = null`)
	require.True(t, b.mayHaveTenants())

	b.exec(`delete from @api_keys`)
	b.exec(`update @tenant_limits set rate = 5`)
	require.True(t, b.mayHaveTenants())
}

func TestRowLevelSecurityMayHideTenants(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	restricted := b.restricted()
	require.False(t, restricted.mayHaveTenants())

	b.hide("notifications", "tenant <> ''")
	require.True(t, restricted.mayHaveTenants())
	require.False(t, b.mayHaveTenants(), "the owner sees every row")
}
