//go:build system

package integration

import (
	"cmp"
	"os"
	"strconv"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
)

// NOTIFYQ_TEST_GROUP_SIZE sets the size of the group and enables the limits on elapsed time, which need a quiet machine.
func TestSystemStoppingALargeGroupDelaysNoOtherJob(t *testing.T) {
	t.Parallel()
	given := os.Getenv("NOTIFYQ_TEST_GROUP_SIZE")
	size, err := strconv.Atoi(cmp.Or(given, "10000"))
	require.NoError(t, err)
	for _, action := range []string{"pause", "cancel"} {
		stopped, slowest := stopLargeGroup(t, action, size)
		if given != "" {
			require.Less(t, stopped, 2*time.Second)
			require.Less(t, slowest, time.Second)
		}
	}
}

// stopLargeGroup returns how long the group was still being sent, and the longest wait of another job.
func stopLargeGroup(t *testing.T, action string, size int) (stopped, slowest time.Duration) {
	b := newBundle(t)
	for left := size; left > 0; left -= notifyq.MaxBatch {
		b.scheduleMany(min(left, notifyq.MaxBatch), memberOf("news"))
	}
	var lastSend atomic.Pointer[time.Time]
	others := make(chan struct{}, 3)
	cfg := b.config(provider(func(d notifyq.Delivery) error {
		if d.Group != "news" {
			others <- struct{}{}
			return nil
		}
		lastSend.Store(new(time.Now()))
		time.Sleep(50 * time.Millisecond)
		return nil
	}))
	cfg.Client, cfg.Concurrency = nil, 10 // no handoff, so the other jobs go through the queue
	w := b.start(cfg)
	sendOthers := func() time.Duration {
		ns := emails("other-"+strconv.FormatInt(b.keys.Add(1), 10), 3)
		ns[1].Group, ns[2].Tenant = "booking", "acme"
		b.scheduleAll(ns)
		began := time.Now()
		for range ns {
			<-others
		}
		return time.Since(began)
	}
	require.Eventually(t, func() bool { return lastSend.Load() != nil }, patience, poll)
	before := sendOthers()

	began := time.Now()
	if action == "pause" {
		require.NoError(t, b.client.Group("news").Pause(t.Context(), notifyq.Operation{}))
	} else {
		b.cancelGroup("news")
	}
	const due = `(select from @notification_queue where status = 0 and channel = 'EMAIL' and priority = 2 and next_attempt_at <= now()
		order by next_attempt_at desc limit 1) due`
	require.Positive(t, b.count(due), "the other jobs overtook the group")
	for b.count(due) > 0 {
		slowest = max(slowest, sendOthers())
		time.Sleep(100 * time.Millisecond)
	}
	cleared := time.Since(began)
	require.NoError(t, w.stop())
	stopped, began = lastSend.Load().Sub(began), time.Now()
	require.Less(t, b.groupProgress("news").Sent, size/2)
	t.Logf("%s of %d: last send after %v, none due after %v; others waited %v before and up to %v after; Progress took %v",
		action, size, stopped, cleared, before, slowest, time.Since(began))
	return stopped, slowest
}
