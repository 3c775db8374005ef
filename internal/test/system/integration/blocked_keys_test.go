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
	"github.com/notifyq/notifyq/internal/store"
)

// blockKey makes an event the head of its key, which has failed three times and is due in an hour.
func (b *bundle) blockKey(head uuid.UUID) {
	b.exec(`update @outbox_events set failure_count = 3, last_error = 'no', next_attempt_at = now() + interval '1 hour' where id = $1`, head)
	b.exec(`delete from @outbox_signals`)
}

func (b *bundle) blocked() []notifyq.BlockedKey {
	b.t.Helper()
	page, err := b.client.ListBlocked(b.t.Context(), notifyq.BlockedParams{})
	require.NoError(b.t, err)
	return page.Keys
}

func TestDiscardFreesAKeyWhoseHeadFailsForever(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	ids := b.publish(3, orderedBy("canary"), func(e *notifyq.Event) { e.Tenant = "acme" })
	p := newPost(func(_ context.Context, e notifyq.Event) error {
		switch {
		case e.ID != ids[0]:
			return nil
		case e.Attempt < 3:
			return errors.New("no")
		default:
			return notifyq.RetryAfter(errors.New("no"), time.Hour)
		}
	})
	r := b.relay(p, withoutPolls)
	require.Eventually(t, func() bool { return b.count("@outbox_events where failure_count = 3") == 1 }, patience, poll)
	b.awaitRegistered(1)

	health := b.health(b.client, "warning keys_blocked", "warning events_failing")
	require.NotContains(t, fmt.Sprint(health), "canary")
	keys := b.blocked()
	require.Len(t, keys, 1)
	require.Equal(t, notifyq.BlockedKey{
		Tenant: "acme", Key: "canary", Waiting: 2,
		EventID: ids[0], Topic: "order.paid", Failures: 3, LastError: "unknown: no", CreatedAt: health.Problems[0].Since,
	}, keys[0])

	require.NoError(t, b.client.DiscardEvent(t.Context(), ids[0], notifyq.Operation{Actor: "ann", Reason: "poison"}))
	b.awaitPublished(ids[1:]...)
	require.Equal(t, ids[1:], p.ids()[3:])
	require.Equal(t, []string{fmt.Sprintf("discard_event %s ann poison 1", ids[0])}, b.outboxOperations())
	b.health(b.client)

	require.NoError(t, r.stop())
	require.EqualValues(t, 2, r.relay.Stats().Published)
	require.Equal(t, 2, b.count("@outbox_events"))
	require.NotContains(t, b.logs.written(), "canary")
}

func TestDiscardSignalsItsKey(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	ids := b.publish(2, orderedBy("a"))
	b.blockKey(ids[0])

	fix := b.sabotage("outbox_signals", "insert", "true", "XX000")
	require.Error(t, b.client.DiscardEvent(t.Context(), ids[0], operator))
	require.Len(t, b.blocked(), 1)
	fix()

	require.NoError(t, b.client.DiscardEvent(t.Context(), ids[0], operator))
	promoted, err := b.store.PromoteHeads(t.Context(), b.Pool, store.HeadSearch{Signals: 10})
	require.NoError(t, err)
	require.Len(t, promoted.Due, 1)
}

func TestRedriveEndsTheBackoffOfAFailingHead(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	ids := b.publish(3, orderedBy("a"))
	b.blockKey(ids[0])
	p := acknowledging()
	b.relay(p, withoutPolls)

	require.ErrorIs(t, b.client.RedriveEvent(t.Context(), ids[1], operator), notifyq.ErrNotParked)
	require.NoError(t, b.client.RedriveEvent(t.Context(), ids[0], operator))
	b.awaitPublished(ids...)
	require.Equal(t, ids, p.ids())
	require.Len(t, b.outboxOperations(), 1)
}

func TestEventThatARelayHoldsIsNotChanged(t *testing.T) {
	t.Parallel()
	b, ctx := newBundle(t), t.Context()
	ids := b.publish(2, orderedBy("a"))
	b.blockKey(ids[0])
	b.exec(`update @outbox_events set next_attempt_at = now() where id = $1`, ids[0])

	// A claim commits while the discard waits for its lock.
	token := uuid.New()
	tx, err := b.Pool.Begin(ctx)
	require.NoError(t, err)
	defer func() { _ = tx.Rollback(ctx) }()
	_, err = tx.Exec(ctx, b.sql(`update @outbox_events set claim_token = $2, locked_by = 'r', next_attempt_at = now() + '1 h' where id = $1`), ids[0], token)
	require.NoError(t, err)

	discarded := make(chan error)
	go func() { discarded <- b.client.DiscardEvent(ctx, ids[0], operator) }()
	b.awaitLock()
	require.NoError(t, tx.Commit(ctx))
	require.ErrorIs(t, <-discarded, notifyq.ErrEventInFlight)
	require.ErrorIs(t, b.client.RedriveEvent(ctx, ids[0], operator), notifyq.ErrEventInFlight)
	require.Empty(t, b.outboxOperations())

	// After its lease, the relay's acknowledgement is fenced.
	b.expireEventLeases(ids[0])
	require.NoError(t, b.client.DiscardEvent(ctx, ids[0], operator))
	batch := store.EventBatch{Runs: []store.EventRun{{IDs: ids, Token: token}}}
	batch.Published.Add(ids[1], token)
	recorded, err := b.store.RecordEvents(ctx, b.Pool, &batch)
	require.NoError(t, err)
	require.Empty(t, recorded)
	require.Zero(t, b.count("@outbox_events where published_at is not null"))
}

func TestOnlyFailedAndParkedEventsAreDiscarded(t *testing.T) {
	t.Parallel()
	b, ctx := newBundle(t), t.Context()
	published := b.publish(1)[0]
	b.exec(`update @outbox_events set published_at = now(), failure_count = 1`)
	for _, id := range append(b.publish(2, orderedBy("a")), b.publish(1)[0], published) {
		require.ErrorIs(t, b.client.DiscardEvent(ctx, id, operator), notifyq.ErrNotDiscardable)
	}

	parked := b.park(1, "default", notifyq.ParkedRefused)[0]
	require.ErrorIs(t, b.client.ForTenant("acme").DiscardEvent(ctx, parked, operator), notifyq.ErrInvalid)
	require.Empty(t, b.outboxOperations())
	require.Empty(t, b.blocked())

	require.NoError(t, b.client.DiscardEvent(ctx, parked, operator))
	require.ErrorIs(t, b.client.DiscardEvent(ctx, parked, operator), notifyq.ErrNotFound)
}

func TestBlockedKeysAreListedInPages(t *testing.T) {
	t.Parallel()
	b, ctx := newBundle(t), t.Context()
	for _, key := range []string{"a", "b", "c"} {
		b.blockKey(b.publish(1, orderedBy(key))[0])
	}

	first, err := b.client.ListBlocked(ctx, notifyq.BlockedParams{Limit: 2})
	require.NoError(t, err)
	second, err := b.client.ListBlocked(ctx, notifyq.BlockedParams{Limit: 2, Cursor: first.Next})
	require.NoError(t, err)
	require.Equal(t, b.blocked(), append(first.Keys, second.Keys...))
	require.Len(t, second.Keys, 1)
	require.Empty(t, second.Next)

	_, err = b.client.ListBlocked(ctx, notifyq.BlockedParams{Limit: 1001})
	requireInvalid(t, err, "Limit")
	_, err = b.client.ForTenant("acme").ListBlocked(ctx, notifyq.BlockedParams{})
	require.ErrorIs(t, err, notifyq.ErrInvalid)
}

func TestParkedHeadIsKeptAndItsKeyDoesNotLag(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	ids := b.publish(3, orderedBy("a"))
	b.blockKey(ids[0])
	b.park(1, "default", notifyq.ParkedRefused)
	b.exec(`update @outbox_events set created_at = created_at - interval '1 day'`)
	b.exec(`update @outbox_events set parked_at = now() - interval '1 day', parked_reason = 'refused' where isfinite(next_attempt_at)`)

	pruned, err := b.store.PruneParked(t.Context(), b.Pool, uuid.Nil, time.Minute, 10)
	require.NoError(t, err)
	require.Equal(t, 1, pruned.Deleted)
	require.Equal(t, notifyq.ParkedRefused, b.blocked()[0].Reason)

	stats, err := b.client.Stats(t.Context())
	require.NoError(t, err)
	require.EqualValues(t, 2, stats.Outbox.Pending)
	require.Zero(t, stats.Outbox.OldestDue)
	require.Zero(t, stats.Outbox.Failing[1])
	require.Equal(t, 24*time.Hour, stats.Outbox.OldestPending.Truncate(time.Hour))

	b.relay(acknowledging())
	b.awaitRegistered(1)
	b.health(b.client, "warning keys_blocked", "warning events_parked")
}

func TestRedriveOfATopicReleasesNoWaitingEvent(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	b.blockKey(b.publish(3, orderedBy("a"))[0])

	done, err := b.client.RedriveEvents(t.Context(), notifyq.RedriveEventsParams{Topic: b.blocked()[0].Topic, Operation: operator})
	require.NoError(t, err)
	require.Equal(t, 1, done.Retried)
	require.Equal(t, 2, b.count("@outbox_events where next_attempt_at = 'infinity'"))
}

func TestPurgeDeletesOnlyItsTenantsOrderedEventsAndSignals(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	for _, tenant := range []string{"dune", "acme", ""} {
		b.publish(2, orderedBy("a"), func(e *notifyq.Event) {
			e.Tenant = tenant
			e.Headers = map[string]string{"X-Customer": "ann"}
		})
	}

	b.schedule(ownedBy("dune"))
	_, err := b.client.PurgeTenant(t.Context(), "dune", operator)
	require.NoError(t, err)
	b.exec(`update @tenant_purges set started_at = now() - interval '1 minute'`)
	require.NoError(t, b.continuePurge("dune"))

	require.Zero(t, b.count("@outbox_events where tenant = 'dune'"))
	require.Equal(t, 4, b.count("@outbox_signals"))
	require.Equal(t, 4, b.count("@outbox_signals s join @outbox_events e on e.id = s.event_id"))
}

func TestInvariantsCoverOrderedEvents(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	for _, damage := range []string{"seq = null", "key = 'b'", "tenant = 'acme'", "failure_count = 1"} {
		b.publish(1, orderedBy("a"))
		require.Zero(t, b.count("@check_invariants()"))
		b.exec(`update @outbox_events set ` + damage)
		require.Equal(t, 1, b.count("@check_invariants()"), damage)
		b.exec(`delete from @outbox_events`)
	}
}
