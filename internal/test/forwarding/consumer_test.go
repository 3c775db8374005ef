// Package forwarding tests the way of a request through a broker. The example consumer's tests are here, because users copy its folder.
package forwarding

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/examples/shards/consumer"
	"github.com/notifyq/notifyq/forward"
)

const (
	patience   = 30 * time.Second
	poll       = 10 * time.Millisecond
	retryDelay = 100 * time.Millisecond
)

var (
	normal, high = forward.Topics("north")
	errFull      = notifyq.Rejected(notifyq.ErrBacklogFull)
)

// fixture is a broker, and a Receiver whose result depends on the body.
type fixture struct {
	broker
	t *testing.T

	mu       sync.Mutex
	results  map[string]error
	attempts map[string]int
	stored   map[string]int
}

func newFixture(t *testing.T, b broker) *fixture {
	return &fixture{broker: b, t: t, results: map[string]error{}, attempts: map[string]int{}, stored: map[string]int{}}
}

func testContext(t *testing.T) context.Context {
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	t.Cleanup(cancel)
	return ctx
}

func onEachBroker(t *testing.T, test func(*testing.T, *fixture)) {
	t.Parallel()
	for name, start := range map[string]func(*testing.T) broker{"NATS": startNATS, "Kafka": startKafka} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			test(t, newFixture(t, start(t)))
		})
	}
}

func (f *fixture) Store(_ context.Context, requests []notifyq.Event) (results []error) {
	f.mu.Lock()
	defer f.mu.Unlock()

	for _, request := range requests {
		body := string(request.Body)
		results = append(results, f.results[body])
		f.attempts[body]++
		if f.results[body] == nil {
			f.stored[body]++
		}
	}
	return results
}

func (f *fixture) answer(body string, result error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.results[body] = result
}

func (f *fixture) count(counts map[string]int, body string) int {
	f.mu.Lock()
	defer f.mu.Unlock()
	return counts[body]
}

func (f *fixture) await(counts map[string]int, body string, atLeast int) {
	f.t.Helper()
	require.Eventually(f.t, func() bool { return f.count(counts, body) >= atLeast }, patience, poll)
}

func (f *fixture) consume(linger time.Duration) (stop func()) {
	cfg := consumer.Config{Database: "north", Receiver: f, Linger: linger, RetryDelay: retryDelay, Logger: slog.New(slog.DiscardHandler)}
	ctx, cancel := context.WithCancel(f.t.Context())
	done := make(chan error, 1)
	go func() { done <- f.run(ctx, cfg) }()

	stop = sync.OnceFunc(func() {
		cancel()
		require.NoError(f.t, <-done)
	})
	f.t.Cleanup(stop)
	return stop
}

func TestFailingRequestsStopNoOther(t *testing.T) {
	onEachBroker(t, func(t *testing.T, f *fixture) {
		const waiting = 1100 // above JetStream's default MaxAckPending
		f.answer("full", errFull)
		f.answer("poison", errors.New("a validator panicked"))
		f.publish(normal, slices.Repeat([]string{"full"}, waiting)...)
		f.publish(normal, "poison")

		f.consume(poll)
		f.await(f.attempts, "poison", 1)
		f.publish(normal, "other")
		f.await(f.stored, "other", 1)

		f.answer("full", nil)
		f.await(f.stored, "full", waiting)
		require.Empty(t, f.deadLetters())
	})
}

func TestHighRequestsWaitOnlyForTheRetryDelay(t *testing.T) {
	onEachBroker(t, func(t *testing.T, f *fixture) {
		f.answer("code", errFull)
		f.publish(normal, "campaign")
		f.publish(normal+".retry", "campaign")
		f.publish(high, "first")
		f.consume(time.Hour)
		f.await(f.stored, "first", 1)

		start := time.Now()
		f.publish(high, "code")
		f.await(f.attempts, "code", 5)
		require.Greater(t, time.Since(start), 3*retryDelay)
		require.Zero(t, f.count(f.attempts, "campaign"))
	})
}

func TestRefusalsOfAnySizeKeepTheirBodyAndReason(t *testing.T) {
	onEachBroker(t, func(t *testing.T, f *fixture) {
		refusal := notifyq.Permanent(errors.New(strings.Repeat("stale", 100)))
		large := strings.Repeat("x", f.maxBody())
		f.answer("small", refusal)
		f.answer(large, fmt.Errorf("%w: %s", errFull, refusal.Error()))
		f.publish(normal, large, "small")
		f.consume(poll)
		f.await(f.attempts, large, 2)

		f.answer(large, refusal)
		require.Eventually(t, func() bool { return len(f.deadLetters()) == 2 }, patience, retryDelay)

		reasonOf := f.deadLetters()
		require.Equal(t, refusal.Error(), reasonOf["small"])
		require.Equal(t, refusal.Error()[:64], reasonOf[large])
	})
}

func TestRequestsOutlastRestarts(t *testing.T) {
	onEachBroker(t, func(t *testing.T, f *fixture) {
		stop := f.consume(poll)
		f.publish(normal, "before")
		f.await(f.stored, "before", 1)

		f.answer("outage", notifyq.Unavailable(errors.New("connection refused")))
		f.publish(normal, "outage")
		f.await(f.attempts, "outage", 2)
		f.publish(normal, "prefetched")
		stop()

		f.answer("outage", nil)
		f.consume(poll)
		f.await(f.stored, "outage", 1)
		f.await(f.stored, "prefetched", 1)
		require.Equal(t, 1, f.count(f.attempts, "before"))

		f.restart()
		f.publish(normal, "after")
		f.await(f.stored, "after", 1)
	})
}
