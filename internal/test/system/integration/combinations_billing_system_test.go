package integration

import (
	"context"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
)

func TestSystemOnlyAnUnknownAttemptHoldsAQuotaUnit(t *testing.T) {
	t.Parallel()
	type attempt struct {
		err     error
		prepare bool // Prepare returns the error, so there is no call
		holds   bool
	}
	eachOnStage(t, map[string]attempt{
		"unmarked error": {err: errNo, holds: true},
		"ambiguous":      {err: notifyq.Ambiguous(errNo), holds: true},
		"deduplicated":   {err: unknownFor(0), holds: true},
		"not sent":       {err: notifyq.NotSent(errNo)},
		"rejected":       {err: notifyq.Rejected(errNo)},
		"permanent":      {err: notifyq.Permanent(errNo)},
		"failed Prepare": {err: errNo, prepare: true},
	}, func(t *testing.T, s *stage, c attempt) {
		s.setDailyQuota("EMAIL", 1)
		s.answer("EMAIL", c.err)
		if c.prepare {
			s.cfg.Prepare = func(context.Context, *notifyq.Delivery) error { return c.err }
		}
		first := s.request(withAttempts(1))
		s.after(0)
		require.True(t, s.job(first).Status.Terminal())

		s.answer("EMAIL", nil)
		s.cfg.Prepare = nil
		s.request()
		require.Equal(t, c.holds, s.after(0) == nil, "the next job waits")
	})
}

func TestSystemDroppedReportFreesTheQuotaUnit(t *testing.T) {
	t.Parallel()
	eachOnStage(t, map[string]int{"retrying": 2, "dead-lettered": 1}, func(t *testing.T, s *stage, attempts int) {
		s.setDailyQuota("EMAIL", 1)
		s.answer("EMAIL", unknownFor(time.Hour))
		unknown := s.request(withAttempts(attempts))
		s.expectCalls(0, "EMAIL")
		s.answer("EMAIL", nil)
		next := s.request()
		s.expectCalls(0)

		forged := reportAbout(unknown, notifyq.ReportDropped, annMail)
		forged.Unauthenticated = true
		s.recordReports(forged)
		s.expectCalls(0)
		s.report(unknown, notifyq.ReportDropped)
		s.expectCalls(0, "EMAIL")
		s.expectJob(next, "SENT")
		require.Equal(t, 1, s.billed())
	})
}

// providersOf returns the provider of each of a job's attempts.
func (s *stage) providersOf(id uuid.UUID) (names []string) {
	s.t.Helper()
	for _, a := range s.attempts(id) {
		names = append(names, a.Provider)
	}
	return names
}

func TestSystemDroppedReportUnpinsOnlyASingleUnknownAttempt(t *testing.T) {
	t.Parallel()
	type history struct {
		unknown, attempts int
		last              string
	}
	eachOnStage(t, map[string]history{
		"one attempt":              {unknown: 1, attempts: 4, last: "secondary"},
		"one attempt and redriven": {unknown: 1, attempts: 1, last: "secondary"},
		"two attempts":             {unknown: 2, attempts: 4, last: "primary"},
	}, func(t *testing.T, s *stage, c history) {
		s.routeEmail(alwaysReturns(unknownFor(time.Hour)), alwaysReturns(nil))
		id := s.request(withAttempts(c.attempts))
		for range c.unknown {
			s.after(2 * time.Hour)
		}
		s.report(id, notifyq.ReportDropped)
		s.routeEmail(alwaysReturns(notifyq.Rejected(errNo)), alwaysReturns(nil))
		s.ok(errorOf(s.client.RedriveMany(t.Context(), notifyq.RedriveParams{})))
		s.after(2 * time.Hour)
		require.Equal(t, c.last, s.job(id).Provider, "%v", s.providersOf(id))
	})
}

func TestSystemDroppedAttemptDoesNotMakeARefusalAmbiguous(t *testing.T) {
	t.Parallel()
	s := newStage(t)
	s.cfg.ReportWait = time.Hour
	s.answer("EMAIL", notifyq.Ambiguous(errNo))
	dropped, unknown := s.request(), s.request()
	s.expectCalls(0, "EMAIL", "EMAIL")
	s.report(dropped, notifyq.ReportDropped)
	s.answer("EMAIL", notifyq.Permanent(errNo))
	s.expectCalls(2*time.Hour, "EMAIL", "EMAIL")
	s.expectJob(dropped, "FAILED refused")
	s.expectJob(unknown, "DEAD_LETTERED ambiguous")
}

func TestSystemPinSurvivesRedrivesButNotItsProvidersRemoval(t *testing.T) {
	t.Parallel()
	eachOnStage(t, map[string]error{
		"unmarked error": errNo, "ambiguous": notifyq.Ambiguous(errNo), "deduplicated": unknownFor(0),
	}, func(t *testing.T, s *stage, unknown error) {
		s.routeEmail(alwaysReturns(unknown), alwaysReturns(nil))
		id := s.request(withAttempts(1))
		s.after(0)
		s.routeEmail(alwaysReturns(notifyq.Rejected(errNo)), alwaysReturns(nil))
		for range 2 {
			s.ok(errorOf(s.client.Redrive(t.Context(), id, operator)))
			s.after(0)
		}
		require.Equal(t, []string{"primary", "primary", "primary"}, s.providersOf(id))

		s.cfg.Providers["EMAIL"] = notifyq.ProviderConfig{Route: failover(returning("secondary", nil))}
		s.ok(errorOf(s.client.Redrive(t.Context(), id, operator)))
		s.after(0)
		s.expectJob(id, "SENT")
		require.Equal(t, "secondary", s.job(id).Provider)
	})
}

func TestSystemCancelledJobThatIsProvenIsBilledOnce(t *testing.T) {
	t.Parallel()
	type order struct {
		cancelInFlight, proveInFlight bool
		status                        notifyq.Status
	}
	eachOnStage(t, map[string]order{
		"cancelled while retrying":       {status: notifyq.StatusCancelled},
		"cancelled in flight":            {cancelInFlight: true, status: notifyq.StatusCancelled},
		"cancelled and proven in flight": {cancelInFlight: true, proveInFlight: true, status: notifyq.StatusSent}, // like a success
	}, func(t *testing.T, s *stage, c order) {
		s.setDailyQuota("EMAIL", 2)
		id := s.request()
		cancel := func() {
			assert.NoError(t, errorOf(s.client.ForTenant("shop").CancelByKey(t.Context(), "request-1", notifyq.Operation{})))
		}
		s.answers["EMAIL"] = func(notifyq.Delivery) error {
			if c.cancelInFlight {
				cancel()
			}
			if c.proveInFlight {
				s.report(id, notifyq.ReportDelivered)
			}
			return unknownFor(time.Hour)
		}
		s.expectCalls(0, "EMAIL")
		if !c.cancelInFlight {
			cancel()
		}
		if !c.proveInFlight {
			require.Zero(t, s.billed())
			s.report(id, notifyq.ReportDelivered)
		}
		require.Equal(t, 1, s.billed())
		s.report(id, notifyq.ReportSent)
		s.report(id, notifyq.ReportComplained)
		require.Equal(t, 1, s.billed())
		require.Equal(t, c.status, s.job(id).Status)

		s.answer("EMAIL", nil)
		s.requests(2, toNewPerson)
		s.expectCalls(0, "EMAIL") // the proven job takes exactly one unit of the quota
	})
}
