package integration

import (
	"context"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
)

func TestSystemOtherJobsOvertakeALargeGroupThatIsStopped(t *testing.T) {
	t.Parallel()
	for name, stop := range map[string]func(*bundle){
		"pause": func(b *bundle) {
			require.NoError(b.t, b.client.Group("news").Pause(b.t.Context(), notifyq.Operation{}))
		},
		"cancel": func(b *bundle) { b.cancelGroup("news") },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			stopLargeGroup(t, stop)
		})
	}
}

func stopLargeGroup(t *testing.T, stop func(*bundle)) {
	const size = notifyq.MaxBatch
	b := newBundle(t)
	b.scheduleMany(size, memberOf("news"))
	c := newCourier(func(_ context.Context, d notifyq.Delivery) error {
		if d.Group == "news" {
			time.Sleep(200 * time.Millisecond)
		}
		return nil
	})
	cfg := b.config(c)
	cfg.Client, cfg.Concurrency = nil, 10 // no handoff, so the other jobs go through the queue
	w := b.start(cfg)
	sendOthers := func() {
		other := b.schedule(memberOf("booking"))
		for _, id := range []uuid.UUID{other, b.schedule(ownedBy("acme")), b.schedule()} {
			b.await(id, notifyq.StatusSent)
		}
	}
	c.next(t)
	sendOthers()
	const due = `(select from @notification_queue where status = 0 and channel = 'EMAIL' and priority = 2 and next_attempt_at <= now()
		order by next_attempt_at desc limit 1) due`
	require.Positive(t, b.count(due), "the other jobs overtook the group")

	stop(b)
	for sendOthers(); b.count(due) > 0; {
		sendOthers()
	}
	require.NoError(t, w.stop())
	require.Less(t, b.groupProgress("news").Sent, size/2)
}
