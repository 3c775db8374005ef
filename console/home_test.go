package console_test

import (
	"context"
	"net/http"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/console"
)

// worker registers an EMAIL worker whose last heartbeat has the given age.
func (b *browser) worker(name, age string) {
	b.t.Helper()
	b.exec(`insert into @workers (id, lock_key, started_at, seen_at, beats, draining, name, version, channels, left_alone, left_until, left_for)
		values (gen_random_uuid(), 1, now() - interval '1 day', now() - $2::text::interval, true, false, $1, '', '{EMAIL}', '{}', '{}', '{}')`, name, age)
}

func TestOverviewIsHealthyOnlyWithoutProblems(t *testing.T) {
	t.Parallel()
	lockQueue := func(b *browser) {
		tx, err := b.db.Pool.Begin(b.t.Context())
		require.NoError(b.t, err)
		b.t.Cleanup(func() { _ = tx.Rollback(context.Background()) })
		_, err = tx.Exec(b.t.Context(), "lock table "+b.db.Schema+".notification_queue")
		require.NoError(b.t, err)
	}
	for name, c := range map[string]struct {
		viewer func(*http.Request) (console.Viewer, error)
		cause  func(*browser)
		want   string
	}{
		"locked queue":  {operator, lockQueue, "<strong>Unknown</strong>"},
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

func TestOverviewChartsEachRange(t *testing.T) {
	t.Parallel()
	b := open(t, console.Options{})
	b.worker("mail-1", "0")
	b.exec(`insert into @outcome_minutes (minute, worker, outcome, channel, count, late_total, late_most)
		select date_trunc('minute', now()) - age, gen_random_uuid(), 2, 'EMAIL', 1, '1 s', '1 s' from unnest('{0,3h,12h,3d}'::interval[]) age`)
	for query, want := range map[string]string{
		"": "Healthy", "?range=1h": ">1 sent<", "?range=6h": ">2 sent<", "?range=24h": ">3 sent<", "?range=7d": ">4 sent<", "?channel=SMS": "No delivery attempts",
	} {
		require.Contains(t, b.get(query), want)
	}
	status, _ := b.send(http.MethodGet, "?range=1y", nil)
	require.Equal(t, http.StatusBadRequest, status)
}

func TestSilentWorkerIsOfflineWithItsTrueAge(t *testing.T) {
	t.Parallel()
	b := open(t, console.Options{})
	b.worker("mail-1", "9 min")
	page := b.get("channels")
	require.Contains(t, page, ">offline<")
	require.Contains(t, page, ">9 min ago<")
	require.NotContains(t, page, "tag good")
}
