package integration

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/engine/testmode"
	"github.com/notifyq/notifyq/internal/store"
	"github.com/notifyq/notifyq/notifyqtest"
	"github.com/notifyq/notifyq/publishers/webhook"
)

func TestDeliverysFirst429sUseNoAttempt(t *testing.T) {
	t.Parallel()
	h := newHookFixture(t)
	h.offer(invoicePaid)
	h.cfg.Relay.MaxAttempts = 1
	h.status.Store(http.StatusTooManyRequests)
	h.create("acme", "crm", invoicePaid)
	id, _ := h.sendWebhook("acme", paid("{}"))

	w := h.worker()
	require.Eventually(t, func() bool { return h.count("@webhook_deliveries where throttle_count > 0") == 1 }, patience, poll)
	require.NoError(t, w.stop())
	require.Contains(t, h.awaitLog(notifyq.WebhookPending, 1)[0].LastError, "429")
	require.Equal(t, 1, h.count("@webhook_deliveries where failure_count = 0"))

	// Another worker continues the count.
	h.exec(`update @webhook_deliveries set throttle_count = 19, next_attempt_at = now()`)
	before := len(h.received("crm"))
	w = h.worker()
	h.skipLastThrottleDelay("@webhook_deliveries")
	require.Equal(t, 1, h.awaitLog(notifyq.WebhookParked, 1)[0].Failures)
	require.NoError(t, w.stop())
	require.Len(t, h.received("crm"), before+2)

	_, _, err := h.acme.Replay(t.Context(), "crm", notifyq.WebhookDeliveryFilter{EventID: id}, h.op)
	require.NoError(t, err)
	require.Equal(t, 1, h.count("@webhook_deliveries where throttle_count is null and parked_at is null"))
}

func TestOperatorsEventsFirst429sUseNoAttempt(t *testing.T) {
	t.Parallel()
	h := newHookFixture(t)
	h.status.Store(http.StatusTooManyRequests)
	h.exec(`insert into @outbox_events (id, topic, key, body, throttle_count) values (gen_random_uuid(), 'order.paid', '', '{}', 19)`)

	publisher := newOperatorsWebhook(t, h.url+"/own", 1)
	w := h.worker(func(c *notifyq.WorkerConfig) {
		c.Publisher = publisher
		c.Relay.Topics = "*"
	})
	h.skipLastThrottleDelay("@outbox_events")
	require.Eventually(t, func() bool { return h.count("@outbox_events where parked_reason = 'exhausted'") == 1 }, patience, poll)
	require.NoError(t, w.stop())
	require.Len(t, h.received("own"), 2)

	_, err := h.client.RedriveEvents(t.Context(), notifyq.RedriveEventsParams{Endpoint: "default"})
	require.NoError(t, err)
	require.Equal(t, 1, h.count("@outbox_events where throttle_count is null and parked_at is null"))
}

func TestEndpointsThatRefuseManyEventsAreSlowedDown(t *testing.T) {
	t.Parallel()
	for _, status := range []int32{http.StatusTooManyRequests, http.StatusBadGateway, http.StatusServiceUnavailable} {
		h := newHookFixture(t)
		h.offer(invoicePaid)
		h.status.Store(status)
		h.create("acme", "crm", invoicePaid)
		h.burst("acme", 10, `{"a":1}`)
		h.exec(`insert into @outbox_events (id, topic, key, body) select gen_random_uuid(), 'order.paid', '', '{}' from generate_series(1, 10)`)

		w := h.worker(func(c *notifyq.WorkerConfig) {
			c.Publisher = newOperatorsWebhook(t, h.url+"/own", 1)
			c.Relay.Topics = "*"
		})
		require.Eventually(t, func() bool {
			tenants, err := h.acme.Get(t.Context(), "crm")
			require.NoError(t, err)
			own, err := h.client.Endpoints(t.Context())
			require.NoError(t, err)
			return tenants.SlowedDown && len(own) == 1 && own[0].SlowedDown
		}, patience, poll)
		require.NoError(t, w.stop())
		require.Zero(t, h.count("@webhook_deliveries where failure_count > 0")+h.count("@outbox_events where failure_count > 0"), status)

		moved, err := h.acme.Update(t.Context(), "crm", notifyq.WebhookSettings{URL: h.url + "/larger"}, h.op)
		require.NoError(t, err)
		require.False(t, moved.SlowedDown)
		require.Zero(t, h.count("@tenant_endpoints where paced_until is not null"))
	}
}

// skipLastThrottleDelay ends the backoff after an event's twentieth 429, which is up to a minute.
func (h *hookFixture) skipLastThrottleDelay(table string) {
	h.t.Helper()
	require.Eventually(h.t, func() bool { return h.count(table+" where throttle_count = 20") == 1 }, patience, poll)
	h.exec(`update ` + table + ` set next_attempt_at = now() where claim_token is null and parked_at is null`)
}

func newOperatorsWebhook(t *testing.T, url string, maxAttempts int) *webhook.Publisher {
	t.Helper()
	publisher, err := webhook.New(webhook.Config{
		URL:         url,
		Secrets:     []string{encryptionKey("o")},
		AllowCIDRs:  []netip.Prefix{netip.MustParsePrefix("127.0.0.1/32")},
		Timeout:     patience,
		MaxAttempts: maxAttempts,
	})
	require.NoError(t, err)
	t.Cleanup(publisher.CloseIdleConnections)
	return publisher
}

func TestEndpointThatAnswersOnly429IsDisabled(t *testing.T) {
	t.Parallel()
	h := newHookFixture(t)
	h.offer(invoicePaid)
	h.status.Store(http.StatusTooManyRequests)
	h.create("acme", "crm", invoicePaid)
	h.exec(`update @tenant_endpoints set failures = 1, failing_since = now() - interval '6 days'`)
	h.burst("acme", 50, `{"a":1}`)

	w := h.worker()
	h.awaitRequests("crm", 3)
	require.NoError(t, w.stop()) // it reports when it stops
	require.Equal(t, 1, h.count("@tenant_endpoints where reason = 'failing'"))

	h.worker()
	require.Eventually(t, func() bool { return h.count("@webhook_deliveries where parked_reason = 'disabled'") == 50 }, patience, poll)
}

func TestOneRelayAtATimeHoldsAPacingLease(t *testing.T) {
	t.Parallel()
	h := newHookFixture(t)
	h.create("acme", "crm")
	deliveries := store.New(h.Schema, store.Guards{})
	deliveries.UseDeliveries()
	take := func(relay byte) bool {
		leases, err := deliveries.TakePacingLeases(t.Context(), h.Pool, [16]byte{relay}, []store.PacingLease{{EndpointKey: h.endpointKey(), Length: time.Hour}})
		require.NoError(t, err)
		require.Greater(t, leases[0].Length, 30*time.Minute)
		return leases[0].Held
	}

	require.True(t, take(1))
	require.False(t, take(2))
	require.True(t, take(1))

	h.burst("acme", 1, `{"a":1}`)
	require.Zero(t, h.deliveryLag(), "more workers are no remedy")

	h.exec(`update @tenant_endpoints set paced_until = now()`)
	require.True(t, take(2))
}

// endpointKey returns the key of the only endpoint.
func (h *hookFixture) endpointKey() store.EndpointKey {
	return store.EndpointKey{
		Name:   one[string](h.bundle, `select id from @tenant_endpoints`),
		Target: one[string](h.bundle, `select target from @tenant_endpoints`),
	}
}

func TestSystemManySilentEndpointsWithLargeBodiesDoNotBlockAnotherTenant(t *testing.T) {
	t.Parallel()
	h := newBacklogFixture(t)
	large := `{"a":"` + strings.Repeat("x", 250_000) + `"}`
	h.create("globex", "early", invoicePaid)
	h.burst("globex", 1, large)
	for i := range 300 {
		h.create(fmt.Sprint("t", i), "hang", invoicePaid)
		h.burst(fmt.Sprint("t", i), 1, large)
	}
	h.create("acme", "crm", invoicePaid)

	w := h.worker()
	h.awaitRequests("hang", 105) // more than the shared memory holds
	require.Len(t, h.received("early"), 1, "it fell due before the others")
	medium := `{"a":"` + strings.Repeat("x", 10_000) + `"}`
	for i, data := range []string{medium, large, "{}", large} {
		h.sendWebhook("acme", paid(data))
		h.awaitRequests("crm", i+1)
	}

	require.Less(t, len(h.received("hang")), 270, "at most 64 MiB are in flight")
	require.ErrorIs(t, w.drain(), notifyq.ErrDrainTimeout)
}

const (
	disabledEvents = "@outbox_events where topic = 'notifyq.endpoint.disabled'"
	disableAsGone  = `update @tenant_endpoints set disabled_at = now(), reason = 'gone'`
)

func TestApplicationLearnsOfADisabledEndpoint(t *testing.T) {
	t.Parallel()
	h := newHookFixture(t)
	h.offer(invoicePaid)
	h.status.Store(http.StatusGone)
	h.create("acme", "crm", invoicePaid)
	id := h.endpointKey().Name
	h.burst("acme", 30, `{"a":1}`)
	h.offer(invoicePaid, "@notifyq")
	h.create("acme", "everything", "*")

	// Another process relays the outbox, with the default of WEBHOOK_TOPICS.
	publisher := &notifyqtest.Publisher{}
	h.worker(func(c *notifyq.WorkerConfig) {
		c.TenantWebhooks = nil
		c.Publisher = publisher
		c.Relay.Topics = "@notifyq"
	})
	require.Eventually(t, func() bool { return h.count("@workers") == 1 }, patience, poll)

	h.worker()
	h.worker()
	h.awaitLog(notifyq.WebhookParked, 30)
	require.Eventually(t, func() bool { return h.count(disabledEvents+" and published_at is not null") > 0 }, patience, poll)
	require.Equal(t, 1, h.count("@outbox_events"))
	require.Equal(t, 30, h.count("@webhook_deliveries"), "no tenant gets it")

	event := publisher.Of(notifyq.TopicEndpointDisabled)[0]
	var body map[string]string
	require.NoError(t, json.Unmarshal(event.Body, &body))
	require.Equal(t, map[string]string{
		"eventId":      event.ID.String(),
		"type":         "notifyq.endpoint.disabled",
		"timestamp":    body["timestamp"],
		"tenant":       "acme",
		"endpointId":   id,
		"endpointName": "crm",
		"reason":       "gone",
	}, body)
	require.Equal(t, id, event.Key)
	require.Equal(t, "acme", event.Tenant)
}

func TestOneEventIsWrittenWhenRelaysAnnounceAnEndpointAtOnce(t *testing.T) {
	t.Parallel()
	h := newHookFixture(t)
	h.create("acme", "crm")
	h.exec(disableAsGone)

	blocker, err := h.Pool.Begin(t.Context())
	require.NoError(t, err)
	_, err = blocker.Exec(t.Context(), `select from `+h.Schema+`.tenant_endpoints for update`)
	require.NoError(t, err)

	errs := make(chan error, 2)
	for range 2 {
		go func() {
			_, err := store.New(h.Schema, store.Guards{}).AnnounceDisabled(t.Context(), h.Pool, true)
			errs <- err
		}()
	}
	require.Eventually(t, func() bool {
		return h.count("pg_stat_activity where datname = current_database() and wait_event_type = 'Lock'") == 2
	}, patience, poll)
	require.NoError(t, blocker.Rollback(t.Context()))

	require.NoError(t, <-errs)
	require.NoError(t, <-errs)
	require.Equal(t, 1, h.count(disabledEvents+" and tenant = 'acme'"), "a purge deletes a tenant's events")
}

func TestEventOfADisabledEndpointIsWrittenOnceARelayTakesIt(t *testing.T) {
	t.Parallel()
	h := newHookFixture(t)
	h.create("acme", "crm")
	announce := func() int {
		written, err := store.New(h.Schema, store.Guards{}).AnnounceDisabled(t.Context(), h.Pool, false)
		require.NoError(t, err)
		return written
	}
	runRelay := func(topics string) {
		h.exec(`insert into @processes (id, role, name, settings, seen_at)
			values (gen_random_uuid(), 'relay', 'r', $1::text::jsonb, now() + interval '1 hour')`, `[{"relay":{"topics":"`+topics+`"}}]`)
	}

	h.exec(disableAsGone)
	require.Zero(t, announce(), "the event would wait forever")
	runRelay("@application")
	require.Zero(t, announce(), "that relay takes other events")
	runRelay("notifyq.endpoint.*")
	require.Equal(t, 1, announce())
	require.Zero(t, announce(), "it has its event")

	h.exec(disableAsGone)
	require.Equal(t, 1, announce(), "it was disabled again")
	h.exec(`update @tenant_endpoints set disabled_at = now(), reason = 'manual'`)
	require.Zero(t, announce())
	require.Equal(t, 2, h.count(disabledEvents))
}

func TestApplicationLearnsOfAnEndpointThatWasDisabledWhileItsRelayWasDown(t *testing.T) {
	t.Parallel()
	h := newHookFixture(t)
	h.offer(invoicePaid)
	h.status.Store(http.StatusGone)
	h.create("acme", "crm", invoicePaid)
	h.burst("acme", 1, `{"a":1}`)

	testmode.Set(&h.cfg.Relay, testmode.Options{EndpointSync: poll})
	h.worker()
	h.awaitLog(notifyq.WebhookParked, 1)
	require.Zero(t, h.count("@outbox_events"))

	publisher := &notifyqtest.Publisher{}
	h.worker(func(c *notifyq.WorkerConfig) {
		c.TenantWebhooks = nil
		c.Publisher = publisher
		c.Relay.Topics = "*"
	})
	require.Eventually(t, func() bool { return len(publisher.Of(notifyq.TopicEndpointDisabled)) == 1 }, patience, poll)
}

func TestDeliveryInFlightDuringACorrectionIsSentToTheNewURL(t *testing.T) {
	t.Parallel()
	h := newBacklogFixture(t)
	h.cfg.Relay.MaxAttempts = 1
	arrived, answer := make(chan struct{}), make(chan struct{})
	old := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		close(arrived)
		select {
		case <-answer:
		case <-t.Context().Done():
		}
		w.WriteHeader(http.StatusNotFound)
	}))
	t.Cleanup(old.Close)

	_, _, err := h.acme.Create(t.Context(), "crm", notifyq.WebhookSettings{URL: old.URL, Events: []string{invoicePaid}}, h.op)
	require.NoError(t, err)
	h.burst("acme", 1, `{"a":1}`)
	h.worker()
	<-arrived

	require.NoError(t, h.updateCRM(notifyq.WebhookSettings{URL: h.url + "/crm"}))
	close(answer)
	h.awaitLog(notifyq.WebhookPublished, 1)
	require.Len(t, h.received("crm"), 1)
}

func TestOperatorIsRemindedOfADisabledEndpointForAWeek(t *testing.T) {
	t.Parallel()
	h := newHookFixture(t)
	h.worker()
	require.Eventually(t, func() bool { return h.count("@workers") == 1 }, patience, poll)
	for _, name := range []string{"a", "b", "c", "d", "off"} {
		h.create("acme", name)
	}
	h.exec(`update @tenant_endpoints set disabled_at = now() - ascii(name) * interval '1 s', reason = case name when 'off' then 'manual' else 'gone' end`)

	reminders := h.health(h.client).Reminders
	require.Len(t, reminders, 1)
	require.Equal(t, "tenant_endpoint_disabled", reminders[0].Code)
	require.Equal(t, "Relays have disabled 4 webhook endpoints in the last seven days: a of tenant acme, b of tenant acme, c of tenant acme and 1 more.",
		reminders[0].Text)
	require.Empty(t, h.health(h.client.ForTenant("other")).Reminders)

	h.exec(`update @tenant_endpoints set disabled_at = now() - interval '8 days'`)
	require.Empty(t, h.health(h.client).Reminders)
}
