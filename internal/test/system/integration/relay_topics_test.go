package integration

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
)

func taking(topics string) func(*notifyq.RelayConfig) {
	return func(c *notifyq.RelayConfig) { c.Topics = topics }
}

func withoutPolls(c *notifyq.RelayConfig) { c.PollInterval = time.Hour }

// topics counts the calls by topic.
func (p *post) topics() map[string]int {
	p.mu.Lock()
	defer p.mu.Unlock()
	counts := map[string]int{}
	for _, e := range p.calls {
		counts[e.Topic]++
	}
	return counts
}

func TestRelaysTakeOnlyTheirTopics(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	webhook := acknowledging()
	broker := acknowledging()
	provider := newGateway()
	provider.back.Store(true)

	cfg := b.config(provider)
	cfg.Publisher = webhook
	cfg.Relay.Topics = "@notifyq"
	cfg.RequestEvents = true
	b.start(cfg)
	b.relay(broker, taking("@application, -order.viewed"))

	b.publish(30, withTopic("order.viewed"))
	b.awaitPublished(b.publish(30)...)
	b.awaitPublished(b.publish(1, withTopic("contact.changed"))...) // notifyq has such a topic too
	b.schedule()
	b.next(webhook)
	b.next(webhook)

	require.Equal(t, map[string]int{"order.paid": 30, "contact.changed": 1}, broker.topics())
	require.Equal(t, map[string]int{notifyq.TopicSent: 1, notifyq.TopicRequestFinished: 1}, webhook.topics())

	_, err := notifyq.NewRelay(b.Pool, notifyq.RelayConfig{Publisher: broker, Topics: "order.>"})
	require.ErrorIs(t, err, notifyq.ErrInvalid)
	require.ErrorContains(t, err, "Topics")
}

func TestRelayFindsItsTopicAmongThousands(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	b.exec(`insert into @outbox_events (id, topic, key, body) select gen_random_uuid(), 'cart.' || i, '', 'b' from generate_series(1, 2500) i`)
	ids := b.publish(1)
	b.relay(acknowledging(), taking("order.*"), withoutPolls)
	b.awaitPublished(ids...)
}

// silentTopics acknowledges order.paid. Any other event gets no answer, until the test sends one or closes the channel.
func silentTopics() (*post, chan error) {
	answers := make(chan error)
	return newPost(func(_ context.Context, e notifyq.Event) error {
		if e.Topic == "order.paid" {
			return nil
		}
		return <-answers
	}), answers
}

func withoutTimeout(c *notifyq.RelayConfig) {
	c.Timeout = time.Hour
	c.Lease = 2 * time.Hour
}

func TestTopicsWithoutAnAnswerLeaveSlotsForOthers(t *testing.T) {
	t.Parallel()
	for _, silent := range []int{1, 10} {
		t.Run(fmt.Sprint(silent), func(t *testing.T) {
			t.Parallel()
			b := newBundle(t)
			p, answers := silentTopics()
			defer close(answers)

			n := 0
			b.publish(100, func(e *notifyq.Event) {
				n++
				e.Topic = fmt.Sprint("forbidden.", n%silent)
			})
			behind := b.publish(20)

			// The first ten calls take every slot, and time out together.
			var calls atomic.Int64
			timeout := make(chan struct{})
			p.begin = func(context.Context, notifyq.Event) error {
				if calls.Add(1) > 10 {
					return nil
				}
				<-timeout
				return context.DeadlineExceeded
			}
			b.relay(p, withoutTimeout)
			for range 10 {
				b.next(p)
			}
			close(timeout)

			b.awaitPublished(behind...)
			b.awaitPublished(b.publish(20)...)
		})
	}
}

func TestProbeWithoutAnAnswerDoesNotProlongAnOutage(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	p, answers := silentTopics()
	defer close(answers)

	var up atomic.Bool
	probed := make(chan struct{}, 100)
	p.begin = func(context.Context, notifyq.Event) error {
		if !up.Load() {
			return notifyq.Unavailable(errors.New("restarting"))
		}
		probed <- struct{}{}
		return nil
	}
	b.publish(3, withTopic("forbidden"))
	b.relay(p, withoutTimeout)
	b.logs.await(t, "relay.publisher_unavailable")

	up.Store(true)
	<-probed
	b.awaitPublished(b.publish(20)...)
}

func TestRelayWarnsOfARegularExpression(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	logOf := func(topics string) string {
		cfg := b.relayConfig(acknowledging())
		cfg.Topics = topics
		_, err := notifyq.NewRelay(b.Pool, cfg)
		require.NoError(t, err)
		return b.logs.written()
	}

	require.NotContains(t, logOf("order.*,"), "operation.warning")
	require.Contains(t, logOf(`order\..*`), "is not read as a regular expression")
}
