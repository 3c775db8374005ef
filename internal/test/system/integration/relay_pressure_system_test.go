package integration

import (
	"context"
	"fmt"
	"sync/atomic"
	"testing"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
)

func TestSystemAnyOfManyEndpointsCanBeEnabled(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	const n = 1100
	var back atomic.Bool
	p := newPost(func(context.Context, notifyq.Event) error {
		if back.Load() {
			return nil
		}
		return notifyq.Gone(errSend)
	})
	b.exec(`insert into @outbox_events (id, topic, key, body)
		select gen_random_uuid(), 'r' || lpad(i::text, 4, '0'), '', 'x' from generate_series(1, $1::int) i`, n)
	b.relay(hub{p, func(e notifyq.Event) notifyq.Endpoint { return notifyq.Endpoint{Name: e.Topic} }},
		func(cfg *notifyq.RelayConfig) { cfg.Concurrency = 100 })
	require.Eventually(t, func() bool {
		return one[int](b, `select count(*)::int from @outbox_events where parked_at is not null`) == n
	}, 3*patience, 10*poll) // the endpoints are registered one at a time
	back.Store(true)
	for _, i := range []int{1, n} {
		name := fmt.Sprintf("r%04d", i)
		brought, err := b.client.EnableEndpoint(t.Context(), notifyq.EnableParams{Name: name})
		require.NoError(t, err)
		require.Equal(t, 1, brought)
		require.Eventually(t, func() bool {
			return one[int](b, `select count(*)::int from @outbox_events where topic = $1 and published_at is not null`, name) == 1
		}, patience, poll)
	}
}

// Bodies are up to 1 MiB, and many may be in flight.
func TestSystemRelayHoldsABoundedAmountOfBodies(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	large := func(e *notifyq.Event) { e.Body = make([]byte, notifyq.MaxEventBodyBytes) }
	ids := b.publish(75, large)
	p, results := heldBack()
	b.relay(p, func(cfg *notifyq.RelayConfig) { cfg.Concurrency = 1000 })
	for range 61 {
		b.next(p)
	}

	// The rest of the memory is kept for other topics. These events fall due together, because one claim must find them all:
	// their topic gets no more of that memory once its first send hangs.
	ids = append(ids, one[[]uuid.UUID](b, `with added as (
		insert into @outbox_events (id, topic, key, body) select gen_random_uuid(), 'other', 'k', $1 from generate_series(1, 5) returning id
	) select array_agg(id) from added`, make([]byte, notifyq.MaxEventBodyBytes))...)
	for range 3 {
		require.Equal(t, "other", b.next(p).Topic)
	}

	b.awaitPublished(b.publishSmall(results, len(ids))...)
	require.Equal(t, 81, p.count())
}
