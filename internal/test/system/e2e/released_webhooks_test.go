package e2e_test

import (
	"net/http"
	"net/http/httptest"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
)

// The latest release's worker knows neither imported secrets, headers nor body formats, so it would send wrong requests.
func TestSystemRollingUpgradeLeavesCustomEndpointsWaiting(t *testing.T) {
	begin(t)
	ctx := t.Context()
	l := newWebhookLedger(t)
	endpoints := l.client.ForTenant("acme").WebhookEndpoints()

	var mu sync.Mutex
	var paths []string
	server := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		mu.Lock()
		defer mu.Unlock()
		paths = append(paths, r.URL.Path)
	}))
	t.Cleanup(server.Close)

	headers := map[string]string{"X-Api-Key": "a"}
	all := map[string]notifyq.WebhookSettings{
		"ordinary": {},
		"secret":   {Secret: "plain"},
		"rotated":  {Secret: "plain"},
		"headers":  {Headers: headers},
		"updated":  {},
		"data":     {Body: notifyq.WebhookBodyData},
	}
	for name, settings := range all {
		settings.URL = server.URL + "/" + name
		settings.Events = []string{"@application"}
		_, _, err := endpoints.Create(ctx, name, settings, notifyq.Operation{})
		require.NoError(t, err)
	}

	_, err := endpoints.Update(ctx, "updated", notifyq.WebhookSettings{Headers: headers}, notifyq.Operation{})
	require.NoError(t, err)
	for _, name := range []string{"ordinary", "rotated"} {
		_, err = endpoints.RotateSecret(ctx, name, time.Hour, notifyq.Operation{})
		require.NoError(t, err)
	}

	_, err = l.db.Pool.Exec(ctx, "select "+l.table("send_webhook")+"('acme', 'invoice.paid', '{}')")
	require.NoError(t, err)

	old := l.released("notifyq-worker")
	l.awaitNoRows("webhook_deliveries", "published_at is null and last_error is null")
	old.terminate()
	require.Zero(t, old.code())

	mu.Lock()
	defer mu.Unlock()
	require.Equal(t, []string{"/ordinary"}, paths)
	l.awaitNoRows("webhook_deliveries", "failure_count > 0 or parked_at is not null")
}
