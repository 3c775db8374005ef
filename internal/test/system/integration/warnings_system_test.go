package integration

import (
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"path"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/store"
	"github.com/notifyq/notifyq/notifyqtype"
	"github.com/notifyq/notifyq/providers/resend"
	"github.com/notifyq/notifyq/providers/slack"
	"github.com/notifyq/notifyq/suppressioncsv"
)

func TestSystemWarningsNameTenantsOnlyToOperators(t *testing.T) {
	t.Parallel()
	s := newStage(t)
	s.request()
	const hint = `Did you mean "shop"?`
	misspelled, erase := s.client.ForTenant("Shop"), notifyq.EraseParams{Recipient: annMail, Tenant: "Shop"}

	ctx, warnings := s.client.WithWarnings(t.Context())
	s.ok(errorOf(s.client.Erase(ctx, erase)))
	require.Contains(t, warnings(), hint)

	ctx, warnings = misspelled.WithWarnings(t.Context())
	s.ok(errorOf(misspelled.Erase(ctx, erase)))
	require.Empty(t, warnings())

	ctx, warnings = s.client.WithWarnings(t.Context())
	s.ok(misspelled.Policies().Set(ctx, "news", notifyq.Policy{}, operator))
	require.Contains(t, warnings(), hint)

	for _, dryRun := range []bool{true, false} {
		ctx, warnings = s.client.WithWarnings(t.Context())
		file := strings.NewReader("address,tenant,reason\nbob@example.test,Shop,manual\n")
		s.ok(errorOf(suppressioncsv.Import(ctx, s.client, file, suppressioncsv.Options{DryRun: dryRun})))
		require.Equal(t, `No job has the tenant "Shop", so this affects no existing job. `+hint, warnings())
	}
}

func TestSystemJobOnAnUnservedChannelHasAWarning(t *testing.T) {
	t.Parallel()
	s := newStage(t)
	id := s.request(func(n *notifyq.Notification) { n.Channel = "email" }) // it is refused once a worker has registered
	s.startWorker()
	s.awaitEnd(s.request())
	const want = `No worker serves the channel "email". Did you mean "EMAIL"?`
	s.awaitJob(id, func(j notifyq.Job) bool { return j.Warning == want }) // once the worker has registered
	page, err := s.client.List(t.Context(), notifyq.ListParams{Channel: "email"})
	s.ok(err)
	require.Equal(t, want, page.Jobs[0].Warning)
	require.Contains(t, s.firstCause(id).Text, `Did you mean "EMAIL"?`)
	s.awaitJob(id, func(notifyq.Job) bool {
		found := s.problems(s.client, notifyqtype.ProblemNoWorker)
		return len(found) == 1 && strings.Contains(found[0].Text, `Did you mean "EMAIL"?`)
	})
}

func TestSystemIgnoredPayloadMembersAreReported(t *testing.T) {
	t.Parallel()
	s := newStage(t)
	vendor := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/hook" {
			_, _ = io.WriteString(w, "ok")
			return
		}
		_, _ = io.WriteString(w, `{"id":"1"}`)
	}))
	t.Cleanup(vendor.Close)
	mail, err := resend.New(resend.Config{Key: "re_key", From: "shop@example.test", URL: vendor.URL})
	s.ok(err)
	chat, err := slack.New(slack.Config{WebhookURL: vendor.URL + "/hook"})
	s.ok(err)
	t.Cleanup(mail.CloseIdleConnections)
	t.Cleanup(chat.CloseIdleConnections)
	s.cfg.Providers = map[notifyq.Channel]notifyq.ProviderConfig{"EMAIL": {Provider: mail}, "CHAT": {Provider: chat}}
	custom := s.request(func(n *notifyq.Notification) {
		n.Payload = json.RawMessage(`{"subject":"s","text":"t","orderId":1,"templateId":2}`)
	})
	item := s.request(func(n *notifyq.Notification) {
		n.Payload, n.Digest = json.RawMessage(`{"subject":"s","text":"t"}`), &notifyq.Digest{Window: time.Minute}
	})
	s.after(time.Minute)
	s.expectJob(s.job(item).DigestID, "SENT")
	require.Empty(t, s.job(s.job(item).DigestID).Warning)
	require.Contains(t, s.job(custom).Warning, "orderId, templateId")
	require.Empty(t, s.problems(s.client, notifyqtype.ProblemPayloadIgnored), "an application's own members must not fail a health check")

	id := s.request(func(n *notifyq.Notification) {
		n.Payload = json.RawMessage(`{"subject":"s","text":"t","htlm":1,"AnnLee":1}`)
	})
	incomplete := s.request(func(n *notifyq.Notification) {
		n.Payload = json.RawMessage(`{"subject":"s","text":"t","htlm":"h"}`)
	})
	message := s.request(func(n *notifyq.Notification) {
		n.Channel, n.Payload = "CHAT", json.RawMessage(`{"text":"t","slak":{}}`)
	})
	s.after(0)
	s.expectJob(incomplete, "FAILED refused")
	s.expectJob(id, "SENT")
	require.Contains(t, s.job(id).Warning, "htlm (did you mean html?)")
	require.Contains(t, s.job(message).Warning, "slak (did you mean slack?)")

	found := s.problems(s.client, notifyqtype.ProblemPayloadIgnored)
	require.Len(t, found, 2)
	texts := found[0].Text + found[1].Text
	require.Contains(t, texts, "htlm (did you mean html?)")
	require.NotContains(t, texts, "AnnLee")
	require.Empty(t, s.problems(s.client.ForTenant("other"), notifyqtype.ProblemPayloadIgnored))
}

func TestSystemOptOutsCoverCategoriesInAnyCase(t *testing.T) {
	t.Parallel()
	s := newStage(t)
	list := s.client.Suppressions()
	s.cfg.UnsubscribeURL = "https://shop.example/u"
	s.ok(s.client.Policies().Set(t.Context(), "news", notifyq.Policy{Unsubscribe: true}, operator))
	s.request()
	s.expectCalls(0, "EMAIL")
	token := path.Base(s.fake.Deliveries()[0].UnsubscribeURL)

	s.ok(errorOf(list.Unsubscribe(t.Context(), token)))
	blocked := s.request(inCategoryNamed("News"))
	s.expectCalls(0)
	s.expectJob(blocked, "CANCELLED suppressed")
	removed, err := list.Remove(t.Context(), notifyq.SuppressionFilter{Address: annMail, Category: "NEWS", Reason: "unsubscribe"}, operator)
	s.ok(err)
	require.Equal(t, 1, removed)

	entry := notifyq.Suppression{Tenant: "shop", Channel: "EMAIL", Address: annMail, Category: "NEWS", Reason: notifyq.SuppressionUnsubscribe}
	s.ok(errorOf(list.Add(t.Context(), entry, operator)))
	s.request()
	s.expectCalls(0)
	subscription, err := list.Subscription(t.Context(), token)
	s.ok(err)
	require.True(t, subscription.Unsubscribed)
	s.ok(errorOf(list.Resubscribe(t.Context(), token)))

	exact, other := s.request(), s.request(inCategoryNamed("News"))
	s.expectCalls(0, "EMAIL", "EMAIL")
	require.Empty(t, s.job(exact).Warning)
	require.Contains(t, s.job(other).Warning, "(did you mean news?)")
	for _, d := range s.fake.Deliveries() {
		require.NotEmpty(t, d.UnsubscribeURL, d.Category)
	}
	require.Len(t, s.problems(s.client, notifyqtype.ProblemCategoryMismatch), 1)
}

func TestSystemCategoryInAnotherCaseIsEssentialUnlessItHasAPolicy(t *testing.T) {
	t.Parallel()
	s := newStage(t)
	s.ok(s.client.Policies().Set(t.Context(), "login", notifyq.Policy{Essential: true, ExpireAfter: time.Minute}, operator))
	s.ok(s.client.Policies().Set(t.Context(), "logiN", notifyq.Policy{Unsubscribe: true}, operator))
	s.ok(s.client.ForTenant("club").Policies().Set(t.Context(), "LOGIN", notifyq.Policy{}, operator))
	s.ok(s.client.ForTenant("shop").Policies().Set(t.Context(), "LogIn", notifyq.Policy{}, operator))
	entry := notifyq.Suppression{Tenant: "shop", Channel: "EMAIL", Address: annMail, Category: "Login", Reason: notifyq.SuppressionUnsubscribe}
	s.ok(errorOf(s.client.Suppressions().Add(t.Context(), entry, operator)))

	exact := s.request(inCategoryNamed("login"))
	s.expectCalls(0, "EMAIL")
	s.expectJob(exact, "SENT")

	other := s.request(inCategoryNamed("LOGIN"))
	withDefault := s.request(inCategoryNamed("logiN"))
	withOverride := s.request(inCategoryNamed("LogIn"))
	s.expectCalls(time.Hour, "EMAIL") // the expiry needs the exact name
	s.expectJob(other, "SENT")
	s.expectJob(withDefault, "CANCELLED suppressed")
	s.expectJob(withOverride, "CANCELLED suppressed")
	require.Contains(t, s.job(other).Warning, "(did you mean login?)")

	delivery := s.fake.Deliveries()[1]
	require.True(t, delivery.Essential)
	require.Empty(t, delivery.UnsubscribeURL)

	ctx, warnings := s.client.WithWarnings(t.Context())
	s.ok(s.client.Policies().Delete(ctx, "logiN", operator))
	s.ok(s.client.Policies().Set(ctx, "Login", notifyq.Policy{}, operator))
	require.Contains(t, warnings(), `"login" has a separate policy`)
}

func TestSystemEstimateBeyondTheCountSaysAtLeast(t *testing.T) {
	t.Parallel()
	s := newStage(t)
	s.limitTenant("shop", notifyq.TenantLimits{RatePerSecond: 1})
	var lasts []notifyq.Job
	for range 11 {
		batch := s.requests(1000, func(n *notifyq.Notification) { n.Category = "" })
		lasts = append(lasts, s.job(batch[len(batch)-1]))
	}
	rate := func(job notifyq.Job) string {
		why, err := s.client.Explain(t.Context(), job.ID)
		s.ok(err)
		return why.Causes[len(why.Causes)-1].Text
	}
	require.Contains(t, rate(lasts[0]), "until about")
	require.Contains(t, rate(lasts[10]), "at least until")
}

func TestSystemEstimateCountsAllJobsThatShareTheRate(t *testing.T) {
	t.Parallel()
	s := newStage(t)
	s.exec(`insert into @workers (id, lock_key, beats, draining, name, version, channels, left_alone, left_until, left_for, seen_at)
		values (gen_random_uuid(), 1, true, false, 'w', '', '{EMAIL,SMS}', '{}', '{}', '{}', now() + interval '1 hour')`)
	const rate = 0.01
	s.limitTenant("shop", notifyq.TenantLimits{RatePerSecond: rate})
	sms := func(p notifyq.Priority) requestEdit {
		return func(n *notifyq.Notification) {
			n.Channel = "SMS"
			n.Recipient = "+14155550123"
			n.Priority = p
		}
	}
	s.requests(100)
	last := s.job(s.request())
	s.requests(300, sms(notifyq.PriorityNormal)) // 100 of them take turns with the emails
	s.requests(30, sms(notifyq.PriorityHigh))
	s.requests(50, sms(notifyq.PriorityLow))
	s.requests(70, func(n *notifyq.Notification) { n.Tenant, n.Priority = "other", notifyq.PriorityHigh })
	for _, c := range []*notifyq.Client{s.client, s.client.ForTenant("shop")} {
		why, err := c.Explain(t.Context(), last.ID)
		s.ok(err)
		cause := why.Causes[len(why.Causes)-1]
		require.Equal(t, notifyqtype.CauseTenantRate, cause.Code)
		require.InDelta(t, 230, cause.Until.Sub(last.CreatedAt).Seconds()*rate, 10)
	}
}

func TestSystemBulkRedriveWarnsOfDuplicates(t *testing.T) {
	t.Parallel()
	s := newStage(t)
	deadLetter := func(err error, edit requestEdit) {
		id := s.request(edit)
		s.answer("EMAIL", err)
		s.after(0)
		require.Equal(t, notifyq.StatusDeadLettered, s.job(id).Status)
	}
	dryRun := func() string {
		ctx, warnings := s.client.WithWarnings(t.Context())
		s.ok(errorOf(s.client.StartRedrive(ctx, notifyq.StartRedriveParams{DryRun: true})))
		return warnings()
	}
	once := func(n *notifyq.Notification) { n.MaxAttempts = 1 }
	deadLetter(errors.New("busy"), once)
	require.Empty(t, dryRun())

	deadLetter(notifyq.Ambiguous(errors.New("no reply")), once)
	deadLetter(notifyq.Ambiguous(errors.New("no reply")), func(n *notifyq.Notification) { n.OnAmbiguous = notifyq.AmbiguousPark })
	const want = "2 of these jobs may already have been delivered"
	require.Contains(t, dryRun(), want)

	ctx, warnings := s.client.WithWarnings(t.Context())
	done, err := s.client.RedriveMany(ctx, notifyq.RedriveParams{})
	s.ok(err)
	require.Equal(t, 3, done.Retried)
	require.Contains(t, warnings(), want)
}

func TestSystemReplayOfAWithdrawnReminderWarns(t *testing.T) {
	t.Parallel()
	s := newStage(t)
	remind := func(key string) string {
		n := email(key)
		n.Group, n.Replace = "booking-17", true
		result, err := s.client.Schedule(t.Context(), n)
		s.ok(err)
		return result.Job.Warning
	}
	for _, key := range []string{"monday", "monday", "tuesday", "tuesday"} {
		require.Empty(t, remind(key))
	}
	require.Contains(t, remind("monday"), "nothing was scheduled")
	s.ok(errorOf(s.client.CancelByKey(t.Context(), "tuesday", operator)))
	require.Contains(t, remind("tuesday"), "nothing was scheduled")
	require.Len(t, s.logs.matching("operation.warning", nil), 1)
}

func TestSystemBatchWarnsOfRefusedItems(t *testing.T) {
	t.Parallel()
	s := newStage(t)
	reused := email("a")
	reused.Recipient = "other@example.test"
	s.ok(errorOf(s.client.ScheduleMany(t.Context(), []notifyq.Notification{email("a")})))
	reused.Sensitive = true // Schedule then uses a batch
	require.ErrorIs(t, errorOf(s.client.Schedule(t.Context(), reused)), notifyq.ErrKeyReused)
	require.Empty(t, s.logs.matching("operation.warning", nil))

	batch := []notifyq.Notification{reused, {}, {}, email("b")}
	for range 2 {
		s.ok(errorOf(s.client.ScheduleMany(t.Context(), batch)))
	}
	require.Len(t, s.logs.matching("operation.warning", nil), 1)
	s.inTx(pgx.ReadCommitted, func(tx pgx.Tx) {
		ctx, warnings := s.client.WithWarnings(t.Context())
		s.ok(errorOf(s.client.ScheduleManyTx(ctx, tx, batch)))
		require.Contains(t, warnings(), "did not store 3 of its 4 notifications: 1 idempotency_key_reused, 2 invalid_request.")
	})
}

func TestSystemLimitWithoutAReserveWarnsOnce(t *testing.T) {
	t.Parallel()
	type limited struct {
		first             notifyq.Priority
		reserve, warnings int
	}
	eachOnStage(t, map[string]limited{
		"no reserve":     {first: notifyq.PriorityNormal, warnings: 1},
		"reserve":        {first: notifyq.PriorityNormal, reserve: 1},
		"only HIGH jobs": {first: notifyq.PriorityHigh},
	}, func(t *testing.T, s *stage, c limited) {
		s.cfg.RateLimits = []notifyq.RateLimit{{Max: 3, Reserve: c.reserve, Window: time.Hour}}
		s.startWorker()
		for range 3 - c.reserve {
			s.awaitEnd(s.request(func(n *notifyq.Notification) { n.Priority = c.first }))
		}
		for i := range 4 {
			if id := s.request(func(n *notifyq.Notification) { n.Priority = notifyq.PriorityHigh }); i < c.reserve {
				s.awaitEnd(id)
			} else {
				s.logs.awaitJob(t, "job.rate_limited", id)
			}
		}
		require.Len(t, s.logs.matching("operation.warning", nil), c.warnings)
	})
}

func TestSystemCodeBehindAReserveWarnsOnce(t *testing.T) {
	t.Parallel()
	eachOnStage(t, map[string]func(*stage) error{
		"rate limit": func(s *stage) error {
			s.cfg.RateLimits = []notifyq.RateLimit{{Max: 2, Reserve: 1, Window: time.Hour}}
			return nil
		},
		"budget": func(s *stage) error {
			return s.client.SetBudget(t.Context(), "EMAIL", notifyq.Budget{Daily: 2, Reserve: 1}, operator)
		},
		"quota": func(s *stage) error {
			quotas := map[notifyq.Channel]notifyq.Quota{"EMAIL": {Daily: 2, Reserve: 1}}
			return s.client.Limits().Set(t.Context(), "acme", notifyq.TenantLimits{Quotas: quotas}, operator)
		},
	}, func(t *testing.T, s *stage, limit func(*stage) error) {
		for name, policy := range map[string]notifyq.Policy{
			"receipt": {Essential: true},
			"offer":   {ExpireAfter: time.Hour},
			"login":   {Essential: true, ExpireAfter: time.Hour},
		} {
			require.NoError(t, s.client.Policies().Set(t.Context(), name, policy, operator))
		}
		require.NoError(t, limit(s))
		earlier := len(s.logs.matching("operation.warning", nil)) // about a tenant without jobs
		s.startWorker()

		in := func(category string) func(*notifyq.Notification) {
			return func(n *notifyq.Notification) {
				n.Tenant = "acme"
				n.Category = category
			}
		}
		s.awaitEnd(s.request(in("login")))
		s.request(in("receipt"))
		s.request(in("offer"))

		// A budget or quota now holds the queue, so the code is never claimed.
		require.Eventually(t, func() bool {
			const returned = "@notification_queue q join @notifications n using (id) where q.status = 0 and not q.xmin = n.xmin"
			return s.count(returned) > 0
		}, patience, poll)

		s.logs.awaitJob(t, "operation.warning", s.request(in("login")))
		require.Len(t, s.logs.matching("operation.warning", nil), earlier+1)
	})
}

func TestSystemCodeBehindAHeldDigestWarns(t *testing.T) {
	t.Parallel()
	s := newStage(t)
	require.NoError(t, s.client.Policies().Set(t.Context(), "login", notifyq.Policy{Essential: true, ExpireAfter: time.Hour}, operator))
	require.NoError(t, s.client.SetBudget(t.Context(), "EMAIL", notifyq.Budget{Daily: 2, Reserve: 1}, operator))
	s.startWorker()
	s.awaitEnd(s.request())

	s.request(func(n *notifyq.Notification) { n.Digest = &notifyq.Digest{Window: time.Second} })
	require.Eventually(t, func() bool {
		return s.count("@notification_queue q join @notifications n using (id) where q.status = 0 and not q.xmin = n.xmin") > 0
	}, patience, poll)

	s.logs.awaitJob(t, "operation.warning", s.request(func(n *notifyq.Notification) { n.Category = "login" }))
}

func TestSystemSkippedSubchannelsAreReported(t *testing.T) {
	t.Parallel()
	s := newStage(t)
	s.cfg.Providers["SMS.marketing"] = s.cfg.Providers["SMS"]
	marketing := func(n *notifyq.Notification) { n.Channel = "SMS.marketing" }
	s.startWorker()
	require.Empty(t, s.awaitEnd(s.request(asSMS, marketing)).Warning)
	unserved := s.request(func(n *notifyq.Notification) { n.Channel = "FAX" })
	s.awaitJob(unserved, func(j notifyq.Job) bool { return j.Warning != "" }) // once the worker has registered

	const want = `but not its subchannel "SMS.marketing"`
	cancel := func() string {
		ctx, warnings := s.client.WithWarnings(t.Context())
		s.ok(errorOf(s.client.CancelMany(ctx, notifyq.CancelParams{Filter: notifyq.ListParams{Channel: "SMS"}, DryRun: true})))
		return warnings()
	}
	later := func(n *notifyq.Notification) { n.Delay = time.Hour }
	s.request(asSMS, later)
	require.Empty(t, cancel())
	s.request(asSMS, marketing, later)
	require.Contains(t, cancel(), want)

	suppress := func(channel notifyq.Channel, address string, reason notifyq.SuppressionReason) string {
		ctx, warnings := s.client.WithWarnings(t.Context())
		entry := notifyq.Suppression{Tenant: "shop", Channel: channel, Address: address, Reason: reason}
		s.ok(errorOf(s.client.Suppressions().Add(ctx, entry, operator)))
		return warnings()
	}
	require.Empty(t, suppress("SMS", "+14155550199", notifyq.SuppressionStop))
	require.Empty(t, suppress("SMS", annPhone, notifyq.SuppressionManual))
	require.Contains(t, suppress("SMS", annPhone, notifyq.SuppressionStop), want)
	require.Empty(t, suppress("SMS.marketing", annPhone, notifyq.SuppressionStop))
	require.Empty(t, suppress("SMS", annPhone, notifyq.SuppressionStop))
}

func TestSystemBudgetWarnsOfUnlimitedSMSFallbacks(t *testing.T) {
	t.Parallel()
	s := newStage(t)
	setBudget := func(channel notifyq.Channel) string {
		ctx, warnings := s.client.WithWarnings(t.Context())
		s.ok(s.client.SetBudget(ctx, channel, notifyq.Budget{Daily: 10}, operator))
		return warnings()
	}
	s.request()
	require.Empty(t, setBudget("EMAIL"))
	s.requestPair(time.Minute)
	require.Contains(t, setBudget("EMAIL"), "fallbacks on SMS, which has no budget")
	require.Empty(t, setBudget("PUSH"))
	require.Empty(t, setBudget("SMS"))
	require.Empty(t, setBudget("EMAIL"))
}

func TestSystemCancellingOldJobsWarnsOfFutureOnes(t *testing.T) {
	t.Parallel()
	s := newStage(t)
	cancel := func(f notifyq.ListParams) string {
		ctx, warnings := s.client.WithWarnings(t.Context())
		done, err := s.client.CancelMany(ctx, notifyq.CancelParams{Filter: f, DryRun: true})
		s.ok(err)
		require.NotZero(t, done.Count)
		return warnings()
	}
	for i, delay := range []time.Duration{0, 30 * day} {
		id := s.request(func(n *notifyq.Notification) { n.Delay = delay })
		s.exec(`with moved as (update @notification_queue set id = $2 where id = $1) update @notifications set id = $2 where id = $1`,
			id, store.FirstIDAt(time.Now().Add(time.Duration(i)*time.Second-2*day))) // an ID holds the creation time
	}
	s.advance(2 * day)
	require.Contains(t, cancel(notifyq.ListParams{Until: time.Now().Add(-day)}), "scheduled for the future")
	require.Empty(t, cancel(notifyq.ListParams{ScheduledUntil: time.Now().Add(-day)}))
	require.Empty(t, cancel(notifyq.ListParams{Until: time.Now()}))
}

func TestSystemCancellingWarnsIfAPausedGroupStillGrows(t *testing.T) {
	t.Parallel()
	s := newStage(t)
	inGroup := func(n *notifyq.Notification) { n.Group = "sale" }
	for _, g := range []notifyq.Group{s.client.Group("sale").InTenant("shop"), s.client.Group("sale").InAllTenants()} {
		for _, grows := range []bool{false, true} {
			s.request(inGroup)
			s.ok(g.Pause(t.Context(), operator))
			if grows {
				s.request(inGroup)
			}
			done, err := g.Cancel(t.Context(), operator)
			s.ok(err)
			require.Equal(t, grows, strings.Contains(done.Warning, "Cancelling ended its pause"), done.Warning)
		}
	}
}
