package integration

import (
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
)

// acceptedPair returns a pair whose primary was accepted, and whose fallback waits an hour for a report.
func (s *stage) acceptedPair(edits ...requestEdit) (primary, fallback uuid.UUID) {
	s.t.Helper()
	s.setNews(notifyq.Policy{FallbackOnUndelivered: time.Hour})
	primary, fallback = s.requestPair(time.Minute, edits...)
	s.expectCalls(0, "EMAIL")
	s.expectJob(primary, "SENT")
	s.expectJob(fallback, "PENDING")
	return primary, fallback
}

func TestSystemFallbackOnUndeliveredFollowsTheReport(t *testing.T) {
	t.Parallel()
	type outcome struct {
		report   notifyq.ReportKind
		fallback string
	}
	eachOnStage(t, map[string]outcome{
		"bounced":      {notifyq.ReportBounced, "SENT"},
		"soft bounced": {notifyq.ReportSoftBounced, "SENT"},
		"dropped":      {notifyq.ReportDropped, "SENT"},
		"delivered":    {notifyq.ReportDelivered, "CANCELLED fallback_unused"},
		"complained":   {notifyq.ReportComplained, "CANCELLED fallback_unused"},
		"sent":         {notifyq.ReportSent, "PENDING"},
		"delayed":      {notifyq.ReportDelayed, "PENDING"},
	}, func(_ *testing.T, s *stage, c outcome) {
		primary, fallback := s.acceptedPair()
		s.expectCalls(30 * time.Minute) // the deadline no longer applies
		s.report(primary, c.report)
		s.after(0)
		s.expectJob(fallback, c.fallback)
		s.expectJob(primary, "SENT")

		s.answers["EMAIL"] = func(d notifyq.Delivery) error {
			s.report(d.Key, c.report)
			return nil
		}
		_, reportedDuringTheCall := s.requestPair(time.Minute, toNewPerson)
		s.after(0)
		s.expectJob(reportedDuringTheCall, c.fallback)
	})
}

func TestSystemFallbackOnUndeliveredEndsWithItsTime(t *testing.T) {
	t.Parallel()
	eachOnStage(t, map[string]bool{"with a worker": true, "without a worker": false}, func(_ *testing.T, s *stage, run bool) {
		primary, fallback := s.acceptedPair()
		s.advance(61 * time.Minute)
		if run {
			s.expectCalls(0)
			s.expectJob(fallback, "CANCELLED fallback_unused")
		}
		s.report(primary, notifyq.ReportBounced)
		s.expectCalls(0)
		s.expectJob(fallback, "CANCELLED fallback_unused")
	})
}

func TestSystemFallbackOnUndeliveredIsSentLateIfTheReportWasInTime(t *testing.T) {
	t.Parallel()
	s := newStage(t)
	primary, fallback := s.acceptedPair()
	s.report(primary, notifyq.ReportDropped)
	s.answer("SMS", busyFor(time.Hour))
	s.expectCalls(2*time.Hour, "SMS")
	s.answer("SMS", nil)
	s.expectCalls(2*time.Hour, "SMS")
	s.expectJob(fallback, "SENT")
	require.Equal(t, 2, s.billed())
}

func TestSystemFallbackOnUndeliveredFollowsTheTenantsOverride(t *testing.T) {
	t.Parallel()
	s, keep := newStage(t), notifyq.Policy{FallbackOnUndelivered: time.Hour}
	s.setNews(keep)
	s.ok(s.client.ForTenant("off").Policies().Set(t.Context(), "news", notifyq.Policy{}, operator))
	s.ok(s.client.ForTenant("on").Policies().Set(t.Context(), "offers", keep, operator))
	s.ok(s.client.Policies().Set(t.Context(), "login", notifyq.Policy{Essential: true, FallbackOnUndelivered: time.Hour}, operator))
	s.ok(s.client.ForTenant("off").Policies().Set(t.Context(), "login", notifyq.Policy{}, operator))

	type key struct{ tenant, category string }
	want := map[key]notifyq.Status{
		{"shop", "news"}: notifyq.StatusSent, {"off", "news"}: notifyq.StatusCancelled,
		{"on", "offers"}: notifyq.StatusSent, {"shop", "offers"}: notifyq.StatusCancelled,
		{"off", "login"}: notifyq.StatusSent, // an essential default ignores overrides
	}
	primaries, got := map[key]uuid.UUID{}, map[key]notifyq.Status{}
	for k := range want {
		primaries[k], _ = s.requestPair(time.Minute, func(n *notifyq.Notification) { n.Tenant, n.Category = k.tenant, k.category })
	}
	s.after(0)
	for _, id := range primaries {
		s.report(id, notifyq.ReportDropped)
	}
	s.after(0)
	for k, id := range primaries {
		got[k] = s.job(s.job(id).FallbackID).Status
	}
	require.Equal(t, want, got)
}

func TestSystemFallbackOnUndeliveredIsUnusedAtItsExpiry(t *testing.T) {
	t.Parallel()
	s := newStage(t)
	primary, fallback := s.acceptedPair(func(n *notifyq.Notification) { n.Sensitive, n.ExpiresAt = true, time.Now().Add(10*time.Minute) })
	s.expectCalls(20 * time.Minute)
	s.expectJob(fallback, "CANCELLED fallback_unused") // a failure would alarm the caller about a message that was sent
	s.report(primary, notifyq.ReportBounced)
	s.expectCalls(0)
}

func TestSystemFallbackOnUndeliveredKeepsItsPrimaryFromRetention(t *testing.T) {
	t.Parallel()
	s := newStage(t)
	prune := func() int { // a worker's retention would need old job IDs, which Advance does not give
		done, err := s.store.PruneJobs(t.Context(), s.Pool, uuid.Nil, -time.Hour, 100)
		require.NoError(t, err)
		return done.Deleted
	}
	primary, _ := s.acceptedPair()
	require.Zero(t, prune())
	s.report(primary, notifyq.ReportBounced)
	s.expectCalls(0, "SMS")
	require.Equal(t, 2, prune())
}

func TestSystemFallbackOnUndeliveredAppliesToAParkedPrimary(t *testing.T) {
	t.Parallel()
	s := newStage(t)
	s.setNews(notifyq.Policy{FallbackOnUndelivered: time.Hour})
	s.answer("EMAIL", notifyq.Ambiguous(errNo))
	park := func(n *notifyq.Notification) { n.OnAmbiguous = notifyq.AmbiguousPark }
	dropped, needed := s.requestPair(time.Minute, park)
	_, unused := s.requestPair(time.Minute, park)
	s.expectCalls(0, "EMAIL", "EMAIL")
	s.expectCalls(10 * time.Minute)
	s.report(dropped, notifyq.ReportDropped)
	s.expectCalls(0, "SMS")
	s.expectJob(needed, "SENT")
	s.expectCalls(time.Hour)
	s.expectJob(unused, "CANCELLED fallback_unused")
}
