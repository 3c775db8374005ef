package integration

import (
	"context"
	"errors"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
)

// provider adapts a function that needs no context.
func provider(deliver func(d notifyq.Delivery) error) notifyq.ProviderFunc {
	return func(_ context.Context, d notifyq.Delivery) (notifyq.Receipt, error) {
		return notifyq.Receipt{}, deliver(d)
	}
}

// courier is a mock provider that records its calls and returns the result of respond.
type courier struct {
	respond func(ctx context.Context, d notifyq.Delivery) error
	started chan notifyq.Delivery

	mu    sync.Mutex
	calls []notifyq.Delivery
}

func newCourier(respond func(ctx context.Context, d notifyq.Delivery) error) *courier {
	return &courier{respond: respond, started: make(chan notifyq.Delivery, 10_000)}
}

// accepting returns a provider that always succeeds.
func accepting() *courier {
	return newCourier(func(context.Context, notifyq.Delivery) error { return nil })
}

// failing always returns err.
func failing(err error) *courier {
	return newCourier(func(context.Context, notifyq.Delivery) error { return err })
}

// held blocks each call until it receives a result from the channel or its context ends.
func held() (c *courier, results chan error) {
	results = make(chan error)
	c = newCourier(func(ctx context.Context, _ notifyq.Delivery) error {
		select {
		case err := <-results:
			return err
		case <-ctx.Done():
			return ctx.Err()
		}
	})
	return c, results
}

// ignoringContext is like held, but ignores cancellation. The test must send one result per call.
func ignoringContext() (c *courier, results chan error) {
	results = make(chan error)
	c = newCourier(func(context.Context, notifyq.Delivery) error { return <-results })
	return c, results
}

// Deliver implements Provider.
func (c *courier) Deliver(ctx context.Context, d notifyq.Delivery) (notifyq.Receipt, error) {
	c.mu.Lock()
	c.calls = append(c.calls, d)
	c.mu.Unlock()
	c.started <- d
	if err := c.respond(ctx, d); err != nil {
		return notifyq.Receipt{}, err
	}
	return notifyq.Receipt{ProviderID: "p-" + d.Key.String()}, nil
}

// DefaultTimeout applies wherever a test sets no Timeout.
func (*courier) DefaultTimeout() time.Duration { return providerTimeout }

// next waits for the next call.
func (c *courier) next(t testing.TB) notifyq.Delivery {
	t.Helper()
	select {
	case d := <-c.started:
		return d
	case <-time.After(patience):
		require.FailNow(t, "the provider is not called")
		return notifyq.Delivery{}
	}
}

func (c *courier) all() []notifyq.Delivery {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.Clone(c.calls)
}

// times returns the number of calls for each job.
func (c *courier) times() map[uuid.UUID]int {
	times := make(map[uuid.UUID]int)
	for _, d := range c.all() {
		times[d.Key]++
	}
	return times
}

func requireOnce(t testing.TB, c *courier, ids []uuid.UUID) {
	t.Helper()
	times := c.times()
	require.Len(t, times, len(ids))
	for _, id := range ids {
		require.Equal(t, 1, times[id], "deliveries of %s", id)
	}
}

// respondAll makes n blocked calls return err.
func respondAll(t testing.TB, results chan<- error, n int, err error) {
	t.Helper()
	for range n {
		select {
		case results <- err:
		case <-time.After(patience):
			require.FailNow(t, "no call is waiting for a result")
		}
	}
}

// One notification that fails with a configuration error, such as a 403, must not stop those that the provider accepts.
func TestIsolatedRefusalFailsOnlyThatJob(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	cfg := b.config(provider(func(d notifyq.Delivery) error {
		if d.Recipient == "poisoned@example.test" {
			return notifyq.Misconfigured(errors.New("403"))
		}
		return nil
	}))
	b.start(cfg)
	b.await(b.schedule(), notifyq.StatusSent)
	poisoned := b.schedule(withAttempts(1000), func(n *notifyq.Notification) { n.Recipient = "poisoned@example.test" })
	for i := 0; i < 50 && !b.job(poisoned).Status.Terminal(); i++ {
		b.await(b.schedule(), notifyq.StatusSent)
	}
	job := b.await(poisoned, notifyq.StatusFailed)
	require.Equal(t, notifyq.ReasonRefused, job.Reason)
	require.Equal(t, 6, job.AttemptCount)
	require.Empty(t, b.logs.matching("provider.misconfigured", nil))
}
