package integration

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/publishers/webhook"
)

func (b *bundle) awaitRegistered(processes int) {
	b.t.Helper()
	require.Eventually(b.t, func() bool { return b.count("@processes")+b.count("@workers") == processes }, patience, poll)
}

func relayID(id string) func(*notifyq.RelayConfig) {
	return func(cfg *notifyq.RelayConfig) { cfg.ID = id }
}

func TestHealthReportsPublishersThatCompete(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	hook, err := webhook.New(webhook.Config{URL: "https://hooks.example.com/canary", Secrets: []string{encryptionKey("o")}})
	require.NoError(t, err) // there are no events, so it connects to nothing

	cfg := b.named("w", notifyq.ChannelEmail)
	cfg.Publisher = hook
	cfg.Relay.Topics = "@notifyq"
	b.start(cfg)
	b.relay(acknowledging(), relayID("r1"), taking("@application"))
	b.relay(acknowledging(), relayID("r2"), taking("@application"))
	b.awaitRegistered(3)
	b.health(b.client)

	sameMaxAttempts := func(cfg *notifyq.RelayConfig) { cfg.MaxAttempts = hook.Endpoint(notifyq.Event{}).MaxAttempts }
	odd := b.relay(acknowledging(), relayID("r3"), taking("notification.sent"), sameMaxAttempts)
	b.awaitRegistered(4)
	require.Equal(t, `Different publishers compete for the same events: integration.post on relay r3 takes "notification.sent", `+
		`and a webhook on worker w takes "@notifyq".`, b.health(b.client, "warning publishers_compete").Problems[0].Text)
	require.Zero(t, b.count("@workers where settings::text like '%canary%'"))
	b.health(b.client.ForTenant("acme"))

	require.NoError(t, odd.stop())
	b.awaitProblems("")
}

func TestHealthAcceptsARelayWithoutJobs(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	b.health(b.client, "critical no_worker")
	b.relay(acknowledging())
	b.awaitRegistered(1)
	b.awaitPublished(b.publish(1)...)
	b.health(b.client)

	b.end(notifyq.StatusSent, "", b.schedule())
	b.health(b.client, "critical no_worker")
}

// Each try releases the key's first event without a failure, and the others are not due.
func TestHealthReportsABrokerThatStaysUnavailable(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	var isBack atomic.Bool
	b.relay(notifyq.PublisherFunc(func(context.Context, notifyq.Event) error {
		if isBack.Load() {
			return nil
		}
		return notifyq.Unavailable(errors.New("down"))
	}))
	b.awaitRegistered(1)
	ids := b.publish(3, orderedBy("a"))
	b.health(b.client)

	b.exec(`update @outbox_events set created_at = created_at - interval '1 hour'`)
	b.awaitProblems("Publishing is lagging, with 3 pending events.")

	isBack.Store(true)
	b.awaitPublished(ids...)
	b.health(b.client)
}

func TestPurgeOfATenantThatHasOnlyEvents(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	b.relay(acknowledging())
	b.awaitRegistered(1)
	b.awaitPublished(b.publish(2, func(e *notifyq.Event) { e.Tenant = "dune" })...)

	_, err := b.client.PurgeTenant(t.Context(), "dume", operator)
	require.ErrorIs(t, err, notifyq.ErrNotFound)
	_, err = b.client.PurgeTenant(t.Context(), "dune", operator)
	require.NoError(t, err)
	require.Contains(t, b.health(b.client, "critical no_worker").Problems[0].Text, "purge is waiting for a worker")

	b.exec(`update @tenant_purges set started_at = now() - interval '1 minute'`)
	require.NoError(t, b.continuePurge("dune"))
	require.Zero(t, b.count("@outbox_events"))
	b.health(b.client)
}

func TestHealthReportsTopicsThatNoRelayTakes(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	b.relay(acknowledging(), taking("order.*"))
	b.awaitRegistered(1)
	b.publish(1, withTopic("invoice.paid"))
	head := b.publish(2, withTopic("stock.low"), orderedBy("a"))[0]
	require.Eventually(t, func() bool { return b.count("@outbox_events where id = $1 and isfinite(next_attempt_at)", head) == 1 }, patience, poll)
	b.exec(`insert into @outbox_events (id, job_id, status, redrive_count, attempt_count)
		select @event_id(id, 3::smallint, 0), id, 3, 0, 1 from (select gen_random_uuid() as id) j`)

	require.Equal(t, `No running relay takes the pending events of "invoice.paid", "notification.failed", "stock.low".`,
		b.health(b.client, "warning no_relay").Problems[0].Text)

	b.relay(acknowledging(), taking("*,-order.*"))
	b.awaitProblems("")
}

// Only a relay makes an ordered event due.
func TestOrderedEventsLagWithoutARelay(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	b.start(b.named("w", notifyq.ChannelEmail))
	b.awaitRegistered(1)
	b.publish(3, orderedBy("a"))
	b.health(b.client)

	b.exec(`update @outbox_events set created_at = created_at - interval '1 hour'; update @outbox_signals set created_at = created_at - interval '1 hour'`)
	require.Equal(t, 3, b.health(b.client, "warning no_relay", "warning events_lagging").Problems[0].Count)

	// A relay that stops leaves the signals of its last events.
	b.exec(`update @outbox_events set published_at = now()`)
	b.publish(1, orderedBy("b"))
	b.health(b.client)
}

func TestRegistrationHasNoStateOfACustomPublisher(t *testing.T) {
	t.Parallel()
	type custom struct {
		notifyq.PublisherFunc
		Password string
	}

	b := newBundle(t)
	send := func(context.Context, notifyq.Event) error { return nil }
	b.relay(custom{send, "canary-1"})
	b.relay(&custom{send, "canary-2"})
	b.awaitRegistered(2)
	b.health(b.client)
	require.Zero(t, b.count("@processes where settings::text like '%canary%'"))
}
