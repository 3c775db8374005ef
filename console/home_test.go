package console_test

import (
	"context"
	"net/http"
	"regexp"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/console"
	"github.com/notifyq/notifyq/internal/test/level"
	"github.com/notifyq/notifyq/notifyqtest"
)

// worker registers an EMAIL worker whose last heartbeat has the given age.
func (b *browser) worker(name, age string) {
	b.t.Helper()
	b.exec(`insert into @workers (id, lock_key, started_at, seen_at, beats, draining, name, version, channels, left_alone, left_until, left_for)
		values (gen_random_uuid(), 1, now() - interval '1 day', now() - $2::text::interval, true, false, $1, '', '{EMAIL}', '{}', '{}', '{}')`, name, age)
}

func TestOverviewIsHealthyOnlyWithoutProblems(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		viewer func(*http.Request) (console.Viewer, error)
		cause  func(*browser)
		want   string
	}{
		"parked events": {operator, func(b *browser) { b.endpoint("shop", false, 2) }, "2 parked events"},
		"refused jobs":  {operator, func(b *browser) { b.refused("", 3) }, "3 failed jobs"},
		"stuck tenant": {of("acme"), func(b *browser) {
			b.schedule(notifyq.Notification{IdempotencyKey: "k", Tenant: "acme"})
			b.exec(`update @notification_queue set next_attempt_at = now() - interval '1 hour', updated_at = now() - interval '1 hour'`)
		}, "EMAIL is lagging"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			b := open(t, console.Options{Viewer: c.viewer})
			b.worker("mail-1", "0")
			c.cause(b)
			_, page := b.send(http.MethodGet, "", nil)
			require.Contains(t, page, c.want)
			require.NotContains(t, page, "Healthy")
			require.NotContains(t, page, "No problems found")
		})
	}
}

func TestOverviewIsUnknownWhileTheQueueIsLocked(t *testing.T) {
	level.Slow(t)
	t.Parallel()

	b := open(t, console.Options{})
	b.worker("mail-1", "0")

	tx, err := b.db.Pool.Begin(t.Context())
	require.NoError(t, err)
	t.Cleanup(func() { _ = tx.Rollback(context.Background()) })
	_, err = tx.Exec(t.Context(), "lock table "+b.db.Schema+".notification_queue")
	require.NoError(t, err)

	_, page := b.send(http.MethodGet, "", nil)
	require.Contains(t, page, "<strong>Unknown</strong>")
	require.NotContains(t, page, "Healthy")
	require.NotContains(t, page, "No problems found")
}

func TestOverviewChartsEachRange(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	b := open(t, console.Options{})
	b.worker("mail-1", "0")
	b.exec(`insert into @outcome_minutes (minute, worker, outcome, channel, count, late_total, late_most)
		select date_trunc('minute', now()) - age, gen_random_uuid(), 2, 'EMAIL', 1, '1 s', '1 s' from unnest('{0,3h,12h,3d}'::interval[]) age`)
	for query, want := range map[string]string{
		"": "Healthy", "?range=1h": ">1 sent<", "?range=6h": ">2 sent<", "?range=24h": ">3 sent<", "?range=7d": ">4 sent<", "?channel=SMS": "No attempts were reported",
	} {
		require.Contains(t, b.get(query), want)
	}
	status, _ := b.send(http.MethodGet, "?range=1y", nil)
	require.Equal(t, http.StatusBadRequest, status)
}

func TestSilentWorkerIsOfflineWithItsTrueAge(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	b := open(t, console.Options{})
	b.worker("mail-1", "9 min")
	page := b.get("channels")
	require.Contains(t, page, ">offline<")
	require.Contains(t, page, ">9 min ago<")
	require.NotContains(t, page, "tag good")
}

func TestOverviewShowsBouncesAndComplaints(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	viewer := new(atomic.Pointer[console.Viewer])
	b := open(t, console.Options{Viewer: func(*http.Request) (console.Viewer, error) { return *viewer.Load(), nil }})
	overviewOf := func(tenant *string) string {
		viewer.Store(&console.Viewer{Actor: "ann", Tenant: tenant, AllTenants: true})
		return b.get("?done") // bypasses the cache
	}
	for _, tenant := range []*string{nil, new("acme")} {
		page := overviewOf(tenant)
		require.Contains(t, page, "bounces and complaints are unknown")
		require.NotContains(t, page, "0 hard bounces")
	}

	var reports []notifyq.Report
	for tenant, kinds := range map[string][]notifyq.ReportKind{
		"acme": {notifyq.ReportBounced, notifyq.ReportDelivered},
		"bolt": {notifyq.ReportBounced, notifyq.ReportBounced, notifyq.ReportComplained},
	} {
		for i, kind := range kinds {
			job := b.schedule(notifyq.Notification{IdempotencyKey: strconv.Itoa(i), Tenant: tenant})
			reports = append(reports, notifyq.Report{Provider: "ses", JobID: job.ID, Kind: kind})
		}
	}
	_, err := b.client.RecordReports(t.Context(), reports)
	require.NoError(t, err)
	page := overviewOf(nil)
	require.Regexp(t, `(?s)>3 hard bounces<.*75% on EMAIL.*>1 complaint<`, page)
	require.Equal(t, 3, listed(b.get(b.target(page, "activity?deliveryState=bounced"))))
	require.Regexp(t, `(?s)>1 hard bounce<.*>0 complaints<`, overviewOf(new("acme")))
	require.Contains(t, overviewOf(new("cask")), "No hard bounces or complaints were reported")
}

// figures returns the labels and counts of a page's cards, from "Dead-lettered" on.
func figures(page string) string {
	var all []string
	for _, card := range regexp.MustCompile(`class="dot \w+">([^<]*)</div>\s*<strong>([^<]*)`).FindAllStringSubmatch(page, -1) {
		all = append(all, card[1]+" "+card[2])
	}
	return strings.Join(all[4:], ", ")
}

func TestRoutineCancellationsDoNotLookCancelled(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	for _, o := range []console.Options{{}, acmeViewer(true)} {
		b := open(t, o)
		schedule := func(n notifyq.Notification) notifyq.Job {
			n.Tenant, n.Group = "acme", "news"
			return b.schedule(n)
		}
		replaced := schedule(notifyq.Notification{IdempotencyKey: "old"})
		schedule(notifyq.Notification{IdempotencyKey: "new", Replace: true})
		unused := schedule(notifyq.Notification{
			IdempotencyKey: "primary", Fallback: &notifyq.Fallback{Channel: "EMAIL", Recipient: "bob@example.com", Payload: []byte(`{}`)},
		}).FallbackID
		item := schedule(notifyq.Notification{IdempotencyKey: "item", Digest: &notifyq.Digest{Window: time.Minute}})
		_, err := b.client.Cancel(t.Context(), schedule(notifyq.Notification{IdempotencyKey: "mistake"}).ID, notifyq.Operation{Reason: "wrong text"})
		require.NoError(t, err)
		require.NoError(t, notifyqtest.Advance(t.Context(), b.db.Pool, b.db.Schema, time.Hour))
		b.deliver(nil)

		for _, path := range []string{"", "groups?name=news&tenant=acme"} {
			require.Equal(t, "Dead-lettered 0, Cancelled 1, In digests 1, Not needed 2", figures(b.get(path)), path)
		}
		require.Contains(t, b.get(""), "75% of finished", "3 sent and 1 cancelled")
		list := b.get("activity?status=CANCELLED")
		require.Equal(t, 1, strings.Count(list, ">Cancelled</span>"))
		for id, want := range map[string]string{replaced.ID.String(): ">Replaced<", unused.String(): ">Not needed<", item.ID.String(): ">In digest<"} {
			page := b.get("jobs/" + id)
			require.Contains(t, list, want)
			require.Contains(t, page, want)
			require.NotRegexp(t, "Cancelled|fallback_unused", page)
		}
	}
}

func TestATenantsOverviewCountsOnlyItsDigests(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	b := open(t, acmeViewer(false))
	for _, tenant := range []string{"acme", "bolt", ""} {
		b.schedule(notifyq.Notification{IdempotencyKey: "item", Tenant: tenant, Digest: &notifyq.Digest{Window: time.Minute}})
	}
	require.NoError(t, notifyqtest.Advance(t.Context(), b.db.Pool, b.db.Schema, time.Hour))
	b.deliver(nil)
	require.Equal(t, "Dead-lettered 0, Cancelled 0, In digests 1", figures(b.get("")))
}

func TestOverviewGivesTheSameAdviceOnce(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	b := open(t, console.Options{})
	b.worker("mail-1", "0")
	for _, channel := range []notifyq.Channel{"FAX", "LETTER", "TELEX"} {
		b.schedule(notifyq.Notification{IdempotencyKey: string(channel), Channel: channel})
	}
	page := b.get("")
	require.Equal(t, 3, strings.Count(page, "No running worker is registered for"))
	require.Equal(t, 1, strings.Count(page, "<p>Start a worker"))
}
