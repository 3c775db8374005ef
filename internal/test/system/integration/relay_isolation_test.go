package integration

import (
	"context"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
)

// poisoned fails events of the topic "poison" with err and accepts all others.
func poisoned(err error) *post {
	return newPost(func(_ context.Context, e notifyq.Event) error {
		if e.Topic == "poison" {
			return err
		}
		return nil
	})
}

// forEachRouting runs test with a publisher that has a single endpoint, and with one that chooses it per event.
func forEachRouting(t *testing.T, test func(t *testing.T, route func(*post) hub)) {
	t.Helper()
	shop := notifyq.Endpoint{Name: "shop"}
	for name, route := range map[string]func(*post) hub{
		"single": func(p *post) hub { return at(p, shop) },
		"per event": func(p *post) hub {
			return hub{p, func(e notifyq.Event) notifyq.Endpoint {
				if e.Topic == "" {
					return notifyq.Endpoint{}
				}
				return shop
			}}
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			test(t, route)
		})
	}
}

func TestEndpointIsolatesOneEventsRetryAfter(t *testing.T) {
	t.Parallel()
	forEachRouting(t, func(t *testing.T, route func(*post) hub) {
		t.Helper()
		b := newBundle(t)
		p := poisoned(notifyq.RetryAfter(notifyq.Rejected(errSend), time.Hour))
		poison := b.publish(1, withTopic("poison"))[0]
		b.relay(route(p))
		b.awaitEvent(poison, func(e eventRow) bool { return e.Failures == 1 })
		b.awaitPublished(b.publish(20)...)
		require.Len(t, p.sent(poison), 1)
	})
}

func TestEndpointIsProbedWithTheNewestEvent(t *testing.T) {
	t.Parallel()
	forEachRouting(t, func(t *testing.T, route func(*post) hub) {
		t.Helper()
		b := newBundle(t)
		p := poisoned(notifyq.RetryAfter(notifyq.Rejected(errSend), time.Second))
		b.backlog(500, "poison")
		healthy := b.publish(1)[0]
		b.relay(route(p))
		before := 0
		for b.next(p).ID != healthy {
			before++
			require.Less(t, before, 100, "the backlog is tried first")
		}
	})
}

func TestEndpointIsNotDisabledByRetriesOfPoisonEvents(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	poison := b.publish(3, withTopic("poison"))
	b.exec(`update @outbox_events set failure_count = 1`)
	r := b.relay(at(poisoned(notifyq.Rejected(errSend)), notifyq.Endpoint{Name: "shop", DisableAfter: time.Hour}),
		func(cfg *notifyq.RelayConfig) {
			cfg.Retry = notifyq.RetryPolicy{BaseDelay: time.Hour, MaxDelay: time.Hour}
		})
	awaitFailures := func(n int) {
		for _, id := range poison {
			b.awaitEvent(id, func(e eventRow) bool { return e.Failures == n || e.Parked })
		}
	}
	awaitFailures(2)
	b.logs.await(t, "endpoint.failing")
	b.exec(`update @webhook_endpoints set failing_since = failing_since - interval '2 hours'`)
	b.exec(`update @outbox_events set next_attempt_at = now()`)
	awaitFailures(3)
	require.NoError(t, r.stop()) // writes the last report
	require.Zero(t, b.count("@webhook_endpoints where disabled_at is not null"))
}

func TestBacklogThatBeginsToHangDelaysNoOtherTopic(t *testing.T) {
	t.Parallel()
	for _, topics := range []string{"*", "@application"} {
		b := newBundle(t)
		b.backlog(600, "silent")

		answer := make(chan struct{})
		p := newPost(func(_ context.Context, e notifyq.Event) error {
			if e.Topic == "silent" {
				<-answer
			}
			return nil
		})
		r := b.relay(p, taking(topics), func(c *notifyq.RelayConfig) { c.Concurrency = 500 })
		b.next(p)

		b.awaitPublished(b.publish(100)...)
		b.awaitPublished(b.publish(3, orderedBy("a"))...)
		require.Zero(t, r.relay.Stats().Failed)

		close(answer)
		require.Eventually(t, func() bool { return r.relay.Stats().Published == 703 }, patience, poll)
	}
}

func TestSecondBacklogThatHangsLeavesSpareSlots(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	b.backlog(500, "silent.first")
	b.backlog(50, "silent.second")

	answer := make(chan struct{})
	defer close(answer)

	var secondBegan atomic.Bool
	p := newPost(func(_ context.Context, e notifyq.Event) error {
		if e.Topic == "silent.second" {
			secondBegan.Store(true)
		}
		if strings.HasPrefix(e.Topic, "silent.") {
			<-answer
		}
		return nil
	})
	r := b.relay(p, func(c *notifyq.RelayConfig) { c.Concurrency = 500 })
	require.Eventually(t, secondBegan.Load, patience, poll)

	b.awaitPublished(b.publish(20)...)
	require.Zero(t, r.relay.Stats().Failed)
}
