package integration

import (
	"context"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
)

// routeEmail gives email two providers, which are named "primary" and "secondary".
func (s *stage) routeEmail(primary, secondary func() error) {
	named := func(name string, answer func() error) notifyq.ProviderConfig {
		return notifyq.ProviderConfig{Name: name, Provider: newCourier(func(context.Context, notifyq.Delivery) error { return answer() })}
	}
	s.cfg.Providers["EMAIL"] = notifyq.ProviderConfig{Route: failover(named("primary", primary), named("secondary", secondary))}
}

func alwaysReturns(err error) func() error { return func() error { return err } }

func TestSystemRedriveReturnsToARecoveredPrimaryProvider(t *testing.T) {
	t.Parallel()
	eachOnStage(t, map[string]error{
		"rejected": notifyq.Rejected(errNo), "not sent": notifyq.NotSent(errNo),
	}, func(t *testing.T, s *stage, refusal error) {
		s.cfg.Retry = notifyq.RetryPolicy{BaseDelay: time.Millisecond, MaxDelay: time.Millisecond}
		s.routeEmail(alwaysReturns(refusal), alwaysReturns(refusal))
		id := s.request(withAttempts(2))
		w := s.startWorker()
		require.Equal(t, "secondary", s.await(id, notifyq.StatusDeadLettered).Provider)
		s.ok(w.stop())

		s.routeEmail(alwaysReturns(nil), alwaysReturns(refusal))
		s.ok(errorOf(s.client.Redrive(t.Context(), id, operator)))
		s.startWorker()
		job := s.awaitEnd(id)
		require.Equal(t, []any{notifyq.StatusSent, "primary"}, []any{job.Status, job.Provider})
	})
}

func TestSystemRetryAfterOfOneProviderDoesNotDelayAnother(t *testing.T) {
	t.Parallel()
	eachOnStage(t, map[string]error{
		"SlowDown":                  notifyq.SlowDown(errNo, time.Hour),
		"SlowDown for the provider": notifyq.WithScope(notifyq.SlowDown(errNo, time.Hour), notifyq.ScopeProvider),
		"RetryAfter":                notifyq.RetryAfter(errNo, time.Hour),
	}, func(t *testing.T, s *stage, http429 error) {
		var refused, throttled atomic.Bool
		s.routeEmail(func() error {
			if refused.Swap(true) {
				return nil
			}
			return notifyq.Unavailable(errNo)
		}, func() error {
			throttled.Store(true)
			return http429
		})
		code := s.request(func(n *notifyq.Notification) {
			n.Priority, n.ExpiresAt = notifyq.PriorityHigh, time.Now().Add(5*time.Minute)
		})
		s.startWorker()
		job := s.awaitJob(code, func(j notifyq.Job) bool { return j.Status.Terminal() || j.NextAttemptAt.Sub(j.UpdatedAt) > time.Minute })
		require.Equal(t, []any{notifyq.StatusSent, "primary"}, []any{job.Status, job.Provider}, "due in %v", time.Until(job.NextAttemptAt))
		require.True(t, throttled.Load(), "the secondary was called")
	})
}

// Probes take the oldest and the newest jobs, so the invoice is in the middle of a campaign. The circuit would stay open for
// many minutes if each of the campaign's jobs used up a probe.
func TestSystemCircuitClosesAlthoughItsOldestJobsCannotBeSent(t *testing.T) {
	t.Parallel()
	eachOnStage(t, map[string]func(s *stage){
		"paused": func(s *stage) { switchGroup(s, true) },
		"in quiet hours": func(s *stage) {
			now := time.Now().UTC()
			s.setNews(notifyq.Policy{TimeZone: "UTC", QuietHours: []notifyq.QuietHours{
				{From: now.Add(-time.Hour).Format("15:04"), Until: now.Add(8 * time.Hour).Format("15:04")},
			}})
		},
		"refused for good": func(*stage) {},
	}, func(t *testing.T, s *stage, stopCampaign func(*stage)) {
		var recovered atomic.Bool
		s.answers["EMAIL"] = func(d notifyq.Delivery) error {
			switch {
			case !recovered.Load():
				return notifyq.WithScope(notifyq.Unavailable(errNo), notifyq.ScopeProvider)
			case d.Group != "":
				return notifyq.Permanent(errNo)
			}
			return nil
		}
		s.requests(150, inCampaign, toNewPerson)
		invoice := s.request(func(n *notifyq.Notification) { n.Category = "invoices" })
		s.requests(150, inCampaign, toNewPerson)
		s.startWorker()
		s.awaitCircuits(1)
		stopCampaign(s)
		recovered.Store(true)
		s.await(invoice, notifyq.StatusSent)
		s.awaitCircuits(0)
	})
}
