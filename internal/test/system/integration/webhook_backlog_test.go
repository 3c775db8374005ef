package integration

import (
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/store"
)

// newBacklogFixture has relays that wait for a hanging endpoint until the test ends.
func newBacklogFixture(t *testing.T) *hookFixture {
	t.Helper()
	h := newHookFixture(t)
	h.offer(invoicePaid)
	h.cfg.Relay.Timeout = time.Hour
	h.cfg.Relay.ShutdownTimeout = time.Millisecond
	return h
}

// burst sends n events with one statement. They are an hour old.
func (h *hookFixture) burst(tenant string, n int, data string) {
	h.t.Helper()
	h.exec(`insert into @webhook_deliveries (id, event_id, endpoint_id, created_at, next_attempt_at, topic, key, body)
		select gen_random_uuid(), gen_random_uuid(), w.id, now() - interval '1 hour', now() - interval '1 hour', $2, '', $3
		  from @tenant_endpoints w, generate_series(1, $4::int) where w.tenant = $1`, tenant, invoicePaid, []byte(data), n)
}

func (h *hookFixture) deliveryLag() time.Duration {
	h.t.Helper()
	outbox, err := store.New(h.Schema, store.Guards{}).Outbox(h.t.Context(), h.Pool, []int32{1})
	require.NoError(h.t, err)
	return outbox.DeliveryLag
}

// gatedReceiver answers one request for each value that is sent to answer.
type gatedReceiver struct {
	url     string
	arrived chan string // event IDs
	answer  chan struct{}
}

func newGatedReceiver(t *testing.T) *gatedReceiver {
	t.Helper()
	g := &gatedReceiver{arrived: make(chan string, 1000), answer: make(chan struct{}, 1000)}
	server := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		g.arrived <- r.Header.Get("webhook-id")
		select {
		case <-g.answer:
		case <-t.Context().Done():
		}
	}))
	t.Cleanup(server.Close)

	g.url = server.URL
	return g
}

func (g *gatedReceiver) next(t *testing.T) (eventID string) {
	t.Helper()
	select {
	case eventID = <-g.arrived:
	case <-time.After(patience):
		t.Fatal("no webhook arrived")
	}
	return eventID
}

func TestBacklogOfASilentEndpointIsLeftAlone(t *testing.T) {
	t.Parallel()
	h := newBacklogFixture(t)
	h.create("noisy", "hang", invoicePaid)
	h.create("acme", "crm", invoicePaid)

	// The other tenant's delivery is older than the backlog, so a search of the newest ones misses it.
	h.burst("acme", 1, `{"a":1}`)
	h.burst("noisy", 3000, `{"a":1}`)
	require.Greater(t, h.deliveryLag(), 50*time.Minute, "no worker runs")

	w := h.worker()
	h.awaitRequests("hang", 10)
	h.sendWebhook("acme", paid("{}"))
	h.awaitLog(notifyq.WebhookPublished, 2)

	require.Equal(t, 2990, h.count("@webhook_deliveries where next_attempt_at = created_at"), "the backlog is not written")
	require.Zero(t, h.deliveryLag(), "more workers are no remedy")
	require.ErrorIs(t, w.drain(), notifyq.ErrDrainTimeout)
}

func TestLargeBodiesOfOneTenantsSilentEndpointsLeaveMemoryForOthers(t *testing.T) {
	t.Parallel()
	h := newBacklogFixture(t)
	for i := range 30 {
		settings := notifyq.WebhookSettings{URL: h.url + "/hang", Events: []string{invoicePaid}}
		_, _, err := h.client.ForTenant("noisy").WebhookEndpoints().Create(t.Context(), fmt.Sprint("e", i), settings, h.op)
		require.NoError(t, err)
	}
	h.create("acme", "crm", invoicePaid)
	h.burst("noisy", 10, `{"a":"`+strings.Repeat("x", notifyq.MaxWebhookDataBytes)+`"}`)

	w := h.worker()
	h.awaitRequests("hang", 96) // all that the shared memory holds
	for i := range 3 {
		h.sendWebhook("acme", paid("{}"))
		h.awaitRequests("crm", i+1)
	}
	require.ErrorIs(t, w.drain(), notifyq.ErrDrainTimeout)
}

func TestNewWebhookOvertakesItsEndpointsBacklog(t *testing.T) {
	t.Parallel()
	h := newBacklogFixture(t)
	receiver := newGatedReceiver(t)
	h.url = receiver.url
	h.create("acme", "crm", invoicePaid)
	h.burst("acme", 500, `{"a":1}`)

	w := h.worker()
	receiver.next(t)
	id, _ := h.sendWebhook("acme", paid("{}"))
	for before := 0; receiver.next(t) != id.String(); before++ {
		require.Less(t, before, 100)
		receiver.answer <- struct{}{}
	}
	require.ErrorIs(t, w.drain(), notifyq.ErrDrainTimeout)
}

func TestNewURLOfASilentEndpointAppliesAtOnce(t *testing.T) {
	t.Parallel()
	h := newBacklogFixture(t)
	h.create("acme", "hang", invoicePaid)
	h.burst("acme", 50, `{"a":1}`)
	w := h.worker()
	h.awaitRequests("hang", 10)

	_, err := h.acme.Update(t.Context(), "hang", notifyq.WebhookSettings{URL: h.url + "/crm"}, h.op)
	require.NoError(t, err)
	h.awaitRequests("crm", 40)
	require.ErrorIs(t, w.drain(), notifyq.ErrDrainTimeout)
}

func TestBacklogOfASilentEndpointIsParkedWhenItIsDisabled(t *testing.T) {
	t.Parallel()
	h := newBacklogFixture(t)
	h.create("acme", "hang", invoicePaid)
	h.burst("acme", 500, `{"a":1}`)
	w := h.worker()
	h.awaitRequests("hang", 10)

	_, err := h.acme.Disable(t.Context(), "hang", h.op)
	require.NoError(t, err)
	require.Eventually(t, func() bool { return h.count("@webhook_deliveries where parked_at is not null") == 490 }, patience, poll)
	require.ErrorIs(t, w.drain(), notifyq.ErrDrainTimeout)
}

// A quick endpoint's deliveries are claimed in advance. They must return to the table if it stops answering.
func TestDeliveriesThatWaitInMemoryAreReleased(t *testing.T) {
	t.Parallel()
	h := newBacklogFixture(t)
	receiver := newGatedReceiver(t)
	h.url = receiver.url
	h.create("acme", "crm", invoicePaid)
	h.burst("acme", 500, `{"a":1}`)
	for range 100 {
		receiver.answer <- struct{}{}
	}

	w := h.worker()
	for range 110 {
		receiver.next(t)
	}
	require.Eventually(t, func() bool { return h.count("@webhook_deliveries where claim_token is not null") == 10 }, patience, poll)
	require.Empty(t, receiver.arrived, "the endpoint gets ten requests at a time")
	require.Equal(t, 390, h.count("@webhook_deliveries where next_attempt_at < now() - interval '50 min' and failure_count = 0"))
	require.ErrorIs(t, w.drain(), notifyq.ErrDrainTimeout)
}

func TestSystemOpenCircuitOfATenantsEndpointUsesFewAttempts(t *testing.T) {
	t.Parallel()
	h := newHookFixture(t)
	h.offer(invoicePaid)
	h.cfg.Relay.Retry = notifyq.RetryPolicy{BaseDelay: time.Hour}
	h.status.Store(http.StatusGatewayTimeout)
	h.create("acme", "crm", invoicePaid)
	h.burst("acme", 300, `{"a":1}`)

	h.worker()
	failed := func() int { return h.count("@webhook_deliveries where failure_count > 0") }
	require.Eventually(t, func() bool { return failed() >= 23 }, patience, poll)
	require.Less(t, failed(), 40, "at most 20 fail before the circuit opens, and then one a second")

	h.status.Store(http.StatusOK)
	require.Eventually(t, func() bool {
		return h.count("@webhook_deliveries where published_at is null and failure_count = 0") == 0
	}, patience, poll)
}

func TestDeliveryThatCommitsBehindABacklogsCursorIsSent(t *testing.T) {
	t.Parallel()
	h := newHookFixture(t)
	h.offer(invoicePaid)
	h.create("acme", "crm", invoicePaid)
	h.worker()

	tx, err := h.Pool.Begin(t.Context())
	require.NoError(t, err)
	defer func() { _ = tx.Rollback(context.WithoutCancel(t.Context())) }()
	_, _, err = h.acme.SendTx(t.Context(), tx, paid(`{"late":true}`))
	require.NoError(t, err)

	h.exec(`select @send_webhook('acme', $1, '{}') from generate_series(1, 50)`, invoicePaid)
	h.awaitRequests("crm", 50)
	require.NoError(t, tx.Commit(t.Context()))
	require.Contains(t, h.awaitRequests("crm", 51)[50].body, "late")
}
