package integration

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/core"
	"github.com/notifyq/notifyq/internal/test/level"
)

// storeFailed stores events that have failed three times, and are due in an hour.
func (b *bundle) storeFailed(n int, topic string) {
	b.exec(`insert into @outbox_events (id, topic, key, body, failure_count, last_error, next_attempt_at)
		select gen_random_uuid(), $2, 'k', 'b', 3, 'rejected: no', now() + interval '1 hour' from generate_series(1, $1::int)`, n, topic)
}

// countForDiscard makes a dry run, and returns its confirmation.
func (b *bundle) countForDiscard(topic string, want int) notifyq.DiscardEventsParams {
	b.t.Helper()
	count, err := b.client.DiscardEvents(b.t.Context(), notifyq.DiscardEventsParams{Topic: topic, DryRun: true})
	require.NoError(b.t, err)
	require.Equal(b.t, want, count.Counted)
	return notifyq.DiscardEventsParams{Topic: topic, Confirmation: count.Confirmation, Operation: operator}
}

func (b *bundle) failingEvents(topic string) (events []notifyq.ParkedEvent) {
	b.t.Helper()
	params := notifyq.ParkedParams{Topic: topic, Limit: 2}
	for {
		page, err := b.client.ListParked(b.t.Context(), params)
		require.NoError(b.t, err)

		events = append(events, page.Events...)
		if page.Next == "" {
			return events
		}
		params.Cursor = page.Next
	}
}

func TestHealthNamesASmallFailingTopicBesideALargeOne(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	b.storeFailed(10_001, "large")
	b.storeFailed(1, "small")
	b.park(1, "", notifyq.ParkedRefused)
	b.exec(`update @outbox_events set last_error = $1 where topic = 'small'`, "no route for ann@example.test")
	b.exec(`insert into @outbox_events (id, job_id, status, redrive_count, attempt_count, failure_count, last_error)
		values (@event_id($1, 3::smallint, 0), $1, 3, 0, 1, 3, 'denied')`, uuid.New())

	health, err := b.client.Health(t.Context(), notifyq.HealthParams{})
	require.NoError(t, err)
	report := fmt.Sprint(health)
	require.Contains(t, report, `at least 3333 events of topic "large". Last error: "rejected: no".`)
	require.Contains(t, report, `for 1 event of topic "small". Last error: "no route for *".`)
	require.Contains(t, report, `for 1 event of topic "notification.failed". Last error: "denied".`)
	require.Contains(t, report, `Last error of topic "topic": "rejected: 500".`)
	require.NotContains(t, report, "ann@")
	b.health(b.client.ForTenant("acme"))

	require.Equal(t, notifyq.TopicFailed, b.failingEvents(notifyq.TopicFailed)[0].Topic)
	_, err = b.client.DiscardEvents(t.Context(), b.countForDiscard(notifyq.TopicFailed, 1))
	require.NoError(t, err)
}

func TestDiscardByTopicTakesOnlyTheCountedEvents(t *testing.T) {
	t.Parallel()
	b, ctx := newBundle(t), t.Context()
	ordered := b.publish(2, orderedBy("a"))
	plain := b.publish(4)
	failsLater := plain[0]
	inFlight := plain[1]
	recovers := plain[2]
	parked := plain[3]
	for _, id := range []uuid.UUID{ordered[0], inFlight, recovers} {
		b.blockKey(id)
	}
	b.exec(`update @outbox_events set parked_at = now(), parked_reason = 'refused' where id = $1`, parked)
	b.storeFailed(1, "order.paid.late")
	require.Len(t, b.failingEvents("order.paid"), 4)

	confirmed := b.countForDiscard("order.paid", 4)
	require.Empty(t, b.outboxOperations())

	b.blockKey(failsLater)
	b.storeFailed(1, "order.paid")
	b.exec(`update @outbox_events set claim_token = id, locked_by = 'r' where id = $1`, inFlight)
	b.exec(`update @outbox_events set published_at = now() where id = $1`, recovers)
	b.countForDiscard("order.paid", 5) // by another operator

	result, err := b.client.DiscardEvents(ctx, confirmed)
	require.NoError(t, err)
	require.Equal(t, notifyq.DiscardedEvents{Counted: 4, Confirmation: confirmed.Confirmation, Discarded: 2, InFlight: 1}, result)
	require.Equal(t, 1, b.count("@outbox_signals"))

	// The successor fails, and so does a new event with a discarded one's ID.
	b.blockKey(ordered[1])
	b.blockKey(b.publish(1, func(e *notifyq.Event) { e.ID = parked })[0])
	_, err = b.client.DiscardEvents(ctx, confirmed)
	require.ErrorIs(t, err, notifyq.ErrEventInFlight)

	b.expireEventLeases(inFlight)
	_, err = b.client.DiscardEvents(ctx, confirmed)
	require.NoError(t, err)
	_, err = b.client.DiscardEvents(ctx, confirmed)
	require.ErrorIs(t, err, notifyq.ErrNotDiscardable)
	require.Equal(t, 6, b.count("@outbox_events"))

	entries, _, err := b.client.AuditLog(ctx, notifyq.AuditParams{Action: "discard_events"})
	require.NoError(t, err)
	require.Len(t, entries, 2)
	require.Equal(t, "order.paid", entries[1].Topic)
	require.Equal(t, 2, entries[1].Affected)
}

func TestOperationsByTopicRefuseBadInput(t *testing.T) {
	t.Parallel()
	b, ctx := newBundle(t), t.Context()
	b.storeFailed(1, "a")
	confirmed := b.countForDiscard("a", 1)

	for _, params := range []notifyq.DiscardEventsParams{
		{Topic: "a"},
		{Topic: "b", Confirmation: confirmed.Confirmation},
		{Topic: "a", Confirmation: confirmed.Confirmation, DryRun: true},
	} {
		_, err := b.client.DiscardEvents(ctx, params)
		requireInvalid(t, err, "Confirmation")
	}

	_, err := b.client.ForTenant("acme").DiscardEvents(ctx, confirmed)
	require.ErrorIs(t, err, notifyq.ErrInvalid)
	_, err = b.client.ForTenant("acme").RedriveEvents(ctx, notifyq.RedriveEventsParams{Topic: "a"})
	require.ErrorIs(t, err, notifyq.ErrInvalid)
	_, err = b.client.RedriveEvents(ctx, notifyq.RedriveEventsParams{Topic: "a", Endpoint: "x"})
	requireInvalid(t, err, "Endpoint")
	_, err = b.client.RedriveEvents(ctx, notifyq.RedriveEventsParams{Topic: "b"})
	require.ErrorIs(t, err, notifyq.ErrNotParked)

	b.exec(`update @outbox_discards set counted_at = now() - interval '3 hours'`)
	_, err = b.client.DiscardEvents(ctx, confirmed)
	requireInvalid(t, err, "Confirmation")

	b.countForDiscard("a", 1)
	require.Equal(t, 1, b.count("@outbox_discards"))

	b.exec(`update @outbox_discards set counted_at = now() - interval '3 hours'`)
	_, _, err = b.store.PruneOwnEvents(ctx, b.Pool, time.Time{}, time.Hour, 10)
	require.NoError(t, err)
	require.Zero(t, b.count("@outbox_discards"))
}

func TestLargeTopicIsRedrivenOnceAndDiscarded(t *testing.T) {
	t.Parallel()
	b, ctx := newBundle(t), t.Context()
	events := level.Size(2100, 100_000)
	b.storeFailed(events, "a")
	b.storeFailed(1, "b")
	b.exec(`create function @fail_again() returns trigger language plpgsql as 'begin new.failure_count = 1; return new; end';
		create trigger fail_again before update on @outbox_events for each row execute function @fail_again()`)

	redriven, err := b.client.RedriveEvents(ctx, notifyq.RedriveEventsParams{Topic: "a", PerSecond: 1})
	require.NoError(t, err)
	require.Equal(t, notifyq.Redriven{Retried: events}, redriven)
	spread := one[int](b, `select extract(epoch from max(next_attempt_at) - min(next_attempt_at))::int from @outbox_events where topic = 'a'`)
	require.GreaterOrEqual(t, spread, events-1)

	result, err := b.client.DiscardEvents(ctx, b.countForDiscard("a", events))
	require.NoError(t, err)
	require.Equal(t, events, result.Discarded)
	require.Equal(t, 1, b.count("@outbox_events where failure_count = 3"))
}

// ageRelays lets a minute pass for the heads and for the relays that are running.
func (b *bundle) ageRelays(heads int) {
	b.t.Helper()
	const isHead = "published_at is null and isfinite(next_attempt_at)"
	require.Eventually(b.t, func() bool { return b.count("@outbox_events where "+isHead) == heads }, patience, poll)

	b.exec(`update @outbox_events set next_attempt_at = now() - interval '1 minute' where ` + isHead)
	b.exec(`update @processes set started_at = now() - interval '1 minute'`)
}

func TestHeadThatNoRelayTakesIsListedAndDiscarded(t *testing.T) {
	t.Parallel()
	b, ctx := newBundle(t), t.Context()
	viewed := func(e *notifyq.Event) { e.Topic = "order.viewed" }
	single := b.publish(1, orderedBy("a"), viewed)[0]
	paid := b.publish(1, orderedBy("a"))
	pair := b.publish(2, orderedBy("b"), viewed)
	unordered := b.publish(1, viewed)[0]

	r := b.relay(acknowledging(), taking("order.*,-order.viewed"))
	b.awaitRegistered(1)
	b.ageRelays(3)
	for _, recent := range []string{
		`update @processes set started_at = now() + interval '1 hour'`,
		`update @outbox_events set next_attempt_at = now() where isfinite(next_attempt_at)`,
	} {
		b.exec(recent)
		require.Empty(t, b.blocked())
		require.ErrorIs(t, b.client.DiscardEvent(ctx, single, operator), notifyq.ErrNotDiscardable)
		b.ageRelays(3)
	}

	keys := b.blocked()
	require.Len(t, keys, 2)
	require.Equal(t, notifyq.ParkedNoRelay, keys[0].Reason)
	require.Equal(t, 1, keys[0].Waiting)
	require.Len(t, b.failingEvents("order.viewed"), 2)
	b.health(b.client, "warning no_relay", "warning keys_blocked")

	require.ErrorIs(t, b.client.DiscardEvent(ctx, unordered, operator), notifyq.ErrNotDiscardable)
	require.ErrorIs(t, b.client.DiscardEvent(ctx, pair[1], operator), notifyq.ErrNotDiscardable)
	require.NoError(t, b.client.DiscardEvent(ctx, single, operator))
	b.awaitPublished(paid...)

	confirmed := b.countForDiscard("order.viewed", 1)
	_, err := b.client.DiscardEvents(ctx, confirmed)
	require.NoError(t, err)

	b.ageRelays(2)
	_, err = b.client.DiscardEvents(ctx, confirmed)
	require.ErrorIs(t, err, notifyq.ErrNotDiscardable)
	require.Equal(t, pair[1], b.blocked()[0].EventID)

	require.NoError(t, r.stop())
	require.Empty(t, b.blocked())
}

// Nobody chose to leave these events, so they must outlast a discard of their topic's failing events.
func TestEventsThatAWorkersWebhookLeavesByDefaultWaitForABroker(t *testing.T) {
	t.Parallel()
	b, ctx := newBundle(t), t.Context()
	ids := append(b.publish(2, orderedBy("a")), b.publish(1)...)

	webhook := acknowledging()
	cfg := b.config(accepting())
	cfg.Publisher = at(webhook, notifyq.Endpoint{Name: "shop"})
	cfg.Relay.Topics = "@notifyq"
	core.Of(&cfg.Relay).DefaultTopics = true // as notifyq-worker does
	b.start(cfg)
	b.schedule()
	require.Equal(t, notifyq.TopicSent, b.next(webhook).Topic)

	b.awaitRegistered(1)
	b.ageRelays(2)
	b.exec(`update @workers set started_at = now() - interval '1 hour', resumed_at = null`)
	require.Contains(t, b.health(b.client, "warning no_relay").Problems[0].Do, "RelayConfig.Topics")

	b.countForDiscard("order.paid", 0)
	require.ErrorIs(t, b.client.DiscardEvent(ctx, ids[0], operator), notifyq.ErrNotDiscardable)

	broker := acknowledging()
	b.relay(broker, taking("@application"))
	b.awaitPublished(ids...)
	require.Equal(t, map[string]int{"order.paid": 3}, broker.topics())
}

func TestHeadIsNotBlockedWhileItsRelayLagsOrRestarts(t *testing.T) {
	t.Parallel()
	down := notifyq.PublisherFunc(func(context.Context, notifyq.Event) error { return notifyq.Unavailable(errors.New("down")) })
	starts := map[string]func(b *bundle) (stop func() error){
		"relay": func(b *bundle) func() error { return b.relay(down, relayID("taker"), taking("order.*")).stop },
		"worker": func(b *bundle) func() error {
			cfg := b.named("taker", notifyq.ChannelEmail)
			cfg.Publisher = down
			cfg.Relay.Topics = "order.*"
			return b.start(cfg).stop
		},
	}

	for name, start := range starts {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			b := newBundle(t)
			head := b.publish(1, orderedBy("a"))[0]
			b.relay(acknowledging(), taking("other"))
			b.awaitRegistered(1)
			b.ageRelays(1)
			confirmed := b.countForDiscard("order.paid", 1)

			// The lock keeps the relay from the event.
			tx, err := b.Pool.Begin(t.Context())
			require.NoError(t, err)
			defer tx.Rollback(t.Context())
			_, err = tx.Exec(t.Context(), b.sql(`select from @outbox_events for update`))
			require.NoError(t, err)

			stop := start(b)
			b.awaitRegistered(2)
			require.Empty(t, b.blocked())

			require.NoError(t, stop())
			require.NoError(t, tx.Rollback(t.Context()))
			require.Empty(t, b.blocked())
			require.ErrorIs(t, b.client.DiscardEvent(t.Context(), head, operator), notifyq.ErrNotDiscardable)
			_, err = b.client.DiscardEvents(t.Context(), confirmed)
			require.ErrorIs(t, err, notifyq.ErrNotDiscardable)

			b.exec(`update @processes set seen_at = seen_at - interval '30 seconds' where name = 'taker'`)
			require.Len(t, b.blocked(), 1)
		})
	}
}

func TestTopicsOfTheLastKilledWorkerBecomeUntaken(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	b.publish(1, orderedBy("a"))
	b.exec(`insert into @workers (id, lock_key, beats, draining, name, version, channels, left_alone, left_until, left_for, settings)
		values (gen_random_uuid(), 1, false, false, 'w', '', '{}', '{}', '{}', '{}', '[{"name": "WEBHOOK_EVENT_DETAILS", "field": "EventDetails"}]')`)

	b.relay(acknowledging(), taking("other"))
	b.awaitRegistered(2)
	b.ageRelays(1)
	require.Empty(t, b.blocked())

	b.exec(`update @workers set gone_at = gone_at - interval '30 seconds'`)
	require.Len(t, b.blocked(), 1)
}

// After a database outage, the rows of standalone relays have expired, and a worker can return before them.
func TestHeadIsNotBlockedJustAfterAWorkerReconnects(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	head := b.publish(1, orderedBy("a"))[0]
	b.exec(`create sequence @writes;
		alter table @workers add constraint first_write_fails check (nextval('@writes') > 1)`)

	cfg := b.named("first", notifyq.ChannelEmail)
	cfg.Publisher = acknowledging()
	cfg.Relay.Topics = "other"
	b.start(cfg)
	b.awaitRegistered(1)

	b.ageRelays(1)
	b.exec(`update @workers set started_at = now() - interval '1 hour'`)
	require.Empty(t, b.blocked())
	require.ErrorIs(t, b.client.DiscardEvent(t.Context(), head, operator), notifyq.ErrNotDiscardable)

	b.exec(`update @workers set resumed_at = resumed_at - interval '30 seconds'`)
	require.Len(t, b.blocked(), 1)
}
