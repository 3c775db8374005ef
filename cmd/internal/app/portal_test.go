package app

import (
	"net/http"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/internal/test/dbtest"
)

func portalSettings() []string {
	return []string{
		"ENCRYPTION_KEYS=MDEyMzQ1Njc4OWFiY2RlZjAxMjM0NTY3ODlhYmNkZWY=", "TENANT_WEBHOOK_TOPICS=invoice.paid",
		"PORTAL_APP_URL=https://app.example.com", "PUBLIC_URL=https://hooks.example.com/x", "PUBLIC_NAME=Tracker",
	}
}

func TestPortalIsOffUnlessConfigured(t *testing.T) {
	t.Parallel()
	base := openNode(t, "DATABASE_URL=postgres:///none?host="+t.TempDir())

	status, _, _ := exchange(t, http.MethodGet, base+"/portal/open", "")
	require.Equal(t, http.StatusNotFound, status)

	status, _, text := exchange(t, http.MethodPost, base+"/webhook-portal-links", "")
	require.Equal(t, http.StatusConflict, status)
	require.Contains(t, text, "PORTAL_APP_URL")
}

func TestPortalLinkNeedsTheScopeAndOneTenant(t *testing.T) {
	t.Parallel()
	const (
		backend    = "backend-0123456789abcdef"
		acme       = "of-acme-0123456789abcdef"
		untenanted = "default-0123456789abcdef"
		operator   = "operate-0123456789abcdef"
		body       = `{"actor":"u42"}`
		link       = `"url":"https://hooks.example.com/x/portal/open#`
	)
	keys := "API_KEYS=" + backend + ":*:webhooks," + acme + ":acme:webhooks," + untenanted + "::webhooks," + operator + ":*:read+operate"
	base := openNode(t, append(append(fast(dbtest.New(t)), portalSettings()...), keys)...)

	for _, c := range []struct {
		key, query, body string
		status           int
		text             string
	}{
		{backend, "?tenant=acme", body, http.StatusCreated, link},
		{acme, "", body, http.StatusCreated, link},
		{acme, "?tenant=bolt", body, http.StatusBadRequest, "tenant"},
		{untenanted, "?tenant=acme", body, http.StatusBadRequest, "tenant"},
		{backend, "", body, http.StatusBadRequest, "tenant"},
		{backend, "?tenant=*", body, http.StatusBadRequest, "tenant"},
		{backend, "?tenant=acme", `{}`, http.StatusBadRequest, "actor"},
		{backend, "?tenant=acme", `{"actor":" "}`, http.StatusBadRequest, "actor"},
		{operator, "?tenant=acme", body, http.StatusForbidden, "webhooks scope"},
		{"unknown", "?tenant=acme", body, http.StatusUnauthorized, "API key"},
	} {
		status, _, text := exchange(t, http.MethodPost, base+"/webhook-portal-links"+c.query, c.body,
			"Content-Type", "application/json", "Authorization", "Bearer "+c.key)
		require.Equal(t, c.status, status, "%+v: %s", c, text)
		require.Contains(t, text, c.text)
	}
}
