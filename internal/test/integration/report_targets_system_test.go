//go:build system

package integration

import (
	"cmp"
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
)

// NOTIFYQ_TEST_REPORT_JOBS sets the number of jobs and enables the full targets, which need a quiet machine.
func reportRunSize(t *testing.T) (jobs int, full bool) {
	given := os.Getenv("NOTIFYQ_TEST_REPORT_JOBS")
	jobs, err := strconv.Atoi(cmp.Or(given, "1000"))
	require.NoError(t, err)
	return jobs, given != ""
}

func (b *bundle) scheduleAudience(jobs int) {
	for left := jobs; left > 0; left -= notifyq.MaxBatch {
		b.scheduleMany(min(left, notifyq.MaxBatch), func(n *notifyq.Notification) {
			n.Recipient = fmt.Sprintf("u%d@example.test", b.keys.Add(1))
		})
	}
}

// Each report is a call of its own, which is the slowest way to record them. One in fifty is a bounce. The provider blocks
// if reports fall behind, so the drain lasts for the whole run.
func TestSystemReportsKeepUpWithADrain(t *testing.T) {
	jobs, full := reportRunSize(t)
	b, sent := newBundle(t), make(chan uuid.UUID, 500)
	b.scheduleAudience(jobs)
	began := time.Now()
	b.run(notifyq.ProviderFunc(func(_ context.Context, d notifyq.Delivery) (notifyq.Receipt, error) {
		sent <- d.Key
		return notifyq.Receipt{}, nil
	}))
	var taken atomic.Int64
	together(64, func(int) {
		for n := taken.Add(1); n <= int64(jobs); n = taken.Add(1) {
			r := reportOf(<-sent, notifyq.ReportDelivered)
			if n%50 == 0 {
				r.Kind = notifyq.ReportBounced
			}
			_, err := b.client.RecordReports(t.Context(), []notifyq.Report{r})
			assert.NoError(t, err)
		}
	})
	perMinute := float64(jobs) / time.Since(began).Minutes()
	t.Logf("%.0f reports a minute", perMinute)
	b.awaitReportRows("@notification_queue", 0)
	require.Equal(t, jobs, b.count("@notifications where delivery_state is not null"))
	require.Equal(t, jobs/50, b.count("@suppressions"))
	if full {
		require.Greater(t, perMinute, 100_000.0)
	}
}

func TestSystemReportsPreventDuplicatesAfterTimeouts(t *testing.T) {
	jobs, full := reportRunSize(t)
	b, lag := newBundle(t), time.Second
	if full {
		lag = 5 * time.Second
	}
	require.NoError(t, b.client.ExpectReports(t.Context(), notifyq.ChannelEmail))
	b.scheduleAudience(jobs)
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
	require.Eventually(t, func() bool { return calls.Load() >= int64(jobs) }, 5*patience, poll)
	b.awaitReportRows("@notification_queue", 0)
	reporting.Wait()
	t.Logf("%d calls for %d jobs", calls.Load(), jobs)
	require.EqualValues(t, jobs, calls.Load())
	require.Equal(t, jobs, b.count("@notification_jobs where status = 'SENT'"))
	require.NotZero(t, b.count("@notification_outcomes where reason = 'reported'"))
	require.Zero(t, b.count("@check_invariants()"))
}
