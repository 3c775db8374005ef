package integration

import (
	"fmt"
	"slices"
	"testing"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/store"
	"github.com/notifyq/notifyq/notifyqtype"
)

func mailOf(tenant, group, category string) func(*notifyq.Notification) {
	return func(n *notifyq.Notification) {
		n.Tenant = tenant
		n.Group = group
		n.Category = category
	}
}

func (b *bundle) sentMail(n int, edit ...func(*notifyq.Notification)) []uuid.UUID {
	b.t.Helper()
	ids := b.scheduleMany(n, edit...)
	b.end(notifyq.StatusSent, "", ids...)
	return ids
}

func (b *bundle) reportEach(kind notifyq.ReportKind, ids ...uuid.UUID) {
	b.t.Helper()
	var reports []notifyq.Report
	for _, id := range ids {
		reports = append(reports, reportOf(id, kind))
	}
	b.recordReports(reports...)
}

func (b *bundle) alarms(c *notifyq.Client) (texts []string) {
	b.t.Helper()
	h, err := c.Health(b.t.Context(), notifyq.HealthParams{Timeout: patience})
	require.NoError(b.t, err)
	require.Empty(b.t, h.Unchecked)
	for _, p := range h.Problems {
		if p.Code == notifyqtype.ProblemBounceRate || p.Code == notifyqtype.ProblemComplaintRate {
			texts = append(texts, p.Text)
		}
	}
	return texts
}

func TestSystemDeliverabilityCountsEachJobOnce(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	ids := b.sentMail(8, mailOf("acme", "spring", "news"))
	b.reportEach(notifyq.ReportBounced, ids[0], ids[0])
	b.reportEach(notifyq.ReportSoftBounced, ids[0], ids[1])
	b.reportEach(notifyq.ReportComplained, ids[2])
	b.reportEach(notifyq.ReportDelivered, ids[0], ids[2], ids[3], ids[3])
	b.reportEach(notifyq.ReportDropped, ids[4])
	b.recordReports(reportAbout(ids[5], notifyq.ReportBounced, "cc@example.test"), reportAbout(uuid.Nil, notifyq.ReportBounced, "x@example.test"))
	b.scheduleMany(2, mailOf("acme", "spring", "news"))
	b.sentMail(2, mailOf("acme", "", "codes"))
	b.sentMail(1, mailOf("", "spring", ""))
	count := func(c *notifyq.Client, p notifyq.DeliverabilityParams) []notifyq.DeliverabilityCounts {
		page, err := c.Deliverability(t.Context(), p)
		require.NoError(t, err)
		require.Empty(t, page.Next)
		return page.Items
	}
	spring := notifyq.DeliverabilityCounts{Tenant: "acme", Channel: "EMAIL", Sent: 8, Delivered: 1, Bounced: 2, HardBounced: 1, Complained: 1, Dropped: 1}
	ownerless := notifyq.DeliverabilityCounts{Channel: "EMAIL", Sent: 1}
	require.InDelta(t, 0.125, spring.BounceRate(), 0)
	require.Equal(t, []notifyq.DeliverabilityCounts{spring, ownerless}, count(b.client, notifyq.DeliverabilityParams{Group: "spring"}))
	require.Equal(t, []notifyq.DeliverabilityCounts{spring}, count(b.client, notifyq.DeliverabilityParams{Category: "news"}))
	require.Equal(t, []notifyq.DeliverabilityCounts{spring}, count(b.client.ForTenant("acme"), notifyq.DeliverabilityParams{Group: "spring"}))
	require.Equal(t, []notifyq.DeliverabilityCounts{ownerless}, count(b.client.ForTenant(""), notifyq.DeliverabilityParams{}))
	require.Empty(t, count(b.client, notifyq.DeliverabilityParams{Channel: "SMS"}))
	spring.Group, spring.Category = "spring", "news"
	require.Equal(t, []notifyq.DeliverabilityCounts{spring, {Tenant: "acme", Channel: "EMAIL", Category: "codes", Sent: 2}},
		count(b.client, notifyq.DeliverabilityParams{Tenant: "acme", ByGroup: true, ByCategory: true}))
	for _, p := range []notifyq.DeliverabilityParams{{Tenant: "bolt"}, {Category: "a b"}, {Cursor: "x"}} {
		_, err := b.client.ForTenant("acme").Deliverability(t.Context(), p)
		require.ErrorIs(t, err, notifyq.ErrInvalid)
	}

	for p, want := range map[notifyq.ListParams]int{
		{DeliveryState: "bounced"}: 2, {DeliveryState: "bounced", Status: "SENT"}: 2, {DeliveryState: "bounced", Category: "codes"}: 0,
		{Category: "news", Status: "PENDING", Limit: 2}: 2, {Category: "codes", Recipient: "u@example.test", Limit: 2}: 2,
		{DeliveryState: "bounced", Search: ids[3].String()}: 0, {DeliveryState: "complained", Tenant: "acme", Group: "spring"}: 1,
	} {
		page, err := b.client.List(t.Context(), p)
		require.NoError(t, err)
		require.Len(t, page.Jobs, want, "%+v", p)
	}
	b.scheduleMany(1, mailOf("acme", "", "codes"))
	for want, p := range []notifyq.ListParams{{DeliveryState: "bounced"}, {Category: "codes"}, {Category: "news"}} {
		done, err := b.client.CancelMany(t.Context(), notifyq.CancelParams{Filter: p, Operation: notifyq.Operation{Actor: "ann"}})
		require.NoError(t, err)
		require.Equal(t, want, done.Count)
	}
	_, err := b.client.List(t.Context(), notifyq.ListParams{DeliveryState: "lost"})
	require.ErrorIs(t, err, notifyq.ErrInvalid)
}

func TestSystemAlarmsSurviveOtherTraffic(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	b.reportEach(notifyq.ReportBounced, b.sentMail(63, mailOf("acme", "spring", "news"))[:14]...)
	b.scheduleMany(900, mailOf("acme", "spring", "news"))
	b.reportEach(notifyq.ReportComplained, b.sentMail(50, mailOf("bolt", "", ""))[:3]...)
	for i := range 5 {
		b.reportEach(notifyq.ReportBounced, b.sentMail(4, mailOf("", fmt.Sprint("order-", i), "receipts"))[:2]...)
	}
	for _, tenant := range []string{"acme", "bolt", "calm", "calm", "calm", "calm"} {
		b.reportEach(notifyq.ReportBounced, b.sentMail(1000, mailOf(tenant, "spring-2", "news"))[:12]...)
	}
	want := []string{
		`EMAIL jobs of tenant "acme" in group "spring" have a bounce rate of 22.22%: 14 of 63 sent.`,
		`EMAIL jobs of the default tenant in category "receipts" have a bounce rate of 50.00%: 10 of 20 sampled.`, // the default tenant has no index
		`EMAIL jobs of tenant "bolt" without a group or category have a complaint rate of 6.00%: 3 of 50 sent.`,
	}
	// The category of acme's campaigns is at 2.4% too, with 12 bounces that the first alarm does not explain.
	got := slices.DeleteFunc(b.alarms(b.client), func(text string) bool {
		return text == `EMAIL jobs of tenant "acme" in category "news" have a bounce rate of 2.45%: 26 of 1063 sent.`
	})
	require.Equal(t, want, got)
	own := b.alarms(b.client.ForTenant(""))
	require.Len(t, own, 1)
	require.Contains(t, own[0], `"receipts" have a bounce rate of 50.00%`)
	require.Equal(t, want[2:], b.alarms(b.client.ForTenant("bolt")))
	require.Empty(t, b.alarms(b.client.ForTenant("calm")))

	// Without time to count, each page is one statement.
	for f, want := range map[store.CountFilter]int{{}: 6133, {Group: new("spring-2")}: 6000, {Tenant: new("")}: 20} {
		sent, pages := 0, 0
		for page := (store.DeliveryPage{More: true}); page.More; pages++ {
			var err error
			page, err = b.store.CountDeliveries(t.Context(), b.Pool, f, page.Last, 0)
			require.NoError(t, err)
			for _, c := range page.Counts {
				sent += c.Sent
			}
		}
		require.Equal(t, want, sent)
		require.Greater(t, pages, 1)
	}

	b.exec(`update @bounce_counts set hour = hour - 25`)
	b.exec(`update @report_counts set hour = hour - 25`)
	require.Empty(t, b.alarms(b.client))
	_, err := b.store.PruneBounceCounts(t.Context(), b.Pool, 1000)
	require.NoError(t, err)
	require.Zero(t, b.count("@bounce_counts"))
}

func TestSystemAlarmOfAGroupDoesNotHideOtherJobs(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	b.reportEach(notifyq.ReportBounced, b.sentMail(63, mailOf("acme", "spring", "news"))[:14]...)
	b.reportEach(notifyq.ReportBounced, b.sentMail(30, mailOf("acme", "", "invites"))[:12]...)
	b.sentMail(1000, mailOf("acme", "", "receipts"))
	b.sentMail(1000, mailOf("acme", "", "receipts"))
	require.Equal(t, []string{
		`EMAIL jobs of tenant "acme" in group "spring" have a bounce rate of 22.22%: 14 of 63 sent.`,
		`EMAIL jobs of tenant "acme" in category "invites" have a bounce rate of 40.00%: 12 of 30 sent.`,
	}, b.alarms(b.client))
}
