package integration

import (
	"encoding/json"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
)

// Each tenant has one endpoint. The hanging ones start with a backlog, so that they take all the capacity they can get.
// Their requests outlast the test, so the other events must pass them.
func TestSystemTenantWebhooksWithHangingEndpoints(t *testing.T) {
	t.Parallel()
	const endpoints, hanging, backlog = 300, 100, 20
	h := newHookFixture(t)
	var mu sync.Mutex
	requests, seen := 0, map[string]bool{}
	healthy := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		var e struct{ EventID, Tenant string }
		assert.NoError(t, json.NewDecoder(r.Body).Decode(&e))
		assert.Equal(t, "/"+e.Tenant, r.URL.Path)
		mu.Lock()
		requests, seen[e.EventID] = requests+1, true
		mu.Unlock()
	}))
	defer healthy.Close()
	for i := range endpoints {
		settings := notifyq.WebhookSettings{URL: healthy.URL + "/" + strconv.Itoa(i)}
		if i < hanging {
			settings.URL = h.url + "/hang"
		}
		_, _, err := h.client.ForTenant(strconv.Itoa(i)).WebhookEndpoints().Create(t.Context(), "crm", settings, h.op)
		require.NoError(t, err)
	}
	h.cfg.Relay = notifyq.RelayConfig{Timeout: time.Hour, ShutdownTimeout: time.Second}
	w := h.worker(func(c *notifyq.WorkerConfig) {
		c.PollInterval = 0
		c.RecoveryInterval = 0
		c.Logger = slog.New(slog.DiscardHandler)
	})
	next, want := 0, 0
	schedule := func(jobs, tenants int) {
		h.scheduleMany(jobs, func(n *notifyq.Notification) {
			next++
			n.Tenant = strconv.Itoa(next % tenants)
			if next%tenants >= hanging {
				want++
			}
		})
	}
	for range backlog {
		schedule(hanging, hanging)
	}
	h.awaitRequests("hang", 9*hanging)

	schedule(2*endpoints, endpoints)
	require.Eventually(t, func() bool {
		mu.Lock()
		defer mu.Unlock()
		return len(seen) == want
	}, patience, poll)
	require.ErrorIs(t, w.drain(), notifyq.ErrDrainTimeout)
	require.Equal(t, want, requests, "no event is sent twice")
}

func TestSystemTenantWebhookLimitAndPages(t *testing.T) {
	t.Parallel()
	h := newHookFixture(t)
	together(3*52, func(i int) {
		ws := h.client.ForTenant(fmt.Sprint("tenant ", i%3)).WebhookEndpoints()
		_, _, _ = ws.Create(t.Context(), fmt.Sprint("e", i), notifyq.WebhookSettings{URL: h.url}, h.op)
	})
	first, next, err := h.client.WebhookEndpoints().List(t.Context(), "")
	require.NoError(t, err)
	rest, next, err := h.client.WebhookEndpoints().List(t.Context(), next)
	require.NoError(t, err)
	require.Equal(t, []int{100, 50, 0}, []int{len(first), len(rest), len(next)})

	h.create("acme", "crm")
	h.scheduleMany(5, func(n *notifyq.Notification) { n.Tenant = "acme" })
	h.worker()
	h.awaitLog(notifyq.WebhookPublished, 5)
	f := notifyq.WebhookDeliveryFilter{State: notifyq.WebhookPublished, Limit: 2}
	for _, want := range []int{2, 2, 1} {
		var n int
		n, f.Cursor, err = h.acme.Replay(t.Context(), "crm", f, h.op)
		require.NoError(t, err)
		require.Equal(t, want, n)
	}
	require.Empty(t, f.Cursor)
	h.awaitRequests("crm", 10)
}
