package integration

import (
	"context"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/publishers/webhook"
)

// byTopic has an endpoint for each topic, all with the relay's defaults.
func byTopic(p *post) hub {
	return hub{p, func(e notifyq.Event) notifyq.Endpoint { return notifyq.Endpoint{Name: e.Topic} }}
}

// defaults restores the relay's defaults, except that a send may hang for longer than any test, so waiting for one
// fails the test.
func defaults(cfg *notifyq.RelayConfig) {
	*cfg = notifyq.RelayConfig{
		Publisher: cfg.Publisher, Topics: cfg.Topics, Schema: cfg.Schema, Client: cfg.Client, Logger: cfg.Logger,
		Timeout: time.Hour, ShutdownTimeout: time.Millisecond,
	}
}

// backlog writes many events at once.
func (b *bundle) backlog(n int, topic string) {
	b.t.Helper()
	b.exec(`insert into @outbox_events (id, topic, key, body) select gen_random_uuid(), $2, '', 'x' from generate_series(1, $1::int) i`, n, topic)
}

// downUntil returns a receiver that fails with err until back is set.
func downUntil(back *atomic.Bool, err error) *post {
	return newPost(func(context.Context, notifyq.Event) error {
		if back.Load() {
			return nil
		}
		return err
	})
}

// A seven-minute outage costs a webhook event three of its ten attempts.
func TestReceiverThatIsDownForMinutesLosesNothing(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	var back atomic.Bool
	p := downUntil(&back, notifyq.NotSent(errSend))
	ids := b.publish(2)
	b.relay(at(p, notifyq.Endpoint{Name: "shop", MaxAttempts: webhook.DefaultMaxAttempts, Schedule: notifyq.ScheduleWebhooks}), defaults)
	pass := func(d time.Duration) {
		b.exec(`update @outbox_events set next_attempt_at = next_attempt_at - $1::bigint * interval '1 microsecond'`, d.Microseconds())
	}
	for i, d := range []time.Duration{0, 6 * time.Second, 7 * time.Minute} {
		pass(d)
		for _, id := range ids {
			require.False(t, b.awaitEvent(id, func(e eventRow) bool { return e.Failures > i && !e.Claimed }).Parked)
		}
	}
	require.Equal(t, len(ids), b.count(`@outbox_events where failure_count = 3`))
	back.Store(true)
	pass(time.Hour)
	b.awaitPublished(ids...)
}
