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

// provider makes one of a function that has no use for a context.
func provider(deliver func(d notifyq.Delivery) error) notifyq.ProviderFunc {
	return func(_ context.Context, d notifyq.Delivery) (notifyq.Receipt, error) {
		return notifyq.Receipt{}, deliver(d)
	}
}

// courier is a provider that remembers its calls and answers as it was told.
type courier struct {
	answer  func(ctx context.Context, d notifyq.Delivery) error
	started chan notifyq.Delivery
	blocks  bool // until the test responds

	mu    sync.Mutex
	calls []notifyq.Delivery
}

func newCourier(answer func(ctx context.Context, d notifyq.Delivery) error) *courier {
	return &courier{answer: answer, started: make(chan notifyq.Delivery, 10_000)}
}

// accepting accepts everything.
func accepting() *courier {
	return newCourier(func(context.Context, notifyq.Delivery) error { return nil })
}

// failing answers the same every time.
func failing(err error) *courier {
	return newCourier(func(context.Context, notifyq.Delivery) error { return err })
}

// held answers with what is sent into the channel, or with the end of its context.
func held() (c *courier, answers chan error) {
	answers = make(chan error)
	c = newCourier(func(ctx context.Context, _ notifyq.Delivery) error {
		select {
		case err := <-answers:
			return err
		case <-ctx.Done():
			return ctx.Err()
		}
	})
	c.blocks = true
	return c, answers
}

// deaf ignores its context and returns only when it gets an answer. The test must give as many as there were calls.
func deaf() (c *courier, answers chan error) {
	answers = make(chan error)
	c = newCourier(func(context.Context, notifyq.Delivery) error { return <-answers })
	c.blocks = true
	return c, answers
}

// Deliver implements Provider.
func (c *courier) Deliver(ctx context.Context, d notifyq.Delivery) (notifyq.Receipt, error) {
	c.mu.Lock()
	c.calls = append(c.calls, d)
	c.mu.Unlock()
	c.started <- d
	if err := c.answer(ctx, d); err != nil {
		return notifyq.Receipt{}, err
	}
	return notifyq.Receipt{ProviderID: "p-" + d.Key.String()}, nil
}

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

// times tells how often each job was handed over.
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

// answerAll gives n answers.
func answerAll(t testing.TB, answers chan<- error, n int, err error) {
	t.Helper()
	for range n {
		select {
		case answers <- err:
		case <-time.After(patience):
			require.FailNow(t, "nobody waits for an answer")
		}
	}
}

// One notification that a provider refuses as a matter of its settings, with a 403 say, must not stop those that it takes.
func TestRefusalOfOneAmongManyIsItsOwnFailure(t *testing.T) {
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
	for range 50 {
		b.await(b.schedule(), notifyq.StatusSent)
	}
	job := b.await(poisoned, notifyq.StatusFailed)
	require.Equal(t, notifyq.ReasonRefused, job.Reason)
	require.Equal(t, 6, job.AttemptCount)
	require.Empty(t, b.logs.matching("provider.misconfigured", nil))
}
