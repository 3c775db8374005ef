package integration

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
)

// shortDay compresses a day of retries into a few seconds.
func shortDay(cfg *notifyq.WorkerConfig, p *notifyq.ProviderConfig) {
	cfg.Retry = notifyq.RetryPolicy{BaseDelay: 10 * time.Millisecond, MaxDelay: 200 * time.Millisecond, GiveUpAfter: 6 * time.Second}
	cfg.PollInterval, p.Timeout = 50*time.Millisecond, 50*time.Millisecond
}

func TestSystemIsolationBoundsDuplicates(t *testing.T) {
	t.Parallel()
	onFleets(t, func(t *testing.T, s *scenario) {
		id := s.add(1, faultyRecipient)[0]
		s.serve(hangFaulty(), shortDay)
		job, calls := s.await(id, notifyq.StatusDeadLettered), s.callsWhere(anyCall)
		t.Logf("%d copies", len(calls))
		require.Contains(t, []int{2, 3, 4, 5}, len(calls), "five, unless a stall uses up the time")
		require.Equal(t, notifyq.ReasonAmbiguous, job.Reason)
		require.Greater(t, job.DeadLetteredAt.Sub(calls[0].FirstAttemptAt), 5*time.Second, "the last call is near the end")
	}, "three workers")
}

func TestSystemIsolationBackoffIsCutByExpiry(t *testing.T) {
	t.Parallel()
	s := newScenario(t)
	id := s.add(1, faultyRecipient, loginCode)[0]
	s.serve(failFaulty(errNo), func(cfg *notifyq.WorkerConfig, _ *notifyq.ProviderConfig) { cfg.Retry.BaseDelay = time.Hour })
	job := s.awaitJob(id, func(j notifyq.Job) bool { return j.LastError != "" })
	require.Equal(t, notifyq.StatusPending, job.Status)
	require.WithinDuration(t, job.UpdatedAt.Add(job.ExpiresAt.Sub(job.UpdatedAt)/2), job.NextAttemptAt, 30*time.Second)
}

func TestSystemIsolationSuccessBringsUnansweredJobForward(t *testing.T) {
	t.Parallel()
	for _, restart := range []bool{false, true} {
		t.Run(fmt.Sprint("restart=", restart), func(t *testing.T) {
			t.Parallel()
			s := newScenario(t)
			id := s.add(1)[0]
			p := respondAfter(func(d notifyq.Delivery) (time.Duration, error) {
				if d.Key == id && d.Attempt < 5 {
					return 0, notifyq.Ambiguous(errNo)
				}
				return 0, nil
			})
			s.serve(p)
			s.until("four calls are unanswered", func() bool {
				s.exec(`update @notification_queue set next_attempt_at = now() where status = 0 and attempt_count < 4 and next_attempt_at > now()`)
				return s.count(`@notification_queue where status = 0 and attempt_count = 4`) == 1
			})
			require.Greater(t, time.Until(s.job(id).NextAttemptAt), 23*time.Hour)
			if restart {
				s.shutDown()
				s.serve(p)
			}
			s.send("another mail")
			require.Equal(t, 5, s.await(id, notifyq.StatusSent).AttemptCount)
		})
	}
}
