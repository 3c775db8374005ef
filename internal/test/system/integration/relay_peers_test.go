package integration

import (
	"context"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
)

const peerRelays = 4

// countingRelayClaims is like elsewhere, and counts the claims of events and deliveries.
func (b *bundle) countingRelayClaims(count *atomic.Int64) *bundle {
	return b.through(b.newPool(func(cfg *pgxpool.Config) {
		cfg.ConnConfig.Tracer = &batchTracer{do: func(_ context.Context, sql string) {
			if strings.Contains(sql, "octet_length(e.body)") && strings.Contains(sql, "skip locked") {
				count.Add(1)
			}
		}}
	}))
}

// requireSharedWakeUps sends events until one takes at most two claims. A stall of the machine rightly makes every relay claim.
func requireSharedWakeUps(t *testing.T, count *atomic.Int64, deliver func()) {
	t.Helper()

	// The wait outlasts a deferred wake-up. It grows, because relays on a slow machine pause longer between scans.
	for wait := 250 * time.Millisecond; wait < 3*time.Second; wait += 50 * time.Millisecond {
		count.Store(0)
		deliver()
		time.Sleep(wait)

		if claims := count.Load(); claims == 1 || claims == 2 {
			return
		}
	}
	require.Failf(t, "wake-ups are not shared", "the last event took %d claims", count.Load())
}

func TestRelayPeersShareWakeUps(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	p := acknowledging()

	var count atomic.Int64
	var replica *bundle
	for range peerRelays / 2 {
		b.countingRelayClaims(&count).listeningRelay(p)

		replica = b.countingRelayClaims(&count)
		replica.listening(accepting(), func(cfg *notifyq.WorkerConfig) {
			cfg.Publisher = p
			cfg.Relay.Topics = "*"
			cfg.Relay.PollInterval = time.Hour
		})
	}

	for _, producer := range []*bundle{b, replica} {
		requireSharedWakeUps(t, &count, func() {
			ids := producer.publish(1)
			require.Equal(t, ids[0], b.next(p).ID)
		})
	}
}

func TestRelayPeersOfTenantsShareWakeUps(t *testing.T) {
	t.Parallel()
	h := newHookFixture(t)
	h.cfg.Relay.PollInterval = time.Hour
	h.create("acme", "crm")

	var count atomic.Int64
	for range peerRelays {
		worker := h.countingRelayClaims(&count).listening(accepting(), func(cfg *notifyq.WorkerConfig) {
			cfg.Client = nil
			cfg.TenantWebhooks = new(h.cfg)
		})
		require.Eventually(t, func() bool { return !worker.Stats().TenantWebhooks.PolledAt.IsZero() }, patience, poll)
	}
	requireSharedWakeUps(t, &count, func() { h.ping() })

	// The operator's relay is not their peer.
	p := acknowledging()
	h.elsewhere().listeningRelay(p)
	for range 3 {
		h.awaitPublished(h.publish(1)...)
		h.ping()
	}
}

func TestRelayPeersTakeOverFromAFullRelay(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	release := make(chan struct{})
	defer close(release)

	p := newPost(func(_ context.Context, e notifyq.Event) error {
		if e.Topic == "slow" {
			<-release
		}
		return nil
	})

	for range peerRelays {
		b.elsewhere().listeningRelay(p)
	}

	// Single events fill one relay, and then one wake-up must fill the rest.
	slots := b.relayConfig(p).Concurrency
	for range slots {
		b.publish(1, withTopic("slow"))
		b.next(p)
	}
	for range b.publish((peerRelays-1)*slots, withTopic("slow")) {
		b.next(p)
	}
}

func TestRelayPeersHaveTheSameTopics(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	p := acknowledging()
	topics := []string{"order.paid", "user.created", "order.paid", "user.created"}
	for _, topic := range topics {
		r := b.elsewhere().relay(p, withoutPolls, taking(topic))
		require.Eventually(t, func() bool { return r.relay.Stats().Listening }, patience, poll)
	}

	for _, topic := range topics {
		ids := b.publish(1, withTopic(topic))
		require.Equal(t, ids[0], b.next(p).ID)
	}

	// After each of these events, the other topic's relays must be woken.
	written := 0
	ids := b.publish(8, orderedBy("a"), func(e *notifyq.Event) {
		e.Topic = topics[written%len(topics)]
		written++
	})
	for _, id := range ids {
		require.Equal(t, id, b.next(p).ID)
	}
}

func TestRelayPeersTakeOverFromAHangingPublisher(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	release := make(chan struct{})
	defer close(release)

	// The publisher that gets the topic "hang" answers nothing from then on.
	var count, answered atomic.Int64
	all := acknowledging()
	for range peerRelays {
		var hangs atomic.Bool
		b.countingRelayClaims(&count).listeningRelay(newPost(func(_ context.Context, e notifyq.Event) error {
			if e.Topic != "hang" && !hangs.Load() {
				answered.Add(1)
				all.started <- e
				return nil
			}

			hangs.Store(true)
			all.started <- e
			<-release
			return nil
		}))
	}

	send := func(topic string) {
		b.publish(1, withTopic(topic))
		b.next(all)
	}
	requireSharedWakeUps(t, &count, func() { send("order.paid") })
	send("hang")
	answered.Store(0)

	// These are too few events to fill the relay.
	for i := 0; i < 8 && answered.Load() == 0; i++ {
		time.Sleep(200 * time.Millisecond)
		send("order.paid")
	}
	require.NotZero(t, answered.Load(), "the hanging publisher got every event")
}
