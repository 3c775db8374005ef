package integration

import (
	"context"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/store"
)

func TestSystemProofDuringAFailingAttemptStopsTheFallback(t *testing.T) {
	t.Parallel()
	s := newStage(t)
	s.answer("EMAIL", unknownFor(time.Minute))
	s.requestPair(time.Hour)
	s.expectCalls(0, "EMAIL")
	s.answers["EMAIL"] = func(d notifyq.Delivery) error {
		s.report(d.Key, notifyq.ReportDelivered) // about the first attempt
		return notifyq.Permanent(errNo)
	}
	called := s.after(2 * time.Minute)
	require.Equal(t, []string{"EMAIL"}, called)
}

func TestSystemProofDuringALostClaimStopsTheFallback(t *testing.T) {
	t.Parallel()
	s := newStage(t)
	primary, _ := s.requestPair(time.Minute)
	s.exec(`update @notification_queue set status = 1, attempt_count = 1, claim_token = id, locked_by = 'crashed',
		locked_at = now(), first_attempt_at = now(), leased_until = now() + interval '30 seconds' where channel = 'EMAIL'`)
	s.report(primary, notifyq.ReportDelivered)
	s.advance(2 * time.Minute)
	s.ok(errorOf(s.store.Recover(t.Context(), s.Pool, 10, false)))
	require.Empty(t, s.after(0, "SMS"))
}

func TestSystemCancelByKeyStopsTheFallbackOfABouncedPrimary(t *testing.T) {
	t.Parallel()
	s := newStage(t)
	s.answer("EMAIL", unknownFor(time.Hour))
	primary, _ := s.requestPair(day)
	s.expectCalls(0, "EMAIL")
	s.report(primary, notifyq.ReportBounced)
	_, err := s.client.ForTenant("shop").CancelByKey(t.Context(), s.job(primary).IdempotencyKey, operator)
	s.ok(err)
	s.expectCalls(0)
}

func TestSystemCancelByKeyRefusesAParkedPrimary(t *testing.T) {
	t.Parallel()
	s := newStage(t)
	s.answer("EMAIL", notifyq.Ambiguous(errNo))
	primary, _ := s.requestPair(day, func(n *notifyq.Notification) { n.OnAmbiguous = notifyq.AmbiguousPark })
	s.expectCalls(0, "EMAIL")
	_, err := s.client.ForTenant("shop").CancelByKey(t.Context(), s.job(primary).IdempotencyKey, operator)
	require.ErrorIs(t, err, notifyq.ErrNotCancellable)
}

func TestSystemPrimaryGoesFirstAfterALateHold(t *testing.T) {
	t.Parallel()
	eachOnStage(t, map[string]func(*stage) func(){
		"snooze": func(s *stage) func() {
			s.cfg.Prepare = func(context.Context, *notifyq.Delivery) error { return notifyq.Snooze(time.Now().Add(3 * time.Hour)) }
			return func() { s.cfg.Prepare = nil }
		},
		"quotas": func(s *stage) func() {
			s.advanceToHour(12)
			s.limitTenant("shop", notifyq.TenantLimits{Quotas: map[notifyq.Channel]notifyq.Quota{"EMAIL": {Daily: 10}, "SMS": {Daily: 10}}})
			s.requests(10, toNewPerson)
			s.requests(10, asSMS)
			s.after(0)
			return func() {}
		},
		"pause, stored by 0.3.0": func(s *stage) func() {
			switchChannels(s, true)
			return func() {
				s.exec(`update @notification_queue set deadline_at = null`)
				s.exec(`update @notifications set fallback_after_us = null`)
				switchChannels(s, false)
			}
		},
	}, func(t *testing.T, s *stage, hold func(*stage) func()) {
		lift := hold(s)
		s.requests(10, orSMSAfter(time.Minute), toNewPerson)
		s.expectCalls(0)
		s.expectCalls(time.Minute)
		lift()
		require.NotContains(t, s.after(13*time.Hour), "SMS")
	})
}

func TestSystemBounceWakesTheFallbackOfALockedPrimary(t *testing.T) {
	t.Parallel()
	s := newStage(t)
	primary, fallback := s.acceptedPair()
	s.ok(store.InTx(t.Context(), s.Pool, func(tx store.Querier) error {
		_, err := tx.Exec(t.Context(), s.sql(`select from @notification_outcomes where id = $1 for update`), primary)
		s.report(primary, notifyq.ReportBounced)
		return err
	}))
	s.advance(time.Minute)
	s.startWorker()
	require.Equal(t, notifyq.StatusSent, s.awaitEnd(fallback).Status)
}

func TestSystemUnusedFallbackDoesNotFailInQuietHours(t *testing.T) {
	t.Parallel()
	s, policy := newStage(t), quietAtNight()
	s.advanceToHour(21)
	policy.FallbackOnUndelivered = 90 * time.Minute
	s.setNews(policy)
	_, fallback := s.requestPair(time.Minute, func(n *notifyq.Notification) { n.ExpiresAt = time.Now().Add(3 * time.Hour) })
	s.expectCalls(0, "EMAIL")
	s.expectCalls(91 * time.Minute)
	s.expectCalls(3 * time.Hour)
	s.expectJob(fallback, "CANCELLED fallback_unused")
}

func TestSystemEventOfACancelAfterTheTakeover(t *testing.T) {
	t.Parallel()
	s := newStage(t)
	s.answer("EMAIL", busyFor(time.Hour))
	s.answer("SMS", busyFor(time.Hour))
	primary, _ := s.requestPair(time.Minute)
	s.expectCalls(0, "EMAIL")
	s.expectCalls(2*time.Minute, "SMS")
	s.startRequestEvents()
	s.ok(errorOf(s.client.Cancel(t.Context(), primary, operator)))
	s.publishRequests(10)
	s.requireOutcomes(primary, "cancelled/fallback_unused")
}

func TestSystemUnauthenticatedBounceChangesNoStatus(t *testing.T) {
	t.Parallel()
	s := newStage(t)
	s.setNews(notifyq.Policy{Essential: true})
	s.answer("EMAIL", busyFor(time.Hour))
	primary, _ := s.requestPair(day)
	s.expectCalls(0, "EMAIL")
	r := reportAbout(primary, notifyq.ReportSoftBounced, annMail)
	r.Unauthenticated = true
	s.recordReports(r)
	called := s.after(0)
	require.Empty(t, called)
}

func TestSystemDropForAnOptOutStartsNoFallback(t *testing.T) {
	t.Parallel()
	eachOnStage(t, map[string]bool{"FallbackOnUndelivered": true, "default, after a timeout": false}, func(t *testing.T, s *stage, keep bool) {
		if keep {
			s.setNews(notifyq.Policy{FallbackOnUndelivered: time.Hour})
		} else {
			s.answer("EMAIL", unknownFor(time.Hour))
		}
		primary, _ := s.requestPair(day)
		s.expectCalls(0, "EMAIL")
		r := reportOf(primary, notifyq.ReportDropped)
		r.MayBeOptOut = true
		s.recordReports(r)
		s.expectCalls(0)
	})
}

func TestSystemDeliveryAfterASoftBounceStopsTheFallback(t *testing.T) {
	t.Parallel()
	s := newStage(t)
	primary, _ := s.acceptedPair()
	s.report(primary, notifyq.ReportSoftBounced)
	s.report(primary, notifyq.ReportDelivered)
	s.expectCalls(0)
}

func TestSystemProofOfARetryAfterADropStopsTheFallback(t *testing.T) {
	t.Parallel()
	s := newStage(t)
	s.answer("EMAIL", unknownFor(time.Minute))
	s.ok(s.client.PauseChannel(t.Context(), "SMS", operator))
	primary, _ := s.requestPair(day)
	s.expectCalls(0, "EMAIL")
	s.report(primary, notifyq.ReportDropped)
	s.expectCalls(2*time.Minute, "EMAIL") // unknown again
	s.report(primary, notifyq.ReportSent) // proves the second attempt
	s.ok(s.client.ResumeChannel(t.Context(), "SMS", operator))
	called := s.after(0)
	require.Empty(t, called)
}

func TestSystemOrdinaryDropStartsTheFallback(t *testing.T) {
	t.Parallel()
	s := newStage(t)
	primary, _ := s.acceptedPair()
	r := reportOf(primary, notifyq.ReportDropped)
	r.Detail = "Bounced Address"
	s.recordReports(r)
	s.expectCalls(0, "SMS")
}

func TestSystemOptOutStopsAFallbackThatOutlivesItsPrimary(t *testing.T) {
	t.Parallel()
	s := newStage(t)
	s.answer("EMAIL", unknownFor(30*day))
	s.answer("SMS", busyFor(time.Hour))
	primary, fallback := s.requestPair(time.Minute, func(n *notifyq.Notification) { n.MaxAttempts = 3 })
	s.expectCalls(0, "EMAIL")
	s.expectCalls(2*time.Minute, "SMS")
	s.expectCalls(2*time.Hour, "SMS")
	s.expectCalls(2*time.Hour, "SMS")
	require.Equal(t, notifyq.StatusDeadLettered, s.job(fallback).Status)
	s.exec(`update @notification_outcomes set finished_at = now() + interval '2 hours' where id = $1`, fallback) // too recent for retention
	s.report(primary, notifyq.ReportDelivered)
	s.suppress("EMAIL", annMail, notifyq.SuppressionManual)
	done, err := s.store.PruneJobs(t.Context(), s.Pool, uuid.Nil, -time.Hour, 100)
	s.ok(err)
	require.Zero(t, done.Deleted)
	s.ok(errorOf(s.client.RedriveMany(t.Context(), notifyq.RedriveParams{})))
	s.answer("SMS", nil)
	s.expectCalls(0)
}
