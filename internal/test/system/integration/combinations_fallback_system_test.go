package integration

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/providers/postmark"
	"github.com/notifyq/notifyq/providers/twilio"
)

func TestSystemPrimaryKeepsRetryingWhileItsFallbackIsOverALimit(t *testing.T) {
	t.Parallel()
	categoryLimit := func(drop bool) func(*stage) {
		return func(s *stage) {
			s.setNews(notifyq.Policy{Limits: []notifyq.CategoryLimit{{Max: 1, Window: day, Channel: "SMS", Drop: drop}}})
		}
	}
	eachOnStage(t, map[string]func(*stage){
		"quota":                     func(s *stage) { s.advanceToHour(9); s.setDailyQuota("SMS", 1) },
		"recipient limit":           func(s *stage) { s.cfg.RateLimits = []notifyq.RateLimit{{Max: 1, Window: day, Channel: "SMS"}} },
		"category limit":            categoryLimit(false),
		"category limit that drops": categoryLimit(true),
	}, func(t *testing.T, s *stage, allowOneSMS func(*stage)) {
		allowOneSMS(s)
		first, _ := s.requestPair(time.Minute)
		primary, fallback := s.requestPair(2 * time.Minute)
		s.answer("EMAIL", busyFor(time.Hour))
		s.expectCalls(0, "EMAIL", "EMAIL")
		s.expectCalls(3*time.Minute, "SMS")
		s.expectJob(first, "CANCELLED fallback_started")
		s.expectJob(primary, "PENDING")

		s.answer("EMAIL", nil)
		s.expectCalls(time.Hour, "EMAIL")
		s.expectJob(primary, "SENT")
		require.Equal(t, notifyq.StatusCancelled, s.job(fallback).Status)
	})
}

func TestSystemOptOutStopsTheFallbackAfterWorkersWereDown(t *testing.T) {
	t.Parallel()
	eachOnStage(t, map[string][]notifyq.Channel{
		"all workers return":           nil,
		"the SMS worker returns first": {"SMS"},
	}, func(t *testing.T, s *stage, first []notifyq.Channel) {
		s.requests(5, toNewPerson) // a backlog, so that the fallbacks are claimed before their primaries
		primaries := s.requests(10, orSMSAfter(time.Minute), toNewPerson)
		for _, id := range primaries {
			s.suppress("EMAIL", s.job(id).Recipient, notifyq.SuppressionUnsubscribe)
		}
		require.Equal(t, slices.Repeat([]string{"EMAIL"}, 5), append(s.after(time.Hour, first...), s.after(time.Hour)...))
		for _, id := range primaries {
			s.expectJob(id, "CANCELLED suppressed")
			s.expectJob(s.job(id).FallbackID, "CANCELLED fallback_unused")
		}
	})
}

func TestSystemPrimaryGoesFirstAfterBothJobsWereHeld(t *testing.T) {
	t.Parallel()
	eachOnStage(t, map[string]pauseSwitch{
		"quiet hours": func(s *stage, held bool) {
			if held {
				s.advanceToHour(23)
				s.setNews(quietAtNight())
			} else {
				s.advanceToHour(9)
			}
		},
		"group pause":   switchGroup,
		"tenant pause":  switchTenant,
		"channel pause": switchChannels,
	}, func(t *testing.T, s *stage, hold pauseSwitch) {
		const pairs = 10
		hold(s, true)
		primaries := s.requests(pairs, orSMSAfter(10*time.Minute), inCampaign, func(n *notifyq.Notification) {
			n.Channel, n.Recipient = "PUSH", "device-"+n.IdempotencyKey
		})
		s.expectCalls(0)
		s.expectCalls(time.Hour)
		hold(s, false)
		s.expectCalls(0, slices.Repeat([]string{"PUSH"}, pairs)...)
		for _, id := range primaries {
			s.expectJob(s.job(id).FallbackID, "CANCELLED fallback_unused")
		}
	})
}

func TestSystemPossibleOptOutStartsOnlyAnEssentialFallback(t *testing.T) {
	t.Parallel()
	type refusal struct {
		open         func(t *testing.T) (notifyq.Provider, error)
		channel      notifyq.Channel
		pair         requestEdit
		code         string
		autoSuppress bool
	}
	cases := map[string]refusal{}
	for name, c := range map[string]refusal{
		"Twilio": {channel: "SMS", pair: asSMSOrEmail, code: "21610", open: func(t *testing.T) (notifyq.Provider, error) {
			url := vendorServer(t, http.StatusBadRequest, `{"code":21610,"message":"Attempt to send to unsubscribed recipient"}`, nil)
			return twilio.New(twilio.Config{Account: "AC" + strings.Repeat("0a", 16), Secret: "secret", From: "+15550199", URL: url})
		}},
		"Postmark": {channel: "EMAIL", pair: orSMSAfter(time.Hour), code: "406", open: func(t *testing.T) (notifyq.Provider, error) {
			url := vendorServer(t, http.StatusUnprocessableEntity, `{"ErrorCode":406,"Message":"Found inactive addresses: `+annMail+`."}`, nil)
			return postmark.New(postmark.Config{Token: "token", From: "shop@example.test", URL: url})
		}},
	} {
		for _, c.autoSuppress = range []bool{false, true} {
			cases[fmt.Sprintf("%s, AutoSuppress %t", name, c.autoSuppress)] = c
		}
	}
	eachOnStage(t, cases, func(t *testing.T, s *stage, c refusal) {
		vendor, err := c.open(t)
		require.NoError(t, err)
		s.cfg.Providers[c.channel], s.cfg.DisableAutoSuppress = notifyq.ProviderConfig{Provider: vendor}, !c.autoSuppress
		s.ok(s.client.Policies().Set(t.Context(), "login", notifyq.Policy{Essential: true}, operator))

		first := s.request(c.pair)
		code := s.request(c.pair, func(n *notifyq.Notification) { n.Tenant, n.Category = "bank", "login" })
		s.after(0)
		for _, job := range []notifyq.Job{s.job(first), s.job(code)} {
			require.Equal(t, []any{notifyq.StatusFailed, c.code}, []any{job.Status, job.ErrorCode})
		}
		s.expectJob(s.job(first).FallbackID, "CANCELLED fallback_unused")
		s.expectJob(s.job(code).FallbackID, "SENT")

		// With automatic suppression, the vendor is not asked again, so the suppression must have the same effect.
		second := s.request(c.pair)
		code = s.request(c.pair, func(n *notifyq.Notification) { n.Tenant, n.Category = "bank", "login" })
		s.after(0)
		s.expectJob(s.job(second).FallbackID, "CANCELLED fallback_unused")
		s.expectJob(s.job(code).FallbackID, "SENT")
	})
}

func TestSystemSuppressionReasonDecidesWhetherTheFallbackStarts(t *testing.T) {
	t.Parallel()
	s := newStage(t)
	s.ok(s.client.Policies().Set(t.Context(), "login", notifyq.Policy{Essential: true}, operator))
	const sent, cancelled = notifyq.StatusSent, notifyq.StatusCancelled
	want := map[string]notifyq.Status{ // by category and reason
		"news bounce": sent, "news invalid": sent,
		"news complaint": cancelled, "news unsubscribe": cancelled, "news stop": cancelled, "news manual": cancelled,
		"login complaint": sent, "login stop": sent, "login manual": cancelled,
	}
	fallbacks, got := map[string]uuid.UUID{}, map[string]notifyq.Status{}
	for name := range want {
		category, reason, _ := strings.Cut(name, " ")
		address := category + "." + reason + "@example.test"
		s.ok(errorOf(s.client.Suppressions().Add(t.Context(), notifyq.Suppression{
			Tenant: "shop", Channel: "EMAIL", Address: address, Category: category, Reason: notifyq.SuppressionReason(reason),
		}, operator)))
		_, fallbacks[name] = s.requestPair(time.Hour, func(n *notifyq.Notification) { n.Category, n.Recipient = category, address })
	}
	require.NotContains(t, s.after(0), "EMAIL")
	for name, id := range fallbacks {
		got[name] = s.job(id).Status
	}
	require.Equal(t, want, got)
}

func TestSystemOptOutAfterThePrimaryFailedStopsTheFallback(t *testing.T) {
	t.Parallel()
	s := newStage(t)
	s.answer("EMAIL", notifyq.Permanent(errNo))
	s.answer("SMS", busyFor(time.Hour))
	_, fallback := s.requestPair(time.Hour)
	s.expectCalls(0, "EMAIL", "SMS")
	s.suppress("EMAIL", annMail, notifyq.SuppressionUnsubscribe)
	s.expectCalls(2 * time.Hour)
	require.Equal(t, notifyq.StatusCancelled, s.job(fallback).Status)
}

func TestSystemPrimaryKeepsRetryingUnlessItsFallbackIsCalled(t *testing.T) {
	t.Parallel()
	prepareSMS := func(answer func() error) func(*stage) {
		return func(s *stage) {
			s.cfg.Prepare = func(_ context.Context, d *notifyq.Delivery) error {
				if d.Channel == "SMS" {
					return answer()
				}
				return nil
			}
		}
	}
	eachOnStage(t, map[string]func(*stage){
		"skipped":           prepareSMS(func() error { return notifyq.Skip("no consent") }),
		"snoozed":           prepareSMS(func() error { return notifyq.Snooze(time.Now().Add(day)) }),
		"failed in Prepare": prepareSMS(func() error { return notifyq.Permanent(errNo) }),
		"suppressed":        func(s *stage) { s.suppress("SMS", annPhone, notifyq.SuppressionStop) },
	}, func(_ *testing.T, s *stage, stopSMS func(*stage)) {
		stopSMS(s)
		s.answer("EMAIL", busyFor(time.Hour))
		primary, _ := s.requestPair(time.Minute)
		s.expectCalls(0, "EMAIL")
		s.expectCalls(2 * time.Minute)
		s.answer("EMAIL", nil)
		s.expectCalls(time.Hour, "EMAIL")
		s.expectJob(primary, "SENT")
	})
}

func TestSystemProofCancelsAFallbackThatHasStarted(t *testing.T) {
	t.Parallel()
	eachOnStage(t, map[string]error{
		"retrying": busyFor(time.Hour), "failed and then redriven": notifyq.Permanent(errNo),
	}, func(t *testing.T, s *stage, refusal error) {
		s.answer("EMAIL", unknownFor(day))
		s.answer("SMS", refusal)
		primary, fallback := s.requestPair(time.Minute)
		s.expectCalls(0, "EMAIL")
		s.expectCalls(2*time.Minute, "SMS")
		s.expectJob(primary, "CANCELLED fallback_started")

		s.report(primary, notifyq.ReportDelivered)
		clear(s.answers)
		s.ok(errorOf(s.client.RedriveMany(t.Context(), notifyq.RedriveParams{Status: notifyq.StatusFailed})))
		s.expectCalls(2 * time.Hour)
		require.True(t, s.job(fallback).Status.Terminal())
		require.Equal(t, 1, s.billed())
	})
}

func TestSystemReportAboutAnUnknownAttemptDecidesTheFallback(t *testing.T) {
	t.Parallel()
	type outcome struct {
		report notifyq.ReportKind
		calls  []string
	}
	eachOnStage(t, map[string]outcome{
		"delivered":    {notifyq.ReportDelivered, nil},
		"bounced":      {notifyq.ReportBounced, []string{"SMS"}},
		"soft bounced": {notifyq.ReportSoftBounced, []string{"SMS"}},
		"dropped":      {notifyq.ReportDropped, []string{"SMS"}},
	}, func(t *testing.T, s *stage, c outcome) {
		s.answer("EMAIL", unknownFor(time.Hour))
		late, _ := s.requestPair(day)
		s.expectCalls(0, "EMAIL")
		s.report(late, c.report)
		s.expectCalls(0, c.calls...)

		s.answers["EMAIL"] = func(d notifyq.Delivery) error {
			s.report(d.Key, c.report)
			return unknownFor(time.Hour)
		}
		s.requestPair(day, toNewPerson)

		// A fallback that is checked during its primary's call waits a second, unless the end of the call finds it pending.
		called := append(s.after(0), s.after(time.Second)...)
		require.Equal(t, append([]string{"EMAIL"}, c.calls...), called, "the report arrives during the call")
		s.expectCalls(2 * day)
	})
}

func TestSystemBounceOfACopyDoesNotStartTheFallback(t *testing.T) {
	t.Parallel()
	s := newStage(t)
	s.setNews(notifyq.Policy{FallbackOnUndelivered: time.Hour})
	primary, fallback := s.requestPair(time.Minute, func(n *notifyq.Notification) { n.Payload = []byte(`{"cc":["bob@example.test"]}`) })
	s.expectCalls(0, "EMAIL")
	s.recordReports(reportAbout(primary, notifyq.ReportBounced, "bob@example.test"))
	s.expectCalls(0)
	s.expectCalls(2 * time.Hour)
	s.expectJob(fallback, "CANCELLED fallback_unused")
}

func TestSystemSendNowMovesTheFallbacksDeadline(t *testing.T) {
	t.Parallel()
	s := newStage(t)
	s.answer("EMAIL", busyFor(time.Hour))
	primary, _ := s.requestPair(10*time.Minute, func(n *notifyq.Notification) { n.Delay = day })
	s.ok(errorOf(s.client.SendNow(t.Context(), primary, operator)))
	s.expectCalls(0, "EMAIL")
	s.advance(5 * time.Minute)
	s.ok(errorOf(s.client.SendNow(t.Context(), primary, operator))) // a second call must not postpone the deadline
	s.expectCalls(0, "EMAIL")
	s.expectCalls(6*time.Minute, "SMS")
	s.expectJob(primary, "CANCELLED fallback_started")
}

func TestSystemPairCountsOnceAgainstACategoryLimit(t *testing.T) {
	t.Parallel()
	eachOnStage(t, map[string]error{
		"the primary fails": notifyq.Permanent(errNo), "the deadline passes": busyFor(day),
	}, func(t *testing.T, s *stage, refusal error) {
		s.client = s.newClient(s.Pool, notifyq.ClientConfig{RecipientKey: func(notifyq.Channel, string) string { return "ann" }})
		s.setNews(notifyq.Policy{Limits: []notifyq.CategoryLimit{{Max: 2, Window: day, Drop: true}}})
		s.answer("EMAIL", refusal)
		s.requestPair(time.Minute)
		require.Equal(t, []string{"EMAIL", "SMS"}, append(s.after(0), s.after(2*time.Minute)...))

		s.answer("EMAIL", nil)
		s.requests(2)
		s.expectCalls(0, "EMAIL")
	})
}

func TestSystemFallbackDoesNotEvadeALimitOnAllChannels(t *testing.T) {
	t.Parallel()
	eachOnStage(t, map[string]bool{"wait": false, "drop": true}, func(_ *testing.T, s *stage, drop bool) {
		s.setNews(notifyq.Policy{Limits: []notifyq.CategoryLimit{{Max: 1, Window: day, Drop: drop}}})
		s.request()
		s.expectCalls(0, "EMAIL")
		_, fallback := s.requestPair(time.Minute)
		s.expectCalls(0)
		s.expectCalls(time.Hour)
		s.expectCalls(12 * time.Hour)
		if drop {
			s.expectCalls(12 * time.Hour)
		} else {
			s.expectCalls(12*time.Hour, "EMAIL")
		}
		s.expectJob(fallback, "CANCELLED fallback_unused")
	})
}

func TestSystemFallbackDoesNotExpireDuringItsPrimarysCall(t *testing.T) {
	t.Parallel()
	type outcome struct {
		answer   error
		fallback string
	}
	eachOnStage(t, map[string]outcome{
		"accepted": {nil, "CANCELLED fallback_unused"}, "refused": {notifyq.Permanent(errNo), "FAILED expired"},
	}, func(t *testing.T, s *stage, c outcome) {
		called, respond := make(chan struct{}), make(chan struct{})
		s.cfg.Providers["EMAIL"] = notifyq.ProviderConfig{Provider: &s.fake, Timeout: patience}
		s.answers["EMAIL"] = func(notifyq.Delivery) error {
			close(called)
			select {
			case <-respond:
			case <-t.Context().Done():
			}
			return c.answer
		}
		inAnHour := func(n *notifyq.Notification) { n.ExpiresAt = time.Now().Add(time.Hour) }
		_, fallback := s.requestPair(day, inAnHour)
		unserved := s.request(onChannel("FAX"), inAnHour)
		s.startWorker()
		<-called
		// Advance cannot run beside a worker.
		s.exec(`update @notifications set expires_at = now()`)
		s.exec(`update @notification_queue set expires_at = now(), next_attempt_at = least(next_attempt_at, now())`)
		s.await(unserved, notifyq.StatusFailed)
		require.False(t, s.job(fallback).Status.Terminal())
		close(respond)
		s.awaitEnd(fallback)
		s.expectJob(fallback, c.fallback)
		require.Len(t, s.fake.Deliveries(), 1)
	})
}

func TestSystemChannelThatCarriesOnlyFallbacksRecovers(t *testing.T) {
	t.Parallel()
	eachOnStage(t, map[string]error{
		"the primaries have failed": notifyq.Permanent(errNo), "the primaries are retrying": busyFor(day),
	}, func(_ *testing.T, s *stage, refusal error) {
		s.answer("EMAIL", refusal)
		primaries := s.requests(20, orSMSAfter(time.Minute), toNewPerson, func(n *notifyq.Notification) {
			n.Fallback.Recipient = fmt.Sprintf("+141555501%02d", s.keys.Load())
		})
		s.after(0, "EMAIL")
		s.advance(2 * time.Minute)

		var recovered atomic.Bool
		s.answers["SMS"] = func(notifyq.Delivery) error {
			if recovered.Load() {
				return nil
			}
			return notifyq.WithScope(notifyq.Unavailable(errNo), notifyq.ScopeProvider)
		}
		s.startWorker()
		s.awaitCircuits(1)
		recovered.Store(true)
		for _, id := range primaries {
			s.await(s.job(id).FallbackID, notifyq.StatusSent)
		}
	})
}
