package integration

import (
	"context"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/test/dbtest"
)

// Workers whose clocks are off by an hour behave normally, because only the database's clock matters.
func TestWorkersTolerateAnHourOfClockSkew(t *testing.T) {
	t.Parallel()
	for name, ahead := range map[string]time.Duration{"behind": time.Hour, "ahead": -time.Hour} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			b := bundleOn(t, dbtest.NewAhead(t, ahead))
			now := func() time.Time { return one[time.Time](b, `select now()`) }
			require.WithinDuration(t, time.Now().Add(ahead), now(), time.Minute)
			var early atomic.Int64
			c := newCourier(func(ctx context.Context, d notifyq.Delivery) error {
				var due bool
				err := b.Pool.QueryRow(context.WithoutCancel(ctx), b.sql(`select now() >= scheduled_at from @notifications where id = $1`), d.Key).Scan(&due)
				if assert.NoError(t, err) && !due {
					early.Add(1)
				}
				if d.Attempt == 1 && d.Channel == "SMS" {
					return errNo
				}
				return nil
			})
			p := acknowledging()
			cfg := b.config(c)
			cfg.Providers["SMS"] = notifyq.ProviderConfig{Provider: c}
			cfg.RateLimits = []notifyq.RateLimit{{Max: 100, Window: time.Minute}}
			cfg.Publisher = p
			cfg.Relay = notifyq.RelayConfig{Topics: "*", PollInterval: 20 * time.Millisecond}
			b.start(cfg)
			b.start(cfg)
			soon := func(n *notifyq.Notification) { n.ExpiresAt = now().Add(10 * time.Minute) }
			ids := b.scheduleMany(5, soon)
			ids = append(ids, b.scheduleMany(5, onChannel("SMS"), soon)...)
			ids = append(ids, b.scheduleMany(5, func(n *notifyq.Notification) { n.SendAt = now().Add(300 * time.Millisecond) })...)
			b.awaitCount(notifyq.StatusSent, len(ids))
			require.Zero(t, early.Load())
			for range ids {
				require.WithinDuration(t, now(), b.next(p).AttemptedAt, time.Minute)
			}
		})
	}
}

// A clock change must not affect whether a probe considers a worker alive.
func TestLastPollIsDatedByTheMonotonicClock(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	cfg := b.config(accepting())
	cfg.Publisher = acknowledging()
	cfg.Relay.Topics = "*"
	worker, err := notifyq.NewWorker(b.Pool, dbtest.WithMargins(cfg))
	require.NoError(t, err)
	b.startRun(worker.Run)
	require.Eventually(t, func() bool {
		stats := worker.Stats()
		return !stats.PolledAt.IsZero() && !stats.Relay.PolledAt.IsZero()
	}, patience, poll)
	for _, at := range []time.Time{worker.Stats().PolledAt, worker.Stats().Relay.PolledAt} {
		require.Contains(t, at.String(), " m=")
	}
}
