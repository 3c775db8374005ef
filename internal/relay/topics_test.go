package relay

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/internal/base/topics"
	"github.com/notifyq/notifyq/internal/store"
)

func TestTopicThatHangsDoesNotDelayAnotherTopicsRecovery(t *testing.T) {
	t.Parallel()
	start := time.Now()
	event := func(topic string, size int) *Event {
		return &Event{ClaimedEvent: store.ClaimedEvent{Topic: topic, Body: make([]byte, size)}, size: size, startedAt: start}
	}

	var failing failingTopics
	flight := newInFlight(400, nil)
	allowed := func(topic string) int { return failing.limiter(flight)(topics.Topic{Name: topic}, 400) }

	timeout := start.Add(30 * time.Second)
	failing.recordResult(event("hangs", 1), Unknown, timeout)
	failing.recordResult(event("recovers", 1), Unknown, timeout)
	failing.recordResult(event("large", 1<<20), Unknown, timeout)
	require.Equal(t, 200, allowed("hangs"))
	require.Equal(t, 32, allowed("large"))

	for range 200 {
		flight.add([]*Event{event("hangs", 1)}, true)
	}
	require.Zero(t, allowed("hangs"))
	require.Equal(t, 400, allowed("healthy"))
	require.Equal(t, 1, allowed("recovers"))

	failing.recordResult(event("recovers", 1), Accepted, timeout.Add(time.Second))
	require.Equal(t, 100, allowed("recovers"))
	failing.recordResult(event("recovers", 1), Accepted, timeout.Add(2*time.Minute))
	require.Equal(t, 400, allowed("recovers"))

	require.True(t, failing.exist(timeout.Add(failureMemory)))
	require.False(t, failing.exist(timeout.Add(2*failureMemory)))
}

func TestSlowSearchesDoNotDelayRecentTopics(t *testing.T) {
	t.Parallel()
	queue := newTopicQueue()
	now := time.Now()
	search := func(took time.Duration) (pause time.Duration) {
		now = now.Add(took)
		queue.recordSearch(now.Add(-took), now, nil)
		return queue.nextSearch.Sub(now)
	}

	last := store.Cursor{At: now}
	queue.remember([]*Event{{ClaimedEvent: store.ClaimedEvent{Topic: "order.paid", Due: last}}}, now)

	search(time.Millisecond)
	require.Equal(t, 9*time.Millisecond, search(7*time.Second), "one search has waited for a lock")
	queue.revisit(now)
	require.Empty(t, queue.turns)

	require.Equal(t, 9*time.Second, search(time.Second))
	queue.revisit(now)
	shares := queue.divide(10, func(_ topics.Topic, share int) int { return share })
	require.Equal(t, []store.DueTopic{{Topic: topics.Topic{Name: "order.paid"}, From: last, Limit: 10}}, shares)

	queue.advance(shares, nil, false, false)
	search(recentFor)
	queue.revisit(now)
	require.Empty(t, queue.turns, "the topic has been quiet for too long")

	queue.recordSearch(now.Add(-8*time.Second), now, context.DeadlineExceeded)
	require.Equal(t, 8*time.Second, queue.nextSearch.Sub(now), "a search that times out leaves time for claims")
}
