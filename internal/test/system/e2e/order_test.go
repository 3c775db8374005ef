package e2e_test

import (
	"fmt"
	"net/http"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// One worker delivers one job at a time. Priority order must hold whether it claims all due jobs at once or one
// by one.
func TestSystemPausedChannelKeepsItsJobsAndTheHighestPriorityGoesFirst(t *testing.T) {
	begin(t)
	t.Run("of many claimed", func(t *testing.T) { requirePriorityOrder(t, "WORKER_BATCH_SIZE=100") })
	t.Run("of many due", func(t *testing.T) { requirePriorityOrder(t, "WORKER_BATCH_SIZE=1") })
}

// requirePriorityOrder pauses a channel while it schedules jobs, so that all are due at the first claim.
func requirePriorityOrder(t *testing.T, setting string) {
	gateway := newGateway(t)
	s := assemble(t, 1, append(gateway.settings(), "WORKER_CONCURRENCY=1", setting)...)
	c, all := s.as(shop), s.as(owner)
	require.JSONEq(t, `{"channel":"EMAIL","paused":true}`,
		all.post("/channels/EMAIL/pause", `{"reason":"maintenance"}`).want(http.StatusOK).body)
	var waiting []job
	for i, priority := range []string{"LOW", "NORMAL", "HIGH", "LOW", "NORMAL", "HIGH"} {
		waiting = append(waiting, c.schedule(fmt.Sprintf("%s-%d", priority, i), fmt.Sprintf(`"priority":%q`, priority)))
	}
	for i := range 3 { // each needs a later claim round
		c.ends(c.schedule(fmt.Sprintf("other-%d", i), `"channel":"SMS"`).ID, "SENT")
	}
	for _, j := range waiting {
		require.Equal(t, "PENDING", c.job(j.ID).Status)
	}
	require.JSONEq(t, `{"channel":"EMAIL","paused":false}`, all.post("/channels/EMAIL/resume", "").want(http.StatusOK).body)
	for _, j := range waiting {
		c.ends(j.ID, "SENT")
	}
	var order []string
	for _, d := range gateway.seen("")[3:] {
		order = append(order, d.Recipient)
	}
	require.Equal(t, []string{"HIGH-2", "HIGH-5", "NORMAL-1", "NORMAL-4", "LOW-0", "LOW-3"}, order)
	all.post("/channels/FAX/pause", "").refused(http.StatusNotFound, "not_found")
}

// Three workers share the limit. Jobs over it wait without using attempts or delaying other recipients.
func TestSystemRecipientOverTheLimitIsDeferred(t *testing.T) {
	begin(t)
	gateway := newGateway(t)
	s := assemble(t, 3, append(gateway.settings(), "RATE_LIMIT_MAX=3", "RATE_LIMIT_WINDOW_SECONDS=3600")...)
	c := s.as(shop)
	jobs := make([]job, 12)
	for i := range jobs {
		jobs[i] = c.schedule("busy", fmt.Sprintf(`"idempotencyKey":"busy-%d"`, i))
	}
	other := c.schedule("other")
	c.ends(other.ID, "SENT")
	now := time.Now()
	var sent, deferred int
	until(t, "each is sent or deferred", func() bool {
		sent, deferred = 0, 0
		for i, j := range jobs {
			jobs[i] = c.job(j.ID)
			switch {
			case jobs[i].Status == "SENT":
				sent++
			case jobs[i].Status == "PENDING" && jobs[i].NextAttemptAt.After(now.Add(30*time.Minute)):
				deferred++
				require.Zero(t, jobs[i].AttemptCount)
			}
		}
		return sent+deferred == len(jobs)
	})
	require.Equal(t, 3, sent)
	require.Len(t, gateway.seen("busy"), 3)
}
