//go:build system

package integration

import (
	"os"
	"strconv"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
)

func TestSystemLargePausedTenant(t *testing.T) {
	size, err := strconv.Atoi(os.Getenv("NOTIFYQ_TEST_TENANT_JOBS"))
	if err != nil {
		t.Skip("set NOTIFYQ_TEST_TENANT_JOBS")
	}
	b := newBundle(t)
	b.limitTenant("acme", notifyq.TenantLimits{Paused: true, Backlog: 2 * size})
	first := b.schedule(ownedBy("acme"))
	for range size / notifyq.MaxBatch {
		b.scheduleMany(notifyq.MaxBatch, ownedBy("acme"))
	}
	cfg := b.config(provider(func(notifyq.Delivery) error { return nil }))
	cfg.PollInterval = time.Minute // resuming must not depend on polling
	for range 3 {
		b.start(cfg)
	}
	var slowest, scheduling time.Duration
	const samples = 50
	for range samples {
		job := b.await(b.schedule(ownedBy("bolt")), notifyq.StatusSent)
		began := time.Now()
		b.schedule(ownedBy("acme"))
		slowest, scheduling = max(slowest, job.SentAt.Sub(job.CreatedAt)), scheduling+time.Since(began)
	}
	claimed := b.count("@notification_queue q join @notifications n using (id) where q.updated_at > n.created_at")
	resumed, err := b.client.Limits().Update(t.Context(), "acme", func(l *notifyq.TenantLimits) { l.Paused = false }, operator)
	require.NoError(t, err)
	resuming := b.await(first, notifyq.StatusSent).SentAt.Sub(resumed.UpdatedAt)
	t.Logf("paused jobs claimed: %d; slowest other job: %v; mean scheduling: %v; resuming: %v", claimed, slowest, scheduling/samples, resuming)
	require.Less(t, claimed, 1000)
	require.Less(t, slowest, time.Second)
	require.Less(t, resuming, 2*time.Second)
}
