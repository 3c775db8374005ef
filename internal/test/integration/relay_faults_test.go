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

// Who wakes a relay does so once: a claim that failed must not forget it until the next poll.
func TestWakeUpOutlivesAClaimThatFails(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	p := acknowledging()
	b.relay(p, func(cfg *notifyq.RelayConfig) { cfg.PollInterval, cfg.PollOnly = time.Hour, true })
	first := b.publish(1)
	b.client.Wake()
	b.awaitPublished(first...)
	mend := b.sabotage("outbox_events", "update", "new.claim_token is not null", "53100")
	ids := b.publish(1)
	b.client.Wake()
	b.logs.await(t, "relay.poll_failed")
	mend()
	b.awaitPublished(ids...)
}

// A failure that can't be recorded for a while is neither lost nor counted twice.
func TestFailureThatCannotBeRecordedSurvives(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	id := b.publish(1)[0]
	mend := b.sabotage("outbox_events", "update", "new.failure_count > old.failure_count", "53100")
	p := newPost(func(_ context.Context, e notifyq.Event) error {
		if e.Attempt == 1 {
			return errSend
		}
		return nil
	})
	b.relay(p)
	b.logs.await(t, "relay.record_failed")
	require.Equal(t, 1, p.count())
	mend()
	b.awaitPublished(id)
	require.Equal(t, 2, p.count())
	require.Equal(t, 1, b.event(id).Failures)
}

// A text that the database refuses must not sink the batch.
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

// What commits behind the mark is looked for without a poll, also when the next look from the beginning has to wait a while.
func TestRelayLooksBehindItsMarkWithoutAPoll(t *testing.T) {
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
	<-time.After(time.Second) // then the next look is one from the beginning
	lighten := proxy.Darken()
	slow := b.publish(1)[0]
	far.client.Wake()
	time.AfterFunc(300*time.Millisecond, lighten) // the look takes that long, and the next one may follow after nine times as much
	published(slow)
	late := uuid.New()
	b.exec(`insert into @outbox_events (id, topic, key, body, next_attempt_at) values ($1, 'late', '', 'x', now() - interval '1 minute')`, late)
	far.client.Wake()
	published(late)
}
