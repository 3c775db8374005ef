package integration

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
)

// patiently retries a job until its retry time runs out, which is the production default.
var patiently = withAttempts(notifyq.MaxAttemptsLimit)

// gateway is a provider that fails until it recovers, and counts its calls.
type gateway struct {
	back  atomic.Bool
	calls atomic.Int64
}

func newGateway() *gateway { return &gateway{} }

// Deliver implements Provider.
func (g *gateway) Deliver(context.Context, notifyq.Delivery) (notifyq.Receipt, error) {
	g.calls.Add(1)
	if g.back.Load() {
		return notifyq.Receipt{}, nil
	}
	return notifyq.Receipt{}, errors.New("503")
}

// Workers together stay within a shared rate that one of them alone could use up.
func TestWorkersShareARate(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	c := accepting()
	cfg := b.config(c)
	const perSecond, jobs = 40, 80
	cfg.Providers[notifyq.ChannelEmail] = notifyq.ProviderConfig{Provider: c, RatePerSecond: perSecond, RateShared: true}
	ids := b.scheduleMany(jobs)
	began := time.Now()
	for range 4 {
		b.start(cfg)
	}
	for _, id := range ids {
		b.await(id, notifyq.StatusSent)
	}
	require.Greater(t, time.Since(began), time.Second*jobs/perSecond*9/10)
	requireOnce(t, c, ids)
}

// A rejected retry is ambiguous if the first request may have been accepted.
func TestRefusalAfterAnUnknownOutcomeIsAmbiguous(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	b.run(provider(func(d notifyq.Delivery) error {
		if d.Attempt == 1 {
			return notifyq.Ambiguous(errors.New("the connection broke"))
		}
		return notifyq.Permanent(errors.New("409"))
	}))
	job := b.await(b.schedule(), notifyq.StatusDeadLettered)
	require.Equal(t, notifyq.ReasonAmbiguous, job.Reason)
	require.Equal(t, 2, job.AttemptCount)
}

// Neither a hanging probe nor a hanging call from before the circuit opened delays the next probe.
func TestHangingCallsDoNotBlockProbes(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	var calls atomic.Int64
	release := make(chan struct{})
	ids := b.scheduleMany(50, patiently)
	cfg := b.config(provider(func(notifyq.Delivery) error {
		switch n := calls.Add(1); {
		case n == 1 || n == 9:
			<-release
			return nil
		case n < 12:
			time.Sleep(200 * time.Millisecond) // a burst of failures within one second does not open the circuit
			return errors.New("503")
		default:
			return nil
		}
	}))
	cfg.Concurrency, cfg.BatchSize = 4, 8
	b.start(cfg)
	b.awaitCount(notifyq.StatusSent, len(ids)-2)
	close(release)
	b.awaitCount(notifyq.StatusSent, len(ids))
}
