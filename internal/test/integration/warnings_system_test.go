package integration

import (
	"encoding/json"
	"io"
	"net/http"
	"net/http/httptest"
	"path"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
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
	s.startWorker()
	s.awaitEnd(s.request())
	id := s.request(func(n *notifyq.Notification) { n.Channel = "email" })
	const want = `No worker serves the channel "email". Did you mean "EMAIL"?`
	s.awaitJob(id, func(j notifyq.Job) bool { return j.Warning == want }) // once the worker has registered
	page, err := s.client.List(t.Context(), notifyq.ListParams{Channel: "email"})
	s.ok(err)
	require.Equal(t, want, page.Jobs[0].Warning)
	require.Contains(t, s.firstCause(id).Text, `Did you mean "EMAIL"?`)
	s.awaitJob(id, func(notifyq.Job) bool {
		found := s.problems(s.client, notifyq.ProblemNoWorker)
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
	require.Empty(t, s.problems(s.client, notifyq.ProblemPayloadIgnored), "an application's own members must not fail a health check")

	id := s.request(func(n *notifyq.Notification) {
		n.Payload = json.RawMessage(`{"subject":"s","text":"t","htlm":"h","AnnLee":1}`)
	})
	message := s.request(func(n *notifyq.Notification) {
		n.Channel, n.Payload = "CHAT", json.RawMessage(`{"text":"t","slak":{}}`)
	})
	s.after(0)
	s.expectJob(id, "SENT")
	require.Contains(t, s.job(id).Warning, "htlm (did you mean html?)")
	require.Contains(t, s.job(message).Warning, "slak (did you mean slack?)")

	found := s.problems(s.client, notifyq.ProblemPayloadIgnored)
	require.Len(t, found, 2)
	texts := found[0].Text + found[1].Text
	require.Contains(t, texts, "htlm (did you mean html?)")
	require.NotContains(t, texts, "AnnLee")
	require.Empty(t, s.problems(s.client.ForTenant("other"), notifyq.ProblemPayloadIgnored))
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
	removed, err := list.Remove(t.Context(), notifyq.SuppressionFilter{Address: annMail, Category: "NEWS"}, operator)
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
	require.Len(t, s.problems(s.client, notifyq.ProblemCategoryMismatch), 1)
}

func TestSystemOnlyTheExactCategoryIsEssential(t *testing.T) {
	t.Parallel()
	s := newStage(t)
	s.ok(s.client.Policies().Set(t.Context(), "login", notifyq.Policy{Essential: true}, operator))
	entry := notifyq.Suppression{Tenant: "shop", Channel: "EMAIL", Address: annMail, Category: "Login", Reason: notifyq.SuppressionUnsubscribe}
	s.ok(errorOf(s.client.Suppressions().Add(t.Context(), entry, operator)))
	essential, other := s.request(inCategoryNamed("login")), s.request(inCategoryNamed("LOGIN"))
	s.expectCalls(0, "EMAIL")
	s.expectJob(essential, "SENT")
	s.expectJob(other, "CANCELLED suppressed")

	ctx, warnings := s.client.WithWarnings(t.Context())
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
		return func(n *notifyq.Notification) { n.Channel, n.Recipient, n.Priority = "SMS", "+14155550123", p }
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
		require.Equal(t, notifyq.CauseTenantRate, cause.Code)
		require.InDelta(t, 230, cause.Until.Sub(last.CreatedAt).Seconds()*rate, 10)
	}
}
