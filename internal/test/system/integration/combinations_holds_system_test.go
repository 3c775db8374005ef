package integration

import (
	"context"
	"slices"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
)

// statusAfterAttempt advances the time, lets a job make one attempt, and returns its status. RunDue would ignore the retry
// time that the job has used.
func (s *stage) statusAfterAttempt(id uuid.UUID, after time.Duration) notifyq.Status {
	s.t.Helper()
	s.advance(after)
	before, w := s.job(id).AttemptCount, s.startWorker()
	job := s.awaitJob(id, func(j notifyq.Job) bool { return j.AttemptCount > before && j.Status != notifyq.StatusProcessing })
	s.ok(w.stop())
	return job.Status
}

// failingJob returns a job that has failed once and fails at every retry, ten minutes apart. Other jobs succeed.
func (s *stage) failingJob() uuid.UUID {
	s.t.Helper()
	id := s.request(inCampaign)
	s.answers["EMAIL"] = func(d notifyq.Delivery) error {
		if d.Key == id {
			return busyFor(10 * time.Minute)
		}
		return nil
	}
	s.expectCalls(0, "EMAIL")
	return id
}

func TestSystemTwoDayPauseUsesNoRetryTime(t *testing.T) {
	t.Parallel()
	eachOnStage(t, map[string]pauseSwitch{
		"channel": switchChannels, "group": switchGroup, "tenant": switchTenant,
	}, func(t *testing.T, s *stage, pause pauseSwitch) {
		id := s.failingJob()
		pause(s, true)
		s.expectCalls(time.Hour)
		s.expectCalls(2 * day)
		pause(s, false)
		require.Equal(t, notifyq.StatusPending, s.statusAfterAttempt(id, 0))
	})
}

// holdsUntilMidnight has every kind of hold. Each begins at noon, and either ends at midnight or is lifted then.
func holdsUntilMidnight() map[string]pauseSwitch {
	usedUp := func(limit func(*stage)) pauseSwitch {
		return func(s *stage, held bool) {
			if held {
				limit(s)
				s.request()
				s.expectCalls(0, "EMAIL")
			}
		}
	}
	quietHours := func(s *stage, held bool) {
		if held {
			s.setNews(notifyq.Policy{TimeZone: "UTC", QuietHours: []notifyq.QuietHours{{From: "12:00", Until: "24:00"}}})
		}
	}
	return map[string]pauseSwitch{
		"channel pause": switchChannels, "group pause": switchGroup, "tenant pause": switchTenant, "quiet hours": quietHours,
		"quota":           usedUp(func(s *stage) { s.setDailyQuota("EMAIL", 1) }),
		"recipient limit": usedUp(func(s *stage) { s.cfg.RateLimits = []notifyq.RateLimit{{Max: 1, Window: 12 * time.Hour}} }),
		"category limit": usedUp(func(s *stage) {
			s.setNews(notifyq.Policy{Limits: []notifyq.CategoryLimit{{Max: 1, Window: 12 * time.Hour}}})
		}),
		"snooze": func(s *stage, held bool) {
			s.cfg.Prepare = nil
			if held {
				s.cfg.Prepare = func(context.Context, *notifyq.Delivery) error {
					return notifyq.Snooze(time.Now().Add(690 * time.Minute))
				}
			}
		},
		"overlapping holds": func(s *stage, held bool) {
			quietHours(s, held)
			if held {
				s.expectCalls(20 * time.Minute)
			}
			switchGroup(s, held)
			switchChannels(s, held)
			switchTenant(s, held)
		},
	}
}

func TestSystemEveryHoldRefundsItsRetryTimeOnce(t *testing.T) {
	t.Parallel()
	eachOnStage(t, holdsUntilMidnight(), func(t *testing.T, s *stage, hold pauseSwitch) {
		s.cfg.Retry.GiveUpAfter = 4 * time.Hour
		s.advanceToHour(12)
		id := s.failingJob()
		hold(s, true)
		s.expectCalls(30 * time.Minute)
		s.expectCalls(6 * time.Hour)
		s.advanceToHour(0)
		s.advance(10 * time.Minute)
		hold(s, false)
		require.Equal(t, notifyq.StatusPending, s.statusAfterAttempt(id, 0))

		s.cfg.RateLimits = nil
		s.limitTenant("shop", notifyq.TenantLimits{}) // with a quota, any wait for a claim would be refunded
		require.Equal(t, notifyq.StatusPending, s.statusAfterAttempt(id, 3*time.Hour), "after at most 3 h 20 min of retrying")
		require.Equal(t, notifyq.StatusDeadLettered, s.statusAfterAttempt(id, time.Hour), "after at least 4 h 10 min of retrying")
	})
}

func TestSystemOutageOfTheWorkersUsesRetryTime(t *testing.T) {
	t.Parallel()
	briefly := func(pause pauseSwitch) func(*stage) {
		return func(s *stage) {
			pause(s, true)
			s.expectCalls(time.Hour)
			pause(s, false)
		}
	}
	eachOnStage(t, map[string]func(*stage){
		"no hold":               func(*stage) {},
		"after a channel pause": briefly(switchChannels),
		"after a group pause":   briefly(switchGroup),
		"after a tenant pause":  briefly(switchTenant),
	}, func(t *testing.T, s *stage, before func(*stage)) {
		id := s.failingJob()
		before(s)
		require.Equal(t, notifyq.StatusDeadLettered, s.statusAfterAttempt(id, 2*day))
	})
}

func TestSystemHoldDoesNotExtendAnExpiry(t *testing.T) {
	t.Parallel()
	s := newStage(t)
	s.answer("EMAIL", busyFor(10*time.Minute))
	id := s.request(inCampaign, func(n *notifyq.Notification) { n.ExpiresAt = time.Now().Add(time.Hour) })
	s.expectCalls(0, "EMAIL")
	switchGroup(s, true)
	s.expectCalls(30 * time.Minute)
	s.advance(time.Hour)
	switchGroup(s, false)
	s.expectCalls(0)
	s.expectJob(id, "FAILED expired")
}

func TestSystemPacedRedriveKeepsItsRateAfterQuietHours(t *testing.T) {
	t.Parallel()
	const jobs = 6
	s := newStage(t)
	s.advanceToHour(23)
	s.answer("EMAIL", notifyq.Rejected(errNo))
	ids := s.requests(jobs, withAttempts(1)) // to one recipient, so that quiet hours make them due together
	require.Len(t, s.after(0), jobs)

	s.setNews(quietAtNight())
	s.answer("EMAIL", nil)
	s.ok(errorOf(s.client.StartRedrive(t.Context(), notifyq.StartRedriveParams{PerSecond: 0.001})))
	for _, id := range ids { // a redrive requeues each job shortly before its turn
		w := s.startWorker()
		s.awaitJob(id, func(j notifyq.Job) bool { return j.RedriveCount == 1 })
		s.ok(w.stop())
		s.expectCalls(1000 * time.Second)
	}

	// Arrive as the quiet hours end, as a running worker would. The jobs are then not late by their due times.
	s.expectCalls(time.Until(s.job(ids[0]).NextAttemptAt), "EMAIL")
	var due []time.Time
	for _, id := range ids {
		if job := s.job(id); job.Status == notifyq.StatusPending {
			due = append(due, job.NextAttemptAt)
		}
	}
	slices.SortFunc(due, time.Time.Compare)
	require.Len(t, due, jobs-1)
	for i := range due[1:] {
		require.GreaterOrEqual(t, due[i+1].Sub(due[i]), 999*time.Second)
	}
}
