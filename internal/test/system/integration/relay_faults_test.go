package integration

import (
	"context"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/test/dbtest"
)

// A relay is woken only once, so a failed claim must be retried before the next poll.
func TestWakeUpIsNotLostWhenAClaimFails(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	p := acknowledging()
	b.relay(p, func(cfg *notifyq.RelayConfig) { cfg.PollInterval, cfg.PollOnly = time.Hour, true })
	first := b.publish(1)
	b.client.Wake()
	b.awaitPublished(first...)
	fix := b.sabotage("outbox_events", "update", "new.claim_token is not null", "53100")
	ids := b.publish(1)
	b.client.Wake()
	b.logs.await(t, "relay.poll_failed")
	fix()
	b.awaitPublished(ids...)
}

// A failure that temporarily cannot be recorded is neither lost nor counted twice.
func TestSendFailureIsKeptUntilItCanBeRecorded(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	id := b.publish(1)[0]
	fix := b.sabotage("outbox_events", "update", "new.failure_count > old.failure_count", "53100")
	p := newPost(func(_ context.Context, e notifyq.Event) error {
		if e.Attempt == 1 {
			return errSend
		}
		return nil
	})
	b.relay(p)
	b.logs.await(t, "relay.record_failed")
	require.Equal(t, 1, p.count())
	fix()
	b.awaitPublished(id)
	require.Equal(t, 2, p.count())
	require.Equal(t, 1, b.event(id).Failures)
}

// Error text that the database rejects must not fail the batch.
func TestEventErrorThatCannotBeStoredIsLeftOut(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	bad := b.publish(1, withTopic("bad"))[0]
	good := b.publish(20)
	b.sabotage("outbox_events", "update", "new.last_error is not null", "22001")
	p := newPost(func(_ context.Context, e notifyq.Event) error {
		if e.Topic == "bad" {
			return errSend
		}
		return nil
	})
	b.relay(p, func(cfg *notifyq.RelayConfig) { cfg.MaxAttempts = 1 })
	b.awaitPublished(good...)
	e := b.awaitEvent(bad, func(e eventRow) bool { return e.Parked })
	require.Empty(t, e.LastError)
}

// An event that commits behind the cursor is found without a poll, even if the next full scan is delayed.
func TestRelayRescansBehindItsCursorWithoutAPoll(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	proxy := dbtest.NewProxy(t, b.URL)
	far := b.behind(proxy)
	p := acknowledging()
	far.relay(p, func(cfg *notifyq.RelayConfig) { cfg.PollInterval = time.Hour })
	published := func(id uuid.UUID) {
		require.Eventually(t, func() bool {
			return one[int](b, `select count(*)::int from @outbox_events where id = $1 and published_at is not null`, id) == 1
		}, patience, poll)
	}
	first := b.publish(1)[0]
	far.client.Wake()
	published(first)
	<-time.After(time.Second) // so that the next scan is a full scan
	lighten := proxy.Darken()
	slow := b.publish(1)[0]
	far.client.Wake()
	time.AfterFunc(300*time.Millisecond, lighten) // the scan takes this long, and the next may wait nine times as long
	published(slow)
	late := uuid.New()
	b.exec(`insert into @outbox_events (id, topic, key, body, next_attempt_at) values ($1, 'late', '', 'x', now() - interval '1 minute')`, late)
	far.client.Wake()
	published(late)
}
