package integration

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/engine/testmode"
	"github.com/notifyq/notifyq/internal/test/dbtest"
)

// providerTimeout replaces the default of 10 s, which a call that the test holds can reach on a busy machine.
const providerTimeout = 30 * time.Second

// config configures an EMAIL worker whose lease does not expire during a test unless the test changes it.
func (b *bundle) config(p notifyq.Provider) notifyq.WorkerConfig {
	cfg := notifyq.WorkerConfig{
		Schema: b.Schema, Client: b.client, Logger: b.logs.logger(),
		Providers:        map[notifyq.Channel]notifyq.ProviderConfig{notifyq.ChannelEmail: {Provider: p, Timeout: providerTimeout}},
		PollInterval:     50 * time.Millisecond, // with a dozen workers, polling is most of the tests' cost
		Lease:            time.Minute,
		RecoveryInterval: 200 * time.Millisecond,
		ShutdownTimeout:  patience,
		Retry:            notifyq.RetryPolicy{BaseDelay: time.Millisecond, MaxDelay: 2 * time.Millisecond},
	}
	setHeuristics(&cfg, false)
	return cfg
}

// setHeuristics turns on or off the rules by which a worker reacts to slow calls, such as releasing prefetched jobs after a
// second. With them, a stall of the machine changes what a worker holds and in which order it delivers.
func setHeuristics(cfg *notifyq.WorkerConfig, on bool) {
	tune(cfg, func(o *testmode.Options) { o.KeepPrefetched = !on })
}

// tune changes some of a worker's or relay's test options and keeps the others.
func tune(cfg testmode.Config, change func(*testmode.Options)) {
	o := testmode.Get(cfg)
	change(&o)
	testmode.Set(cfg, o)
}

// renewableLease is for a test that waits for renewals. A database call may take a quarter of it, which outlasts a pause
// of .ci/pause.
const renewableLease = 16 * time.Second

// minLease is the shortest lease that the fixtures accept.
const minLease = 10 * time.Second

// requireLongLease rejects a lease that a stall of the machine can use up. Zero selects a long default.
func (b *bundle) requireLongLease(lease time.Duration) {
	b.t.Helper()
	if lease != 0 {
		require.GreaterOrEqual(b.t, lease, minLease, "keep the lease long, and call expireLeases or expireEventLeases")
	}
}

// runningWorker is a Run in progress.
type runningWorker struct {
	t      testing.TB
	cancel context.CancelFunc
	done   chan struct{}
	err    error
	asked  bool
}

// start runs a worker until the test ends, and fails the test if it does not drain cleanly.
func (b *bundle) start(cfg notifyq.WorkerConfig) *runningWorker {
	b.t.Helper()
	b.requireLongLease(cfg.Lease)
	worker, err := notifyq.NewWorker(b.Pool, dbtest.WithMargins(cfg))
	require.NoError(b.t, err)
	return b.startRun(worker.Run)
}

// startRun is start for anything that runs until its context ends.
func (b *bundle) startRun(run func(ctx context.Context) error) *runningWorker {
	b.t.Helper()
	ctx, cancel := context.WithCancel(context.WithoutCancel(b.t.Context()))
	w := &runningWorker{t: b.t, cancel: cancel, done: make(chan struct{})}
	go func() {
		defer close(w.done)
		w.err = run(ctx)
	}()
	b.t.Cleanup(func() {
		if err := w.stop(); !w.asked && err != nil {
			b.t.Errorf("it did not drain: %v", err)
		}
	})
	return w
}

// run is start with the default configuration.
func (b *bundle) run(p notifyq.Provider) *runningWorker {
	b.t.Helper()
	return b.start(b.config(p))
}

func (w *runningWorker) stop() error {
	w.cancel()
	select {
	case <-w.done:
		return w.err
	case <-time.After(patience + 10*time.Second):
		w.t.Errorf("Run does not return")
		return nil
	}
}

// drain stops the worker and returns Run's error for the test to check.
func (w *runningWorker) drain() error {
	w.asked = true
	return w.stop()
}
