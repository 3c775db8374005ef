package integration

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/policy/category"
	"github.com/notifyq/notifyq/internal/store"
	"github.com/notifyq/notifyq/notifyqtype"
	"github.com/notifyq/notifyq/unsubscribe"
)

func forTenant(name string) requestEdit { return func(n *notifyq.Notification) { n.Tenant = name } }

func inCategoryNamed(name string) requestEdit {
	return func(n *notifyq.Notification) { n.Category = name }
}

// sent returns a job that has been sent.
func (s *stage) sent(edits ...requestEdit) uuid.UUID {
	s.t.Helper()
	id := s.request(edits...)
	s.end(notifyq.StatusSent, "", id)
	return id
}

// expectEntries requires the suppression list, as tenant/category/reason.
func (s *stage) expectEntries(want ...string) {
	s.t.Helper()
	require.ElementsMatch(s.t, want, one[[]string](s.bundle, `select array(select concat_ws('/', coalesce(tenant, '*'), category, reason) from @suppressions)`))
}

// annReport is about Ann's email address, and occurred some minutes ago.
func annReport(job uuid.UUID, kind notifyq.ReportKind, list string, minutesAgo time.Duration) notifyq.Report {
	r := reportOf(job, kind)
	r.Address = annMail
	r.List = list
	r.At = time.Now().Add(-minutesAgo * time.Minute)
	return r
}

func (s *stage) problemCodes(c *notifyq.Client) (codes []notifyq.ProblemCode) {
	s.t.Helper()
	health, err := c.Health(s.t.Context(), notifyq.HealthParams{Timeout: patience})
	s.ok(err)
	for _, p := range health.Problems {
		codes = append(codes, p.Code)
	}
	return codes
}

func TestSystemLeavingAListBlocksOnlyItsCategory(t *testing.T) {
	t.Parallel()
	s := newStage(t)
	s.client = s.newClient(s.Pool, notifyq.ClientConfig{ReportEvents: true})
	s.recordReports(annReport(uuid.Nil, notifyq.ReportUnsubscribed, "another application's", 9))
	s.recordReports(annReport(s.sent(), notifyq.ReportUnsubscribed, "news", 9))
	news, invoice := s.request(), s.request(inCategoryNamed("invoice"))
	s.expectCalls(0, "EMAIL")
	require.Equal(t, notifyq.ReasonSuppressed, s.job(news).Reason)
	require.Equal(t, notifyq.StatusSent, s.job(invoice).Status)

	s.recordReports(annReport(uuid.Nil, notifyq.ReportResubscribed, "news", 0))
	s.request()
	s.expectCalls(0, "EMAIL")
	require.Equal(t, 1, s.count(`@outbox_events where topic = $1 and tenant = 'shop' and category = 'news'`, notifyq.TopicSuppressionRemoved))

	s.recordReports(annReport(news, notifyq.ReportUnsubscribed, "", 0))
	s.expectEntries("shop//unsubscribe")
}

func TestSystemResubscribingLiftsOnlyItsOwnEarlierOptOut(t *testing.T) {
	t.Parallel()
	type event struct {
		kind       notifyq.ReportKind
		list       string
		minutesAgo time.Duration
	}
	const out, in = notifyq.ReportUnsubscribed, notifyq.ReportResubscribed
	type history struct {
		events  []event
		blocked bool
	}
	eachOnStage(t, map[string]history{
		"later":         {[]event{{out, "a", 9}, {in, "a", 5}}, false},
		"earlier":       {[]event{{out, "a", 5}, {in, "a", 9}}, true},
		"left again":    {[]event{{out, "a", 9}, {in, "a", 5}, {out, "a", 2}}, true},
		"another list":  {[]event{{out, "a", 9}, {in, "b", 5}}, true},
		"two lists":     {[]event{{out, "a", 9}, {out, "b", 8}, {in, "a", 5}}, true},
		"all mail":      {[]event{{out, "", 9}, {in, "a", 5}}, true},
		"back for mail": {[]event{{out, "", 9}, {in, "", 5}}, false},
	}, func(t *testing.T, s *stage, c history) {
		t.Helper()
		for shift := range 2 * len(c.events) { // every order of arrival, separately and in one call
			for _, size := range []int{1, 10} {
				s.exec(`with r as (delete from @delivery_reports) delete from @suppressions`)
				job, i := s.sent(), shift%len(c.events)
				var reports []notifyq.Report
				for _, e := range slices.Concat(c.events[i:], c.events[:i]) {
					reports = append(reports, annReport(job, e.kind, e.list, e.minutesAgo))
				}
				if shift >= len(c.events) {
					slices.Reverse(reports)
				}
				for batch := range slices.Chunk(reports, size) {
					s.recordReports(batch...)
				}
				require.Equal(t, c.blocked, s.count("@suppressions") > 0, "order %d in batches of %d", shift, size)
			}
		}
	})
}

func TestSystemResubscribingKeepsAnOptOutThatWasAlsoMadeElsewhere(t *testing.T) {
	t.Parallel()
	s := newStage(t)
	s.recordReports(annReport(s.sent(), notifyq.ReportUnsubscribed, "news", 9))
	own := notifyq.Suppression{Tenant: "shop", Channel: "EMAIL", Address: annMail, Category: "news", Reason: notifyq.SuppressionUnsubscribe}
	s.ok(errorOf(s.client.Suppressions().Add(t.Context(), own, operator)))
	s.recordReports(annReport(uuid.Nil, notifyq.ReportResubscribed, "news", 0))
	s.expectEntries("shop/news/unsubscribe")
}

func TestSystemReportFindsTheOwnerOfADeletedJob(t *testing.T) {
	t.Parallel()
	s := newStage(t)
	recent, ancient := s.age(s.sent(), 2*day, 2*day), s.age(s.sent(), 91*day, 91*day)
	s.ok(errorOf(s.store.PruneJobs(t.Context(), s.Pool, uuid.Nil, day, 10)))
	s.ok(errorOf(s.store.PruneOwners(t.Context(), s.Pool, uuid.Nil, store.OwnerRetention, 10)))
	require.Zero(t, s.count("@notifications")+s.count("@job_owners where id = $1", ancient))

	complaint := annReport(recent, notifyq.ReportComplained, "", 0)
	done, err := s.client.ForTenant("other").RecordReports(t.Context(), []notifyq.Report{complaint})
	require.NoError(t, err)
	require.Equal(t, 1, done.Ignored)
	s.recordReports(complaint, annReport(recent, notifyq.ReportUnsubscribed, "news", 0))
	s.expectEntries("shop//complaint", "shop/news/unsubscribe")
}

func TestSystemReportFindsItsOwnJobAmongEqualProviderIDs(t *testing.T) {
	t.Parallel()
	const ben = "ben@example.test"
	type source struct{ provider, address, wantTenant, wantEntry string }
	eachOnStage(t, map[string]source{
		"by provider":     {"gateway-a", annMail, "a", "a//bounce"},
		"by address":      {"generic", ben, "c", "c//bounce"},
		"ambiguous":       {"generic", annMail, "", "a//bounce b//bounce"},
		"another address": {"generic", "cy@example.test", "", "*//bounce"},
	}, func(t *testing.T, s *stage, c source) {
		t.Helper()
		s.sent(forTenant("a"))
		s.sent(forTenant("b"))
		s.sent(forTenant("c"), func(n *notifyq.Notification) { n.Recipient = ben })
		s.exec(`update @notification_outcomes set provider_id = '1', provider = 'gateway-' || tenant`)
		s.recordReports(notifyq.Report{Provider: c.provider, Kind: notifyq.ReportBounced, ProviderID: "1", Address: c.address, Channel: "EMAIL"})
		require.Equal(t, c.wantTenant, one[string](s.bundle, `select coalesce(string_agg(tenant, ' '), '') from @notifications where delivery_state is not null`))
		s.expectEntries(strings.Fields(c.wantEntry)...)
	})
}

func TestSystemEarlyReportBlocksOnlyTheTenantInFlight(t *testing.T) {
	t.Parallel()
	eachOnStage(t, map[string]string{"m-1": "shop//bounce", "m-2": "*//bounce"}, func(t *testing.T, s *stage, want string) {
		t.Helper()
		s.client = s.newClient(s.Pool, notifyq.ClientConfig{ReportEvents: true})
		early, meanwhile := annReport(uuid.Nil, notifyq.ReportBounced, "", 0), make(chan []notifyq.Suppression, 1)
		early.ProviderID = "m-1"
		s.cfg.Providers["EMAIL"] = notifyq.ProviderConfig{Provider: notifyq.ProviderFunc(func(ctx context.Context, _ notifyq.Delivery) (notifyq.Receipt, error) {
			_, err := s.client.RecordReports(ctx, []notifyq.Report{early})
			entries, _, _ := s.client.Suppressions().List(ctx, notifyq.SuppressionFilter{}, 0, "")
			meanwhile <- entries
			return notifyq.Receipt{ProviderID: t.Name()[len(t.Name())-3:]}, err
		})}
		s.startWorker()
		s.awaitEnd(s.request())
		entries := <-meanwhile
		require.Len(t, entries, 1)
		require.Equal(t, "shop", entries[0].Tenant)

		s.exec(`update @delivery_reports set received_at = received_at - interval '11 minutes'`)
		require.Eventually(t, func() bool { return s.count("@delivery_reports where recheck_at is not null") == 0 }, patience, 20*time.Millisecond)
		s.expectEntries(want)
		require.Equal(t, 1, s.count(`@outbox_events where topic = $1`, notifyq.TopicSuppressionAdded))
	})
}

func TestSystemStartRemovesOnlyItsOwnTenantsStop(t *testing.T) {
	t.Parallel()
	s := newStage(t)
	a, b := s.sent(asSMS, forTenant("a")), s.sent(asSMS, forTenant("b"))
	s.recordReports(reportOf(a, notifyq.ReportStopped), reportOf(b, notifyq.ReportStopped))
	s.recordReports(reportOf(a, notifyq.ReportRestarted))
	s.expectEntries("b//stop")
}

func TestSystemStopBlocksANumberInNationalForm(t *testing.T) {
	t.Parallel()
	s := newStage(t)
	id := s.request(asSMS, func(n *notifyq.Notification) { n.Recipient = "(202) 555-0100" }) // unconverted, as from SQL
	s.suppress("SMS", "+12025550100", notifyq.SuppressionStop)
	s.client = s.newClient(s.Pool, notifyq.ClientConfig{Recipients: map[notifyq.Channel]func(string) (string, error){
		"SMS": func(number string) (string, error) {
			return "+1" + strings.NewReplacer("(", "", ") ", "", "-", "").Replace(number), nil
		},
	}})
	s.startWorker()
	require.Equal(t, notifyq.ReasonSuppressed, s.awaitEnd(id).Reason)
}

func TestSystemUnreachablePhoneIsSuppressedOnlyAfterDays(t *testing.T) {
	t.Parallel()
	s := newStage(t)
	reportAt := func(hoursAgo time.Duration, kind notifyq.ReportKind, edits ...requestEdit) {
		r := reportOf(s.sent(append(edits, asSMS)...), kind)
		r.At, r.SuppressFor = time.Now().Add(-hoursAgo*time.Hour), 30*day
		s.recordReports(r)
	}
	reportAt(200, notifyq.ReportSoftBounced)
	reportAt(100, notifyq.ReportDelivered)
	reportAt(90, notifyq.ReportSoftBounced, forTenant("other"))
	for _, hoursAgo := range []time.Duration{60, 59, 58, 20} {
		reportAt(hoursAgo, notifyq.ReportSoftBounced)
	}
	s.expectEntries()
	reportAt(0, notifyq.ReportSoftBounced)
	s.expectEntries("shop//bounce")
}

func TestSystemCallersHardBounceIsSoftIfItNamesAnotherCause(t *testing.T) {
	t.Parallel()
	s := newStage(t)
	bounce := func(code, detail string) {
		r := reportOf(s.sent(), notifyq.ReportBounced)
		r.Code, r.Detail = code, detail
		s.recordReports(r)
	}
	bounce("5.1.1", "552 Recipient overquota")
	bounce("", "554 Message not allowed")
	bounce("5.2.2", "")
	s.expectEntries()
	bounce("42", "")
	s.expectEntries("shop//bounce")
}

func TestSystemHealthWarnsWhileReportsAreRejected(t *testing.T) {
	t.Parallel()
	s := newStage(t)
	shop := s.client.ForTenant("shop")
	s.ok(shop.RecordReportAuth(t.Context(), "postmark", false))
	version := one[string](s.bundle, `select xmin::text from @report_rejections`)
	s.ok(shop.RecordReportAuth(t.Context(), "postmark", false))
	require.Equal(t, version, one[string](s.bundle, `select xmin::text from @report_rejections`), "one write a minute")
	s.ok(shop.RecordReportAuth(t.Context(), "ses", true))
	require.Contains(t, s.problemCodes(s.client), notifyqtype.ProblemReportsRejected)
	require.Contains(t, s.problemCodes(shop), notifyqtype.ProblemReportsRejected)
	require.Empty(t, s.problemCodes(s.client.ForTenant("other")))
	s.ok(shop.RecordReportAuth(t.Context(), "postmark", true))
	require.Empty(t, s.problemCodes(shop))

	s.ok(shop.RecordReportAuth(t.Context(), "postmark", false))
	s.exec(`update @report_rejections set last_at = last_at - interval '25 hours'`)
	require.Empty(t, s.problemCodes(shop))
	s.ok(errorOf(s.store.PruneRejections(t.Context(), s.Pool, 10)))
	require.Zero(t, s.count("@report_rejections"))
}

func TestSystemPlaceholderIsFilledEscapedOrReported(t *testing.T) {
	t.Parallel()
	s := newStage(t)
	s.cfg.UnsubscribeURL = "https://shop.example/unsubscribe"
	s.ok(s.client.Policies().Set(t.Context(), "news", notifyq.Policy{Unsubscribe: true}, operator))
	comment := `<img src="https://x.test/?%7B%7Bunsubscribe_url%7D%7D"> {{unsubscribe_url}}`
	withLink := func(n *notifyq.Notification) {
		n.Payload, _ = json.Marshal(map[string]string{"html": unsubscribe.Escape(comment) + `<a href="%7b%7b%20unsubscribe_url%20%7d%7d">`})
	}
	linked := s.request(withLink)
	s.expectCalls(0, "EMAIL")
	d := s.fake.Deliveries()[0]
	require.Equal(t, 1, strings.Count(string(d.Payload), d.UnsubscribeURL))
	require.Contains(t, string(d.Payload), `href=\"`+d.UnsubscribeURL)
	require.Empty(t, s.job(linked).Warning)
	require.NotContains(t, s.problemCodes(s.client), notifyqtype.ProblemLinkMissing)

	unlinked := s.request(withLink, inCategoryNamed("")) // no policy could ever release it
	s.expectCalls(0, "EMAIL")
	require.Equal(t, store.WarningNoLink, s.job(unlinked).Warning)
	require.Contains(t, s.problemCodes(s.client), notifyqtype.ProblemLinkMissing)
}

func withPlaceholder(n *notifyq.Notification) {
	n.Payload = []byte(`{"subject":"Hello","text":"Stop: {{unsubscribe_url}}.","html":"<a href='{{unsubscribe_url}}'>"}`)
}

func TestSystemPlaceholderWaitsForALink(t *testing.T) {
	t.Parallel()
	eachOnStage(t, map[string]func(*stage){
		"plain": func(s *stage) { s.request(withPlaceholder) },
		"policy without links": func(s *stage) {
			s.ok(s.client.Policies().Set(s.t.Context(), "news", notifyq.Policy{ExpireAfter: 24 * time.Hour}, operator))
			s.request(withPlaceholder)
		},
		"large": func(s *stage) {
			s.request(func(n *notifyq.Notification) {
				n.Payload = []byte(`{"subject":"Hello","html":"` + strings.Repeat("a", 200_000) + `<a href='{{unsubscribe_url}}'>"}`)
			})
		},
		"added by Prepare": func(s *stage) {
			s.cfg.Prepare = func(_ context.Context, d *notifyq.Delivery) error {
				d.Payload = []byte(`{"subject":"Hello","html":"<a href='{{unsubscribe_url}}'>"}`)
				return nil
			}
			s.request()
		},
		"digest": func(s *stage) {
			s.requests(2, withPlaceholder, func(n *notifyq.Notification) { n.Digest = &notifyq.Digest{Key: "k", Window: time.Minute} })
		},
	}, func(t *testing.T, s *stage, schedule func(*stage)) {
		s.cfg.UnsubscribeURL = "https://shop.example/unsubscribe"
		schedule(s)
		s.expectCalls(2 * time.Minute)
		s.expectCalls(2 * time.Minute)
		require.Contains(t, s.problemCodes(s.client.ForTenant("shop")), notifyqtype.ProblemLinkMissing)
		require.NotContains(t, s.problemCodes(s.client.ForTenant("other")), notifyqtype.ProblemLinkMissing)
		woken, err := new(category.Sweep).Step(t.Context(), s.store, s.Pool)
		require.NoError(t, err)
		require.Zero(t, woken, "the policy has not changed")

		s.ok(s.client.Policies().Set(t.Context(), "news", notifyq.Policy{Unsubscribe: true}, operator))
		s.expectCalls(0, "EMAIL")
		d := s.fake.Deliveries()[0]
		require.Equal(t, 1, d.Attempt)
		require.Contains(t, string(d.Payload), s.cfg.UnsubscribeURL)
		require.NotContains(t, s.problemCodes(s.client), notifyqtype.ProblemLinkMissing)
	})
}

func TestSystemPlaceholderWaitIsExplained(t *testing.T) {
	t.Parallel()
	s := newStage(t)
	s.cfg.UnsubscribeURL = "https://shop.example/unsubscribe"
	id := s.request(withPlaceholder)
	s.expectCalls(0)
	explained, err := s.client.Explain(t.Context(), id)
	require.NoError(t, err)
	require.Contains(t, fmt.Sprint(explained.Causes), "unsubscribe placeholder")
	require.Contains(t, s.problemCodes(s.client), notifyqtype.ProblemLinkMissing)
}

func TestSystemPlaceholderDoesNotHoldWhatNeedsNoLink(t *testing.T) {
	t.Parallel()
	eachOnStage(t, map[string]func(*stage){
		"essential": func(s *stage) {
			s.ok(s.client.Policies().Set(s.t.Context(), "news", notifyq.Policy{Essential: true}, operator))
			s.request(withPlaceholder)
		},
		"sensitive": func(s *stage) {
			s.request(withPlaceholder, func(n *notifyq.Notification) { n.Sensitive, n.ExpiresAt = true, time.Now().Add(time.Hour) })
		},
		"replaced by Prepare": func(s *stage) {
			s.cfg.Prepare = func(_ context.Context, d *notifyq.Delivery) error {
				d.Payload = []byte(strings.ReplaceAll(string(d.Payload), "{{unsubscribe_url}}", ""))
				return nil
			}
			s.request(withPlaceholder)
		},
	}, func(t *testing.T, s *stage, schedule func(*stage)) {
		schedule(s)
		s.expectCalls(0, "EMAIL")
		require.JSONEq(t, `{"subject":"Hello","text":"Stop: .","html":"<a href=''>"}`, string(s.fake.Deliveries()[0].Payload))
	})
}

func TestSystemLateOptOutAndItsUndoPublishEvents(t *testing.T) {
	t.Parallel()
	s := newStage(t)
	s.cfg.UnsubscribeURL = "https://shop.example/u"
	s.ok(s.client.Policies().Set(t.Context(), "news", notifyq.Policy{Unsubscribe: true}, operator))
	id := s.request()
	s.expectCalls(0, "EMAIL")
	s.age(id, 2*day, 2*day)
	s.ok(errorOf(s.store.PruneJobs(t.Context(), s.Pool, uuid.Nil, day, 10)))

	list := s.newClient(s.Pool, notifyq.ClientConfig{ReportEvents: true}).Suppressions()
	token := strings.TrimPrefix(s.fake.Deliveries()[0].UnsubscribeURL, s.cfg.UnsubscribeURL+"/")
	s.ok(errorOf(list.Unsubscribe(t.Context(), token)))
	s.ok(errorOf(list.Resubscribe(t.Context(), token)))
	require.Equal(t, []string{notifyq.TopicSuppressionAdded, notifyq.TopicSuppressionRemoved}, one[[]string](s.bundle, `
		select array_agg(topic order by id) from @outbox_events, convert_from(body, 'UTF8') text
		 where text::jsonb ->> 'jobId' = $1 and text::jsonb -> 'address' is null`, id.String()))
}

func TestSystemMailThatPassesATenantlessSuppressionIsLogged(t *testing.T) {
	t.Parallel()
	s := newStage(t)
	for _, unrelated := range []notifyq.Suppression{{Tenant: "other"}, {JobID: uuid.New()}, {Category: "invoice"}} {
		unrelated.Channel = "EMAIL"
		unrelated.Address = annMail
		unrelated.Reason = notifyq.SuppressionBounce
		s.ok(errorOf(s.client.Suppressions().Add(t.Context(), unrelated, operator)))
	}
	s.request()
	s.expectCalls(0, "EMAIL")
	require.Empty(t, s.logs.matching("suppression.not_applied", nil))

	entry, err := s.client.Suppressions().Add(t.Context(), notifyq.Suppression{Channel: "EMAIL", Address: annMail}, operator)
	require.NoError(t, err)
	id := s.request()
	s.expectCalls(0, "EMAIL")
	logged := s.logs.matching("suppression.not_applied", nil)
	require.NotEmpty(t, logged)
	require.Equal(t, entry.ID, logged[0].attrs["suppressionId"])
	require.Empty(t, s.job(id).Warning, "the tenant must not learn of the entry")
	require.NotContains(t, s.logs.written(), annMail)
}
