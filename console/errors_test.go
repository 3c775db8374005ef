package console_test

import (
	"errors"
	"net/http"
	"net/url"
	"sync/atomic"
	"testing"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/console"
)

func TestEachRefusalHasItsOwnCause(t *testing.T) {
	t.Parallel()
	var tenant atomic.Pointer[string]
	b := open(t, console.Options{Viewer: func(*http.Request) (console.Viewer, error) {
		return console.Viewer{Actor: "ann", MayOperate: true, AllTenants: true, Tenant: tenant.Load()}, nil
	}})
	ctx, op := t.Context(), notifyq.Operation{Actor: "bob"}
	refused := func(path string, form url.Values, wantStatus int, want string) {
		t.Helper()
		status, page := b.post(path, form)
		require.Equal(t, wantStatus, status, path)
		require.Contains(t, page, want, path)
	}

	erased := b.scheduleEmail("erased", "ann@example.com")
	b.deliver(notifyq.Permanent(errors.New("550 no")))
	_, err := b.client.Erase(ctx, notifyq.EraseParams{Recipient: "ann@example.com", Operation: op})
	require.NoError(t, err)
	refused("jobs/"+erased.ID.String()+"/redrive", nil, http.StatusConflict, "recipient and payload were erased")
	refused("jobs/"+uuid.NewString()+"/redrive", nil, http.StatusNotFound, "Job not found")

	err = b.client.Limits().Set(ctx, "acme", notifyq.TenantLimits{Caps: notifyq.Caps{Suppressions: 1}}, op)
	require.NoError(t, err)
	_, err = b.client.Suppressions().Add(ctx, notifyq.Suppression{Tenant: "acme", Channel: "EMAIL", Address: "ben@example.com"}, op)
	require.NoError(t, err)
	second := url.Values{"Tenant": {"acme"}, "Channel": {"EMAIL"}, "Kind": {string(notifyq.SuppressionManual)}, "Address": {"cy@example.com"}}
	tenant.Store(new("acme")) // the cap does not stop an operator of all tenants
	refused("suppressions/new", second, http.StatusConflict, "suppressions cap of 1.")
	entries, _, err := b.client.Suppressions().List(ctx, notifyq.SuppressionFilter{Tenant: "acme"}, 0, "")
	require.NoError(t, err)
	require.Len(t, entries, 1)

	tenant.Store(nil)
	_, err = b.client.PurgeTenant(ctx, "acme", op)
	require.NoError(t, err)
	refused("tenants/resume?name=acme", nil, http.StatusConflict, "The tenant is being purged.</strong> Nothing was stored.")
}
