package settings

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestPortalNeedsItsOtherSettings(t *testing.T) {
	t.Parallel()
	const app = "PORTAL_APP_URL=https://app.example.com"
	load := func(dev bool, environ ...string) (Settings, error) {
		return Load(append(environ, "DATABASE_URL=postgres://localhost/x"), Options{Role: RoleAPI, Dev: dev})
	}

	for _, c := range [][]string{
		{"TENANT_WEBHOOK_TOPICS: is required", app},
		{"PUBLIC_URL: is required", app},
		{"PUBLIC_NAME: is required", app},
		{"PUBLIC_NAME: must have a name without a tenant", app, "PUBLIC_NAME=acme=Acme"},
		{"ENCRYPTION_KEYS: is required", app, "TENANT_WEBHOOK_TOPICS=a"},
		{"PORTAL_APP_URL: is required", "PORTAL_COLOR=f60"},
		{"PORTAL_APP_URL: must be an https:// URL", "PORTAL_APP_URL=http://app.example.com"},
		{"PORTAL_COLOR: must have six or three", app, "PORTAL_COLOR=orange"},
	} {
		_, err := load(false, c[1:]...)
		require.ErrorContains(t, err, c[0])
	}

	s, err := load(true)
	require.NoError(t, err)
	require.False(t, s.HasPortal)

	s, err = load(true, "TENANT_WEBHOOK_TOPICS=invoice.paid")
	require.NoError(t, err)
	require.True(t, s.HasPortal)
}
