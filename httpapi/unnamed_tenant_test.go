package httpapi_test

import (
	"net/http"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/internal/server/standalone"
)

// defaultTenantActions are the requests that would change only the default tenant if they named none.
var defaultTenantActions = []struct {
	path    string
	body    string
	inQuery bool // the tenant is a parameter, and not a member of the body
}{
	{"/suppressions", `{"channel":"EMAIL","address":"ann@example.com"}`, false},
	{"/notifications/cancel", `{"group":"news","dryRun":true}`, false},
	{"/notifications/cancel", `{"user":"u1","until":"2020-01-01T00:00:00Z"}`, false},
	{"/recipients/erase", `{"user":"u1"}`, false},
	{"/groups/news/pause", "", true},
	{"/groups/news/resume", "", true},
	{"/groups/news/cancel", "", true},
	{"/webhook-endpoints", `{"name":"crm","url":"https://example.test"}`, true},
}

func withoutTenantKeys(t *testing.T) func(*standalone.Config) {
	return keys(t, noTenant+":"+allScopes+","+allSystem+":*"+allScopes+"+tenants")
}

func TestActionsMustNameATenantOnceTenantsExist(t *testing.T) {
	t.Parallel()
	s := serve(t, withoutTenantKeys(t))
	system := bearer(allSystem)
	s.schedule(t, body("group", `"news"`), system...)

	for _, action := range defaultTenantActions {
		got := s.post(t, action.path, action.body, system...)
		require.Less(t, got.status, 300, "%s without tenants: %s", action.path, got.body)
	}

	require.Equal(t, http.StatusCreated, s.post(t, "/notifications?tenant=acme", body("group", `"news"`), system...).status)
	for _, action := range defaultTenantActions {
		s.post(t, action.path, action.body, system...).requireFault(t, "tenant")

		own := s.post(t, action.path, strings.Replace(action.body, "crm", "own", 1), bearer(noTenant)...)
		require.Less(t, own.status, 300, "%s with the default tenant's key: %s", action.path, own.body)

		path := action.path + "?noTenant=true"
		text := strings.Replace(action.body, "crm", "named", 1)
		if !action.inQuery {
			path = action.path
			text = `{"noTenant":true,` + text[1:]
		}

		named := s.post(t, path, text, system...)
		require.Less(t, named.status, 300, "%s with noTenant: %s", action.path, named.body)
		require.NotRegexp(t, "No tenant was given|Name the tenant", named.body)
	}

	require.EqualValues(t, 1, s.get(t, "/groups/news?tenant=acme", system...).object(t)["pending"])
	require.Equal(t, http.StatusOK, s.post(t, "/notifications/cancel", `{"channel":"EMAIL","dryRun":true}`, system...).status)
	require.Equal(t, http.StatusOK, s.post(t, "/recipients/erase", `{"recipient":"bob@example.com"}`, system...).status)
}

func TestATenantsKeyInTheSettingsShowsThatTenantsExist(t *testing.T) {
	t.Parallel()
	s := serve(t, manyKeys(t))

	s.post(t, "/groups/news/cancel", "", bearer(allSystem)...).requireFault(t, "tenant")
	s.post(t, "/groups/news/cancel?noTenant=true&tenant=acme", "", bearer(allSystem)...).requireFault(t, "noTenant")
	s.post(t, "/groups/news/cancel?noTenant=true&allTenants=true", "", bearer(allSystem)...).requireFault(t, "noTenant")
	s.post(t, "/groups/news/cancel?noTenant=true", "", bearer(acmeAll)...).requireFault(t, "noTenant")
	require.Equal(t, http.StatusOK, s.post(t, "/groups/news/cancel", "", bearer(acmeAll)...).status)
}

func TestImportWithAKeyForAllTenantsAlwaysNamesATenant(t *testing.T) {
	t.Parallel()
	s := serve(t, withoutTenantKeys(t))
	const list = "email,type\nann@example.com,unsubscribe\n"
	const partlyNamed = "email,type,tenant\nbob@example.com,unsubscribe,acme\ncy@example.com,unsubscribe,\n"

	s.importCSV(t, allSystem, "", list).requireFault(t, "tenant")
	s.importCSV(t, allSystem, "dryRun=true", list).requireFault(t, "tenant")
	s.importCSV(t, allSystem, "", partlyNamed).requireFault(t, "line 3")
	require.Empty(t, s.get(t, "/suppressions", bearer(allSystem)...).object(t)["items"])

	for _, query := range []string{"tenant=acme", "allTenants=true", "noTenant=true"} {
		require.EqualValues(t, 1, s.importCSV(t, allSystem, query, list).object(t)["added"], query)
	}
	require.EqualValues(t, 0, s.importCSV(t, noTenant, "", list).object(t)["added"])
	require.EqualValues(t, 2, s.importCSV(t, allSystem, "noTenant=true", partlyNamed).object(t)["added"])

	exported := s.get(t, "/suppressions/export", bearer(allSystem)...).body
	require.Subset(t, s.importCSV(t, allSystem, "", exported).object(t), map[string]any{"rows": 5.0, "added": 0.0})
}
