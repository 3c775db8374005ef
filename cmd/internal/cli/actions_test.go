package cli

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	testlevel "github.com/notifyq/notifyq/internal/test/level"
)

func TestBulkCancelCountsAllPagesAndKeepsTheCutoff(t *testing.T) {
	t.Parallel()
	const route = "POST /notifications/cancel"
	api := newFake(t, nil).then(route, `{"count":2,"until":"first","nextCursor":"c"}`).then(route, `{"count":1,"until":"second"}`).then(route, `{"count":3}`)
	got := api.interactive(t, "y\n", "cancel", "-tenant", "shop", "-reason", "mistake")
	require.Contains(t, got.err, "Cancel 3 pending jobs?")
	require.Equal(t, "3 jobs cancelled.", got.first())
	require.Equal(t, []string{
		route + ` {"tenant":"shop","dryRun":true}`,
		route + ` {"tenant":"shop","cursor":"c","dryRun":true}`,
		route + ` {"tenant":"shop","until":"first","reason":"mistake"}`,
	}, api.requests())
}

func TestBulkCancelDoesNotTakeAFailedCountForZero(t *testing.T) {
	t.Parallel()
	const route = "POST /notifications/cancel"

	for _, test := range []struct{ first, second, want string }{
		{"-1", "0", "-1"},
		{"0", "-1", "-1"},
		{"-1", "3", "3"},
		{"3", "-1", "3"},
	} {
		api := newFake(t, nil).
			then(route, `{"waitingRequests":`+test.first+`,"nextCursor":"c"}`).
			then(route, `{"waitingRequests":`+test.second+`}`)
		got := api.interactive(t, "", "cancel", "-tenant", "shop", "-dry-run", "-o", "json")
		require.Regexp(t, `"waitingRequests": ?`+test.want, got.out, "%+v", test)
	}
}

func TestUnconfirmedOrUnclearCommandsChangeNothing(t *testing.T) {
	t.Parallel()
	api := newFake(t, map[string]string{"POST /notifications/cancel": `{"count":1}`, "POST /recipients/erase": `{"erased":1}`})
	for _, args := range [][]string{
		{"cancel", "-yes"},
		{"cancel", "-channel", "SMS"},
		{"cancel", "-channel", "SMS", "-tenant", "", "-yes"},
		{"cancel", jobID, "-dry-run"},
		{"cancel", "-since", "soon", "-yes"},
		{"erase", "ann@example.com"},
		{"erase", "ann@example.com", "-tenant", "", "-yes"},
		{"redrive", "-tenant", "", "-yes"},
		{"send-now"},
		{"reveal", "ann@example.com"},
	} {
		require.Equal(t, exitUsage, api.run(t, append(args, "-reason", "x")...).code, args)
	}
	for _, request := range api.requests() {
		require.Contains(t, request, `"dryRun":true`)
	}
}

func TestEraseReportsJobsInFlight(t *testing.T) {
	t.Parallel()
	api := newFake(t, map[string]string{"POST /recipients/erase": `{"erased":2,"cancelled":1,"inFlight":1}`})
	got := api.interactive(t, "request 17\ny\n", "erase", "ann@example.com")
	require.Equal(t, "2 jobs erased, including 1 pending job.", got.first())
	require.Equal(t, exitRemain, got.code)
}

func TestKeyPrefixDoesNotIdentifyAJob(t *testing.T) {
	t.Parallel()
	const search = "POST /notifications/search"
	api := newFake(t, nil).then(search, page(aJob(jobID, "SENT", `"idempotencyKey":"order-17"`))).then(search, page()).then(search, page())
	require.Equal(t, exitNotFound, api.run(t, "show", "order-1").code)
	require.Contains(t, api.requests()[2], `"providerId":"order-1"`)
}

func TestANoticesKeyIdentifiesItsJobs(t *testing.T) {
	testlevel.Slow(t)
	t.Parallel()
	l := newLive(t)
	schedule := func(key string) string {
		job, err := l.client.Schedule(t.Context(), notifyq.Notification{
			IdempotencyKey: key, Channel: notifyq.ChannelEmail, Recipient: "ann@example.com", Payload: []byte(`{"text":"x"}`),
		})
		require.NoError(t, err)
		return job.ID.String()
	}
	id := schedule("launch/notice:x/0")
	for i := range 60 { // these keys sort first
		schedule(fmt.Sprint("launch-reminder/notice:x/", i))
	}
	require.Contains(t, l.ok(t, "explain", "launch"), id)
	require.Contains(t, l.ok(t, "explain", "launch-reminder"), "The notice launch-reminder has 60 jobs.")
	require.Regexp(t, `50 matching jobs that were read, and there may be more. Earlier jobs: 49 PENDING\n`, l.ok(t, "show", "launch-reminder"))
}

func TestSupportCaseFromSearchToErasure(t *testing.T) {
	t.Parallel()
	l := newLive(t)
	schedule := func(channel notifyq.Channel, recipient, text string) string {
		job, err := l.client.Schedule(t.Context(), notifyq.Notification{
			IdempotencyKey: "to:" + recipient, Channel: channel, Recipient: recipient, Payload: []byte(`{"text":"` + text + `"}`), Delay: time.Hour,
		})
		require.NoError(t, err)
		return job.ID.String()
	}
	sent := schedule(notifyq.ChannelEmail, "billing@example.com", strings.Repeat("stored content ", 5000))
	l.exec(t, finishSQL(2)+`update @notification_outcomes set provider_id = 'msg-1'`)
	failed := schedule(notifyq.ChannelEmail, "Billing@example.com", "hi")
	l.exec(t, finishSQL(3))
	sms := schedule(notifyq.ChannelSMS, "+491711234567", "hi")

	for term, id := range map[string]string{"billing@example.com": failed, "0171 1234567": sms, "msg-1": sent} {
		require.Contains(t, l.ok(t, "explain", term), id)
	}
	require.Regexp(t, "(?s)"+failed+".*"+sent, l.ok(t, "list", "-recipient", "billing@example.com", "-since", "7d"))
	require.Contains(t, l.ok(t, "redrive", "-status", "FAILED", "-error-contains", "it's", "-created-since", "7d", "-dry-run"), "1 FAILED job")
	require.Contains(t, l.ok(t, "reveal", sent, "-reason", "ticket"), `"text": "stored content stored`)
	require.Contains(t, l.ok(t, "send-now", sms, "-reason", "ticket"), "is due")
	require.Equal(t, "1 job cancelled.\n", l.ok(t, "cancel", "-channel", "SMS", "-reason", "asked by billing@example.com", "-yes"))
	require.Equal(t, exitForbidden, l.run(t, "cancel", sent, "-reason", "ticket").code)

	require.Contains(t, l.ok(t, "erase", "BILLING@example.com", "-reason", "request", "-yes"), "2 jobs erased")
	require.NotContains(t, l.ok(t, "list", "-o", "json"), "illing")
	require.Contains(t, l.ok(t, "history", sms), "asked by [erased]")
	var contents int
	require.NoError(t, l.db.Pool.QueryRow(t.Context(), "select count(*) from "+l.db.Schema+".contents").Scan(&contents))
	require.Zero(t, contents)
}

func TestBulkCancelRemovesAGroupThatHasOnlyInboxItems(t *testing.T) {
	t.Parallel()
	api := newFake(t, map[string]string{"POST /notifications/cancel": `{"count":0,"inboxItems":2,"until":"first"}`})
	got := api.interactive(t, "y\n", "cancel", "-group", "sale", "-reason", "mistake")
	require.Contains(t, got.err, "Cancel 0 pending jobs and 2 scheduled inbox items?")
	require.Equal(t, "0 jobs and 2 scheduled inbox items cancelled.", got.first())
	require.Len(t, api.requests(), 2)
}
