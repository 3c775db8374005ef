package console_test

import (
	"fmt"
	"net/http"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/console"
	"github.com/notifyq/notifyq/internal/test/level"
)

func TestAuditLogIsFilteredPagedAndMasked(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	b := open(t, console.Options{})
	require.Contains(t, b.get("audit"), "The audit log is empty.")
	_, err := b.db.Pool.Exec(t.Context(), `insert into `+b.db.Schema+`.operations (what, tenant, actor, reason, affected)
		select 'future_action', 'bolt', 'bot', '', 7 from generate_series(1, 26)`)
	require.NoError(t, err)
	job := b.schedule(notifyq.Notification{Tenant: "acme", IdempotencyKey: "k"})
	_, err = b.client.Cancel(t.Context(), job.ID, notifyq.Operation{Actor: hostile, Reason: "ticket 4711 from zoe@example.com " + hostile})
	require.NoError(t, err)

	for _, path := range []string{"audit", "jobs/" + job.ID.String()} {
		page := b.get(path)
		require.Contains(t, page, "ticket 4711 from •••")
		require.NotContains(t, page, "zoe")
		require.NotContains(t, page, hostile)
	}
	entries := func(page string) int { return strings.Count(page, `<th scope="row"`) }
	page := b.get("audit")
	require.Regexp(t, `(?s)>Job cancelled</th>.*>Future action</th>.*7 affected`, page)
	require.Equal(t, 2, entries(b.follow(page, "Older")))
	for query, want := range map[string]int{"tenant=acme": 1, "action=cancel": 1, "actor=bot": 25, "actor=bot&tenant=acme": 0} {
		require.Equal(t, want, entries(b.get("audit?"+query)), query)
	}
	for _, query := range []string{"action=%3Cb%3E", "actor=%00", "tenant=%FF", "cursor=x"} {
		status, _ := b.send(http.MethodGet, "audit?"+query, nil)
		require.Equal(t, http.StatusBadRequest, status, query)
	}
}

func TestTenantViewerSeesItsAuditLogWithoutOperators(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	b := open(t, acmeViewer(true))
	op := notifyq.Operation{Actor: "olga", Reason: "suspected fraud"}
	require.NoError(t, b.client.Limits().Set(t.Context(), "acme", notifyq.TenantLimits{Paused: true}, op))
	require.NoError(t, b.client.Limits().Set(t.Context(), "bolt", notifyq.TenantLimits{Weight: 2}, op))
	page := b.get("audit")
	require.Contains(t, page, "Tenant paused</th>")
	require.NotRegexp(t, `olga|fraud|bolt|Limits changed</th>`, page)
	for _, query := range []string{"actor=olga", "tenant=bolt"} {
		status, _ := b.send(http.MethodGet, "audit?"+query, nil)
		require.Equal(t, http.StatusBadRequest, status, query)
	}
}

func TestActivityRowsTellMessagesApart(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	b := open(t, console.Options{})
	var job notifyq.Job
	for i, recipient := range []string{"ann@example.com", "amy@example.com", "Ann <ANN@example.com>"} {
		job = b.schedule(notifyq.Notification{IdempotencyKey: fmt.Sprint("key-", i), Recipient: recipient, Category: "news", Group: "spring"})
	}
	page := b.get("activity")
	require.Regexp(t, `(?s)•••.com.*>news<.*>spring<.*key-2`, page)
	tags := regexp.MustCompile(`>#\w{4}<`).FindAllString(page, -1)
	require.Len(t, tags, 3)
	require.Equal(t, tags[0], tags[2], "spellings of one address")
	require.NotEqual(t, tags[0], tags[1])
	require.Contains(t, b.get("jobs/"+job.ID.String()), tags[0])
}

func TestBadDeliveryDoesNotLookLikeASuccess(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	b := open(t, console.Options{})
	jobs := map[notifyq.ReportKind]notifyq.Job{}
	for _, kind := range []notifyq.ReportKind{notifyq.ReportBounced, notifyq.ReportSoftBounced, notifyq.ReportComplained, notifyq.ReportDropped} {
		jobs[kind] = b.schedule(notifyq.Notification{IdempotencyKey: string(kind), Recipient: string(kind) + "@example.com"})
	}
	b.deliver(nil)
	for kind, job := range jobs {
		_, err := b.client.RecordReports(t.Context(), []notifyq.Report{{Provider: "ses", JobID: job.ID, Kind: kind, Detail: "refused for zoe@example.com"}})
		require.NoError(t, err)
		page := b.get("jobs/" + job.ID.String())
		require.Regexp(t, `cause bad"><strong>The (notification bounced|recipient reported|provider discarded)`, page, kind)
		require.Contains(t, page, "Report: <code>refused for •••</code>", kind)
		require.NotContains(t, page, `good"`, kind)
		why, err := b.client.Explain(t.Context(), job.ID)
		require.NoError(t, err)
		require.Contains(t, why.Causes[0].Text, ", but it ", kind)
	}
	require.NotContains(t, b.get("activity"), `good"`)
}

func TestTenantsPageListsTenantsWithoutLimits(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	b := open(t, console.Options{})
	require.Contains(t, b.get("tenants"), "No tenant is active.")
	b.schedule(notifyq.Notification{Tenant: hostile, IdempotencyKey: "sent"})
	b.deliver(nil)
	b.schedule(notifyq.Notification{Tenant: "bolt", IdempotencyKey: "waiting"})
	require.NoError(t, b.client.Limits().Set(t.Context(), "bolt", notifyq.TenantLimits{Backlog: 1}, notifyq.Operation{}))
	page := b.get("tenants")
	require.Regexp(t, `(?s)&lt;script.*EMAIL</small> 1<.*bolt.*Backlog full.*1 of 1`, page)
	require.NotContains(t, page, hostile)
	require.Contains(t, b.get("tenants?name=Bolt"), "case-sensitive")
}
