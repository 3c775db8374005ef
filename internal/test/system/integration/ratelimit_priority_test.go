package integration

import (
	"slices"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/test/level"
)

const busyRecipient = "busy@example.test"

func (r *limitRun) scheduleLow(n int) {
	r.t.Helper()
	for _, low := range mails("low", busyRecipient, n) {
		low.Priority = notifyq.PriorityLow
		r.scheduled(low)
	}
}

func (r *limitRun) scheduleCode() uuid.UUID {
	r.t.Helper()
	code := email("code")
	code.Recipient = busyRecipient
	code.Priority = notifyq.PriorityHigh
	code.ExpiresAt = time.Now().Add(5 * time.Minute)
	return r.scheduled(code).ID
}

func TestRateLimitHighJobDisplacesBookings(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	r := newLimitRun(t)
	r.scheduleLow(50)
	r.work(3, notifyq.WorkerConfig{},
		notifyq.RateLimit{Max: 1, Window: time.Second}, notifyq.RateLimit{Max: 30, Window: time.Hour, Channel: notifyq.ChannelEmail})
	r.awaitCount(50, "@rate_limit_reservations")
	code := r.scheduleCode()
	r.awaitCount(0, "@notification_queue where id = $1 and next_attempt_at <= now()", code)
	admitted := r.count("@rate_limit_reservations where not booked and job_id <> $1", code)

	starts := r.awaitStarts(admitted + 2) // the code, then the job that it displaced
	require.True(t, slices.ContainsFunc(starts[:admitted+1], func(s limitStart) bool { return s.job == code }), "the code takes the next slot")
	requireWindow(t, starts, 1, time.Second)
	require.Equal(t, 51, r.count("@rate_limit_reservations"), "every job still has a slot")
}
