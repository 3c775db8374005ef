//go:build system

package integration

import (
	"encoding/json"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"os"
	"slices"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
)

// Each tenant has one endpoint. The hanging ones start with a backlog, so that they take all the capacity they can get.
// The delay runs from a job's outcome to the arrival of its event.
func TestSystemTenantWebhooksWithHangingEndpoints(t *testing.T) {
	const hanging, backlog, ticksPerSecond = 100, 20, 20
	endpoints, perSecond, seconds := 500, 200, 4
	if os.Getenv("NOTIFYQ_TEST_WEBHOOKS") == "full" {
		endpoints, perSecond, seconds = 10_000, 1000, 60
	}
	h := newHookFixture(t)
	var mu sync.Mutex
	var delays []time.Duration
	seen := map[string]bool{}
	healthy := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		var e struct {
			EventID, Tenant string
			Timestamp       time.Time
		}
		assert.NoError(t, json.NewDecoder(r.Body).Decode(&e))
		assert.Equal(t, "/"+e.Tenant, r.URL.Path)
		mu.Lock()
		delays, seen[e.EventID] = append(delays, time.Since(e.Timestamp)), true
		mu.Unlock()
		time.Sleep(50 * time.Millisecond)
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
	h.cfg.Relay = notifyq.RelayConfig{ShutdownTimeout: time.Second}
	w := h.worker(func(c *notifyq.WorkerConfig) {
		c.PollInterval, c.RecoveryInterval, c.Logger = 0, 0, slog.New(slog.DiscardHandler)
	})
	next, want := 0, 0
	schedule := func(jobs, tenants int) {
		h.scheduleMany(jobs, func(n *notifyq.Notification) {
			next++
			if n.Tenant = strconv.Itoa(next % tenants); next%tenants >= hanging {
				want++
			}
		})
	}
	for range backlog {
		schedule(hanging, hanging)
	}
	h.awaitRequests("hang", 9*hanging)

	start := time.Now()
	for tick := range seconds * ticksPerSecond {
		time.Sleep(time.Until(start.Add(time.Duration(tick) * time.Second / ticksPerSecond)))
		schedule(perSecond/ticksPerSecond, endpoints)
	}
	require.Eventually(t, func() bool {
		mu.Lock()
		defer mu.Unlock()
		return len(seen) == want
	}, patience, poll)
	elapsed := time.Since(start)
	require.ErrorIs(t, w.drain(), notifyq.ErrDrainTimeout)
	require.Equal(t, want, len(delays), "no event is sent twice")
	slices.Sort(delays)
	t.Logf("%d endpoints, %.0f events/s: p50 %v, p99 %v, max %v", endpoints, float64(seconds*perSecond)/elapsed.Seconds(),
		delays[want/2], delays[want*99/100], delays[want-1])
	require.Less(t, delays[want*99/100], 2*time.Second)
	require.Less(t, elapsed, time.Duration(seconds+5)*time.Second, "the worker kept up with the load")
}
