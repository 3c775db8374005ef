package cli

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/store"
	testlevel "github.com/notifyq/notifyq/internal/test/level"
)

func TestTailPrintsEachFailureOnce(t *testing.T) {
	t.Parallel()
	failed := func(id, at string) string {
		return aJob(id, "FAILED", `"lastError":"550 no"`, `"failedAt":"2026-01-02T`+at+`Z"`)
	}
	a := failed("a", "03:01:00")
	b := failed("b", "03:02:00")
	c := failed("c", "03:03:00")
	api := newFake(t, map[string]string{"POST /notifications/search": page(b, a)})
	for _, response := range []string{
		page(c, b, a), `{"status":503,"code":"x","detail":"The database is unavailable."}`,
		page(b, failed("a", "03:04:00"), failed("old", "02:00:00")), // a was redriven and failed again, which moved an old job onto the page
		page(b),
	} {
		api.then("POST /notifications/search", response)
	}
	ctx, stop := context.WithCancel(t.Context())
	api.last = stop
	s, out := api.session(t)
	follow := tail{session: s, finishedAt: map[string]time.Time{}, filters: []filter{{Status: "FAILED"}}}
	require.NoError(t, follow.run(ctx, time.Microsecond), "Ctrl-C is how it ends")
	require.Equal(t, `03:01:00 FAILED SMS a ann@example.com: 550 no
03:02:00 FAILED SMS b ann@example.com: 550 no
Waiting for more jobs. Press Ctrl-C to stop.
03:03:00 FAILED SMS c ann@example.com: 550 no
The database is unavailable.
03:04:00 FAILED SMS a ann@example.com: 550 no
`, out.String())
}

func TestCommandsShowTheDeliveryState(t *testing.T) {
	testlevel.Slow(t)
	t.Parallel()
	l := newLive(t)
	job, err := l.client.Schedule(t.Context(), notifyq.Notification{
		IdempotencyKey: "k", Recipient: "ann@example.com", Channel: notifyq.ChannelEmail, Payload: []byte(`{}`),
	})
	require.NoError(t, err)
	l.exec(t, finishSQL(store.StatusSent))
	_, err = l.client.RecordReports(t.Context(), []notifyq.Report{
		{Provider: "ses", JobID: job.ID, Kind: notifyq.ReportBounced, Code: "5.1.1", Detail: "\x1b[2J"},
	})
	require.NoError(t, err)
	require.Regexp(t, `delivery\W+bounced`, l.ok(t, "show", "k"))
	require.Contains(t, l.ok(t, "explain", "k"), "The notification bounced")
	for _, args := range [][]string{{"list"}, {"show", "k"}, {"explain", "k"}} {
		require.Contains(t, l.ok(t, args...), "SENT (bounced)", args)
	}
	require.Regexp(t, `^SENT \(bounced\): .*, but it bounced\.`, l.ok(t, "explain", "k"))
	require.Equal(t, red, colourOf("SENT (bounced)"))
	history := l.ok(t, "history", "k")
	require.Contains(t, history, `ses reported bounced for ann@example.com: "5.1.1`)
	require.NotContains(t, history, "\x1b")
}

func TestLongScanIsExplainedOnce(t *testing.T) {
	t.Parallel()
	const route = "POST /notifications/search"
	f := newFake(t, nil)
	for range 2 * longScanPages {
		f.then(route, `{"items":[],"nextCursor":"c","scannedTo":"2026-01-02T03:14:00Z"}`)
	}
	got := f.then(route, `{"items":[],"nextCursor":null}`).run(t, "list", "-channel", "FAX")
	require.Equal(t, 1, strings.Count(got.err, "Searched back to 03:14"), got.err)
	require.Contains(t, got.err, "No jobs found")
}

func TestListAndCancelFilterByGroup(t *testing.T) {
	testlevel.Slow(t)
	t.Parallel()
	l := newLive(t)
	l.ok(t, "send", "ann@example.com", "-text", "hi", "-group", "news")
	l.ok(t, "send", "bob@example.com", "-text", "hi")
	require.NotContains(t, l.ok(t, "list", "-group", "news"), "bob")
	require.Contains(t, l.ok(t, "cancel", "-group", "news", "-dry-run"), "1 pending job would")
}

func TestJobsAreSentFoundAndErasedByUser(t *testing.T) {
	testlevel.Slow(t)
	t.Parallel()
	l := newLive(t)
	l.ok(t, "send", "ann@example.com", "-text", "hi", "-user", "u1", "-key", "u1-welcome")
	l.ok(t, "send", "bob@example.com", "-text", "hi")
	require.NotContains(t, l.ok(t, "list", "-user", "u1"), "bob")
	require.Regexp(t, `user +u1\s+recipient +ann`, l.ok(t, "explain", "u1"))
	require.Contains(t, l.ok(t, "cancel", "-user", "u1", "-dry-run"), "1 pending job would")
	for _, bad := range [][]string{{"erase", "-user", "u1", "bob@example.com"}, {"erase", "-user", "", "bob@example.com"}, {"cancel", "-user", ""}} {
		require.Equal(t, exitUsage, l.run(t, bad...).code, bad)
	}
	require.Contains(t, l.ok(t, "erase", "-user", "u1", "-yes", "-reason", "request"), "1 job erased")
}

func TestListAndShowGiveTheReasonTheCallersKeyAndTheUser(t *testing.T) {
	t.Parallel()
	const key = `"idempotencyKey":"comment-31/notice:` + jobID + `/0"`
	off := aJob(jobID, "CANCELLED", key, `"user":"u42","reason":"unreachable","errorCode":"preference"`)
	api := newFake(t, map[string]string{
		"GET /notifications/" + jobID: off, "GET /notifications/" + jobID + "/attempts": `{"items":[]}`,
		"POST /notifications/search": page(
			aJob("d", "SENT", `"idempotencyKey":"digest:VHKF","digestSize":2,"digest":{"key":"post-7"}`),
			aJob("i", "CANCELLED", `"idempotencyKey":"own/notice:7","reason":"digested","digestId":"d"`),
			aJob("f", "CANCELLED", `"idempotencyKey":"fallback:x","reason":"fallback_unused","fallbackFor":"`+jobID+`"`), off),
	})
	listed := api.run(t, "list").out
	for _, row := range []string{`post-7 \(digest of 2\)`, `IN_DIGEST .* own/notice:7`, `not needed +comment-31\s`, `preferences +comment-31 +u42`} {
		require.Regexp(t, row, listed)
	}
	require.Contains(t, api.run(t, "list", "-o", "json").out, key)
	require.Regexp(t, `(?s)notice +comment-31\n.*user +u42.*cancelled +Turned off`, api.run(t, "show", jobID).out)
}
