package console_test

import (
	"errors"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/console"
	"github.com/notifyq/notifyq/internal/test/level"
)

// listed counts the rows of a job list.
func listed(page string) int { return strings.Count(page, `href="./jobs/`) }

func TestActivityIsFilteredPagedAndMasked(t *testing.T) {
	t.Parallel()
	b := open(t, console.Options{})
	b.refused("acme", 26)
	b.refused("shop", 2)
	b.schedule(notifyq.Notification{IdempotencyKey: hostile, Channel: "CHAT"})

	page := b.get("activity")
	require.Equal(t, 25, listed(page))
	require.Less(t, strings.Index(page, "CHAT"), strings.Index(page, "EMAIL"), "newest first")
	require.NotContains(t, page, "example.com")
	require.NotContains(t, page, hostile)
	require.Equal(t, 1, listed(b.follow(b.get("activity?tenant=acme"), "Older")))
	for query, want := range map[string]int{
		"status=PENDING": 1, "status=pending": 1, "channel=CHAT": 1, "tenant=shop": 2, "tenant=shop&error=UNKNOWN": 2, "error=timeout": 0,
		"until=2020-01-01T00:00": 0, "tenant=shop&since=2020-01-01T00:00": 2,
	} {
		require.Equal(t, want, listed(b.get("activity?"+query)), query)
	}
	for _, pasted := range []string{"550 5.1.1 <•••>: unknown", "550 5.1.1 <ann0@example.com>: unknown"} {
		_, page = b.post("activity", url.Values{"tenant": {"shop"}, "error": {pasted}})
		require.Equal(t, 2, listed(page), pasted)
		require.NotContains(t, page, "example.com")
	}
}

func TestInvalidFilterListsNothing(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	b := open(t, console.Options{})
	job := b.scheduleEmail("k", "ann@example.com")
	for query, want := range map[string]string{
		"status=LOST": "Select a status", "channel=e+mail": "starting with a letter", "since=today": "Use the format", "tenant=a%00": "control characters",
		"since=2026-01-02T00:00&until=2026-01-01T00:00": "must be after", "cursor=x": "Cursor", "error=" + strings.Repeat("x", 5000): "shorter text",
		"like=x": "Failure group not found", "like=" + job.ID.String(): "Failure group not found",
	} {
		status, page := b.send(http.MethodGet, "activity?"+query, nil)
		require.Equal(t, 4, status/100, query)
		require.Contains(t, page, want)
		require.Zero(t, listed(page))
	}
}

func TestCountsAndFailureGroupsLinkToTheirJobs(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	b := open(t, console.Options{})
	b.refused("", 3)
	b.scheduleEmail("silent", "bob@example.com")
	b.deliver(notifyq.Permanent(errors.New("")))
	home, failures := b.get(""), b.get("failures")
	require.Equal(t, 4, listed(b.follow(home, `<div class="dot bad">Failed`)))
	require.Equal(t, 3, listed(b.follow(home, "3 failed jobs")))
	require.Equal(t, 3, listed(b.follow(failures, "550 5.1.1")))
	require.Equal(t, 1, listed(b.follow(failures, "The provider rejected the job without")))
}

func TestFailureGroupLinkOutlivesItsSampleJob(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	for _, result := range []error{nil, notifyq.Permanent(errors.New("another error"))} {
		b := open(t, console.Options{})
		sample := b.refused("", 3)[2]
		failures := b.get("failures")
		job, err := b.client.Redrive(t.Context(), sample, notifyq.Operation{})
		require.NoError(t, err)
		b.deliver(result)
		require.Equal(t, 2, listed(b.follow(failures, "550 5.1.1")))
		_, err = b.client.EraseRecipient(t.Context(), job.Recipient)
		require.NoError(t, err)
		require.Equal(t, 2, listed(b.follow(failures, "550 5.1.1")))
	}
}

func TestListIsRedrivenWithItsFilter(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	b := open(t, console.Options{})
	b.refused("acme", 2)
	b.refused("shop", 1)
	_, page := b.post("redrives/new", hiddenFields(b.get("activity?status=FAILED&tenant=acme&error=unknown&since=2020-01-01T00:00")))
	require.Contains(t, page, "<button>Redrive 2 jobs</button>")
	require.Empty(t, b.started())
	b.formWith(page, "Redrive 2 jobs").submit()
	started := b.started()[0]
	require.Equal(t, "acme", started.Tenant)
	require.Equal(t, "unknown", started.ErrorContains)
	require.Equal(t, 2020, started.CreatedSince.Year())
}

func TestBulkCancelAffectsOnlyCountedJobs(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	b := open(t, console.Options{RequireReason: true})
	counted := b.schedule(notifyq.Notification{IdempotencyKey: "counted", Tenant: "acme"})
	b.schedule(notifyq.Notification{IdempotencyKey: "other", Tenant: "shop"})
	const action = "activity/cancel?status=PENDING&tenant=acme"
	status, _ := b.post(action, url.Values{"reason": {"without a count"}})
	require.Equal(t, http.StatusBadRequest, status)
	page := b.follow(b.get("activity?status=PENDING&tenant=acme"), "Cancel all")
	require.Contains(t, page, "Cancel 1 job?")
	b.schedule(notifyq.Notification{IdempotencyKey: "later", Tenant: "acme"})

	_, page = b.post(action, hiddenFields(page))
	require.Contains(t, page, "A reason is required")
	_, page = b.post(action, hiddenFields(page, "reason", "wrong template"))
	require.Contains(t, page, "1 job cancelled")
	require.Equal(t, 2, listed(b.get("activity?status=PENDING")))
	require.Equal(t, []string{"ann: wrong template"}, b.auditLog(counted.ID))
}

func TestScheduledJobIsSentNow(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	b := open(t, console.Options{})
	at := "jobs/" + b.schedule(notifyq.Notification{IdempotencyKey: "k", Delay: time.Hour}).ID.String()
	require.Contains(t, b.get(at), at+"/send-now")
	_, page := b.post(at+"/send-now", nil)
	require.Contains(t, page, "Rescheduled to send now</strong> by ann")
	b.deliver(nil)
	_, page = b.post(at+"/send-now", nil)
	require.Contains(t, page, "Nothing was changed")
}

func TestErasureIsCountedAndThenConfirmed(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	b := open(t, console.Options{})
	at := "jobs/" + b.scheduleEmail("for-billing@example.com", "billing@example.com").ID.String()
	b.scheduleEmail("k", "Billing@example.com")
	b.schedule(notifyq.Notification{IdempotencyKey: "k", Tenant: "acme", Recipient: "billing@example.com"})
	_, page := b.post("find", url.Values{"q": {"billing@example.com"}})
	require.Equal(t, 3, listed(page))

	_, page = b.post(at+"/erase", nil)
	require.Contains(t, page, "<dt>To erase</dt><dd>2 jobs")
	require.NotContains(t, page, "billing")
	_, page = b.post(at+"/erase", url.Values{"confirmed": {"yes"}})
	require.Contains(t, page, "Recipient erased from 2 jobs")
	require.NotContains(t, b.get(at), "billing")
	var actor string
	require.NoError(t, b.db.Pool.QueryRow(t.Context(), "select actor from "+b.db.Schema+".operations where what = 'erase'").Scan(&actor))
	require.Equal(t, "ann", actor)

	status, _ := b.post("erase", url.Values{"Recipient": {" "}})
	require.Equal(t, http.StatusBadRequest, status)
	_, page = b.post("erase", url.Values{"Recipient": {"BILLING@example.com"}})
	_, page = b.post("erase", hiddenFields(page, "confirmed", "yes"))
	require.Contains(t, page, "Recipient erased from 1 job")
}

func TestActionsRespectPermissionsAndTenants(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	for _, viewer := range []func(*http.Request) (console.Viewer, error){readOnly, of("acme")} {
		b := open(t, console.Options{Viewer: viewer})
		job := b.schedule(notifyq.Notification{IdempotencyKey: "k", Tenant: "shop", Delay: time.Hour})
		at := "jobs/" + job.ID.String()
		asOf := job.CreatedAt.Add(time.Second).Format(time.RFC3339Nano)
		form := url.Values{"confirmed": {"yes"}, "Recipient": {job.Recipient}, "asOf": {asOf}}
		for _, action := range []string{at + "/send-now", at + "/erase", "erase", "activity/cancel", "activity/cancel?tenant=shop"} {
			b.post(action, form)
			after, err := b.client.Get(t.Context(), job.ID)
			require.NoError(t, err)
			require.Equal(t, job, after, action)
		}
	}
}

func TestEraseButtonScrubsPauseReasonsWithoutTenants(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	b := open(t, console.Options{})
	job := b.scheduleEmail("k", "billing@example.com")
	b.post("channels/EMAIL/pause", url.Values{"reason": {"billing@example.com complained"}})
	storedReason := func() string {
		entries, _, err := b.client.AuditLog(t.Context(), notifyq.AuditParams{Action: "pause"})
		require.NoError(t, err)
		return entries[0].Reason
	}

	require.Contains(t, storedReason(), "billing")
	b.post("jobs/"+job.ID.String()+"/erase", url.Values{"confirmed": {"yes"}})
	require.NotContains(t, storedReason(), "billing")
}

func TestActivityFoldsItsTimeFiltersUnlessOneIsSet(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	b := open(t, console.Options{})
	require.Regexp(t, `(?s)<details>.*name="since".*name="until".*name="scheduledUntil".*</details>`, b.get("activity"))
	for _, query := range []string{"since=2030-01-01T00:00", "until=2030-01-01T00:00", "scheduledUntil=never"} {
		_, page := b.send(http.MethodGet, "activity?"+query, nil)
		require.Contains(t, page, "<details open>", query)
	}
}

func TestListsSayWhyAJobWaits(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	op := notifyq.Operation{Actor: "ops", Reason: "private"}
	limit := func(l notifyq.TenantLimits) func(*browser) error {
		return func(b *browser) error { return b.client.Limits().Set(b.t.Context(), "acme", l, op) }
	}
	// sendFirst uses up a limit of one job.
	sendFirst := func(set func(*browser) error) func(*browser) error {
		return func(b *browser) error {
			err := set(b)
			b.schedule(notifyq.Notification{IdempotencyKey: "first", Tenant: "acme", Category: "news"})
			b.deliver(nil)
			return err
		}
	}
	policy := func(p notifyq.Policy) func(*browser) error {
		return func(b *browser) error { return b.client.Policies().Set(b.t.Context(), "news", p, op) }
	}
	now := time.Now().UTC()
	quiet := []notifyq.QuietHours{{From: now.Add(-time.Hour).Format("15:04"), Until: now.Add(3 * time.Hour).Format("15:04")}}
	for want, c := range map[string]struct {
		cause    func(*browser) error
		deferred bool // by a worker
	}{
		"Channel paused":             {cause: func(b *browser) error { return b.client.PauseChannel(b.t.Context(), "EMAIL", op) }},
		"Group paused":               {cause: func(b *browser) error { return b.client.ForTenant("acme").Group("sale").Pause(b.t.Context(), op) }},
		"Tenant paused":              {cause: limit(notifyq.TenantLimits{Paused: true})},
		"No worker for this channel": {cause: func(b *browser) error { b.exec(`delete from @workers`); return nil }},
		"Tenant quota used":          {cause: sendFirst(limit(notifyq.TenantLimits{Quotas: map[notifyq.Channel]notifyq.Quota{"EMAIL": {Monthly: 1}}}))},
		"Category limit reached":     {sendFirst(policy(notifyq.Policy{Limits: []notifyq.CategoryLimit{{Max: 1, Window: time.Hour}}})), true},
		"Quiet hours":                {policy(notifyq.Policy{QuietHours: quiet, TimeZone: "UTC"}), true},
	} {
		t.Run(want, func(t *testing.T) {
			t.Parallel()
			b := open(t, acmeViewer(false))
			b.worker("mail-1", "0")
			require.NoError(t, c.cause(b))
			job := b.schedule(notifyq.Notification{IdempotencyKey: "waits-1", Tenant: "acme", Group: "sale", Category: "news"})
			b.schedule(notifyq.Notification{IdempotencyKey: "waits-2", Tenant: "acme", Group: "sale", Category: "news"})
			if c.deferred {
				b.deliver(nil)
			}
			const overdue = `Due(</dt><dd>| )<time[^>]*>(just now|[^<]* ago)`
			_, found := b.post("find", url.Values{"q": {"waits-"}})
			for _, page := range []string{b.get("activity"), found} {
				require.Equal(t, 2, strings.Count(page, want), page)
				require.NotRegexp(t, overdue+"|private", page)
			}
			require.NotRegexp(t, overdue, b.get("jobs/"+job.ID.String()))
		})
	}
}

func TestActivityNeedsNoMoreQueriesForMoreWaitingJobs(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	b := open(t, console.Options{})
	require.NoError(t, b.client.PauseChannel(t.Context(), "EMAIL", notifyq.Operation{}))
	require.NoError(t, b.client.Limits().Set(t.Context(), "acme", notifyq.TenantLimits{RatePerSecond: 5}, notifyq.Operation{}))
	scheduled := 0
	queriesFor := func(jobs int) int64 {
		for ; scheduled < jobs; scheduled++ {
			b.schedule(notifyq.Notification{IdempotencyKey: strconv.Itoa(scheduled), Tenant: "acme", Group: strconv.Itoa(scheduled)})
		}

		// A request may also refresh a cache, or overlap the wake-up that scheduling sends in the background.
		var counts []int64
		for range 5 {
			before := b.db.Pool.Stat().AcquireCount()
			require.Equal(t, jobs, strings.Count(b.get("activity"), "Channel paused"))
			counts = append(counts, b.db.Pool.Stat().AcquireCount()-before)
		}
		return slices.Min(counts)
	}
	require.Equal(t, queriesFor(1), queriesFor(20))
}
