package integration

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
)

// One call in twenty times out. Its retry is due after a millisecond, so only the wait for the report prevents a duplicate.
func TestSystemReportsPreventDuplicatesAfterTimeouts(t *testing.T) {
	t.Parallel()
	const jobs, lag = 500, time.Second
	b := newBundle(t)
	b.scheduleMany(jobs, func(n *notifyq.Notification) { n.Recipient = fmt.Sprintf("u%d@example.test", b.keys.Add(1)) })
	require.NoError(t, b.client.ExpectReports(t.Context(), notifyq.ChannelEmail))
	var calls atomic.Int64
	var reporting sync.WaitGroup
	vendor := notifyq.ProviderFunc(func(ctx context.Context, d notifyq.Delivery) (notifyq.Receipt, error) {
		reporting.Go(func() {
			time.Sleep(rand.N(lag))
			b.prove(d.Key)
		})
		if calls.Add(1)%20 == 0 {
			<-ctx.Done()
			return notifyq.Receipt{}, ctx.Err()
		}
		return notifyq.Receipt{}, nil
	})
	cfg := b.config(vendor)
	cfg.Concurrency, cfg.BatchSize = 30, 0
	cfg.Providers[notifyq.ChannelEmail] = notifyq.ProviderConfig{Provider: vendor, Timeout: 200 * time.Millisecond}
	b.start(cfg)
	require.Eventually(t, func() bool { return calls.Load() >= jobs }, patience, poll)
	b.awaitReportRows("@notification_queue", 0)
	reporting.Wait()
	require.EqualValues(t, jobs, calls.Load())
	require.Equal(t, jobs, b.count("@notification_jobs where status = 'SENT'"))
	require.NotZero(t, b.count("@notification_outcomes where reason = 'reported'"))
}
