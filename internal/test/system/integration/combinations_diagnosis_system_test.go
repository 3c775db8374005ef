package integration

import (
	"context"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/notifyqtype"
)

func pairExpiringIn(primary, fallback time.Duration) requestEdit {
	return func(n *notifyq.Notification) {
		now := time.Now()
		n.ExpiresAt, n.Fallback.ExpiresAt = now.Add(primary), now.Add(fallback)
	}
}

func atMostOnce(n *notifyq.Notification) { n.OnAmbiguous = notifyq.AmbiguousPark }

func (s *stage) firstCause(id uuid.UUID) notifyq.Cause {
	s.t.Helper()
	why, err := s.client.Explain(s.t.Context(), id)
	s.ok(err)
	return why.Causes[0]
}

func (s *stage) problems(c *notifyq.Client, code notifyq.ProblemCode) (found []notifyq.Problem) {
	s.t.Helper()
	require.Eventually(s.t, func() bool { // a check can time out on a busy machine
		h, err := c.Health(s.t.Context(), notifyq.HealthParams{Timeout: patience})
		found = nil
		for _, p := range h.Problems {
			if p.Code == code {
				found = append(found, p)
			}
		}
		return err == nil && len(h.Unchecked) == 0
	}, patience, poll)
	return found
}

func TestSystemExplainAdvisesNoResendWhileAFallbackWillBeSent(t *testing.T) {
	t.Parallel()
	eachOnStage(t, map[string]func(*stage) (primary, fallback uuid.UUID){
		"its group is paused": func(s *stage) (primary, fallback uuid.UUID) {
			primary, fallback = s.requestPair(time.Minute, inCampaign, pairExpiringIn(time.Hour, day))
			switchGroup(s, true)
			s.expectCalls(10 * time.Minute)
			s.expectCalls(time.Hour)
			return primary, fallback
		},
		"the parked primary was dropped": func(s *stage) (primary, fallback uuid.UUID) {
			s.setNews(notifyq.Policy{FallbackOnUndelivered: time.Hour})
			s.answer("EMAIL", notifyq.Ambiguous(errNo))
			primary, fallback = s.requestPair(time.Hour, atMostOnce)
			s.expectCalls(0, "EMAIL")
			s.report(primary, notifyq.ReportDropped)
			return primary, fallback
		},
	}, func(t *testing.T, s *stage, fail func(*stage) (primary, fallback uuid.UUID)) {
		primary, fallback := fail(s)
		cause := s.firstCause(primary)
		switchGroup(s, false)
		s.expectCalls(0, "SMS")
		require.Equal(t, "notifyq explain "+fallback.String(), cause.Command, "%s %s", cause.Text, cause.Do)
	})
}

func TestSystemExplainOfAnExpiredFallbackKnowsThatItsPrimaryMayHaveBeenSent(t *testing.T) {
	t.Parallel()
	s := newStage(t)
	s.answer("EMAIL", unknownFor(time.Hour))
	s.answer("SMS", busyFor(time.Hour))
	primary, fallback := s.requestPair(time.Minute, pairExpiringIn(30*time.Minute, 30*time.Minute))
	s.expectCalls(0, "EMAIL")
	s.expectCalls(2*time.Minute, "SMS")
	s.expectCalls(2 * time.Hour)
	cause := s.firstCause(fallback)
	require.Contains(t, cause.Text, "may have been sent")
	require.Contains(t, cause.Do, "Search the provider's logs for job "+primary.String())
}

func TestSystemHealthReportsAFailureWhoseFallbackEndsHoursLater(t *testing.T) {
	t.Parallel()
	eachOnStage(t, map[string]func(*stage){
		"it expires during a pause": func(s *stage) {
			s.answer("EMAIL", notifyq.Permanent(errNo))
			s.ok(s.client.PauseChannel(s.t.Context(), "SMS", operator))
		},
		"it waits for a report on a parked job": func(s *stage) {
			s.answer("EMAIL", notifyq.Ambiguous(errNo))
			s.setNews(notifyq.Policy{FallbackOnUndelivered: 2 * time.Hour})
		},
	}, func(t *testing.T, s *stage, arrange func(*stage)) {
		arrange(s)
		primary, _ := s.requestPair(time.Hour, atMostOnce, pairExpiringIn(150*time.Minute, 150*time.Minute))
		s.expectCalls(0, "EMAIL")
		require.Empty(t, s.problems(s.client, notifyqtype.ProblemJobsFailed), "the fallback may still be sent")
		s.expectCalls(3 * time.Hour)
		for _, c := range []*notifyq.Client{s.client, s.client.ForTenant("shop")} {
			failed := s.problems(c, notifyqtype.ProblemJobsFailed)
			require.Len(t, failed, 1)
			require.Equal(t, []any{1, primary, ""}, []any{failed[0].Count, failed[0].JobID, failed[0].Command})
		}
		s.advance(2 * time.Hour)
		require.Empty(t, s.problems(s.client, notifyqtype.ProblemJobsFailed))
	})
}

func TestSystemMissingProviderOfOtherTenantsIsNoOutage(t *testing.T) {
	t.Parallel()
	s := newStage(t)
	route := failover(notifyq.ProviderConfig{Name: "shared", Provider: newCourier(func(context.Context, notifyq.Delivery) error { return nil })})
	route.ForTenant = func(tenant string) string {
		if tenant == "shop" {
			return ""
		}
		return "removed"
	}
	s.cfg.Providers["EMAIL"] = notifyq.ProviderConfig{Route: route}
	sent := s.request()
	w := s.startWorker()
	s.await(sent, notifyq.StatusSent)
	inAnHour := func(n *notifyq.Notification) { n.Delay = time.Hour }
	later, stuck := s.request(inAnHour), s.request(inAnHour, ownedBy("a"))
	for _, tenant := range []string{"a", "b", "c", "d", "e", "f"} {
		s.requests(5, toNewPerson, ownedBy(tenant))
	}
	require.Eventually(t, func() bool {
		holds, err := s.client.Holds(t.Context())
		return err == nil && len(holds) > 0 && holds[0].Scope == notifyq.ScopeProvider
	}, patience, poll)
	s.ok(w.stop())
	s.currentIdleWorker()
	s.exec(`update @holds set expires_at = now() + interval '1 hour'`)

	require.Empty(t, s.problems(s.client.ForTenant("shop"), notifyqtype.ProblemJobsHeld))
	require.Equal(t, notifyqtype.CauseNotDue, s.firstCause(later).Code)
	require.NotEmpty(t, s.problems(s.client, notifyqtype.ProblemJobsHeld))
	require.NotEmpty(t, s.problems(s.client.ForTenant("a"), notifyqtype.ProblemJobsHeld))
	require.Equal(t, notifyq.CauseProviderLeftAlone, s.firstCause(stuck).Code)
}
