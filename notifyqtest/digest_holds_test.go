package notifyqtest_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/test/level"
	"github.com/notifyq/notifyq/notifyqtest"
)

const day = 24 * time.Hour

func oneADay(drop bool) notifyq.Policy {
	return notifyq.Policy{TimeZone: "UTC", Limits: []notifyq.CategoryLimit{{Max: 1, Window: day, Drop: drop}}}
}

// withNight adds quiet hours that start now in UTC and last eight hours.
func (w *world) withNight(p notifyq.Policy) notifyq.Policy {
	now, err := notifyqtest.Now(w.t.Context(), w.Pool, w.Schema)
	require.NoError(w.t, err)
	p.QuietHours = []notifyq.QuietHours{{From: now.Format("15:04"), Until: now.Add(8 * time.Hour).Format("15:04")}}
	return p
}

func windowOf(d time.Duration) change {
	return func(n *notifyq.Notification) { n.Digest = &notifyq.Digest{Key: "post-1", Window: d} }
}

func (w *world) requireReason(reason string, ids ...uuid.UUID) {
	w.t.Helper()
	for _, id := range ids {
		require.Equal(w.t, reason, w.job(id).Reason)
	}
}

func TestItemsOfOneNightFormOneDigest(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	w := newWorld(t)
	w.setPolicy(w.withNight(oneADay(true)))
	w.schedule("a", hourly, marketing)
	withdrawn := w.schedule("withdrawn", hourly, marketing)
	early := w.schedule("early", hourly, marketing, func(n *notifyq.Notification) { n.Delay = 7 * day })
	_, err := w.client.SendNow(t.Context(), early, notifyq.Operation{})
	require.NoError(t, err)
	w.expectDigests(2 * time.Hour)
	_, err = w.client.Cancel(t.Context(), withdrawn, notifyq.Operation{})
	require.NoError(t, err)
	w.schedule("b", windowOf(day), marketing)
	w.exec(`update @notification_queue set next_attempt_at = now() + interval '9 hours' where id = $1`, early) // a longer hold
	w.expectDigests(6*time.Hour+30*time.Minute, "a b early")

	// The first digest still counts for half an hour when the next night ends.
	w.advance(17 * time.Hour)
	w.schedule("c", hourly, marketing)
	w.schedule("d", hourly, marketing)
	w.expectDigests(6*time.Hour + 32*time.Minute)
	w.expectDigests(30*time.Minute, "c d")
}

func TestDropTakesTheWholeBucket(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	w := newWorld(t)
	w.setPolicy(oneADay(true))
	w.schedule("a", hourly, marketing)
	w.expectDigests(time.Hour, "a")
	due, later := w.schedule("b", hourly, marketing), w.schedule("c", windowOf(2*day), marketing)
	w.expectDigests(time.Hour)
	w.requireReason(notifyq.ReasonCategoryLimit, due, later)
}

func TestEachBrowserGetsItsOwnDigest(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	w := newWorld(t)
	for _, item := range [][2]string{{"a", "phone"}, {"b", "laptop"}, {"c", "phone"}} {
		w.schedule(item[0], hourly, func(n *notifyq.Notification) {
			n.Payload = fmt.Appendf(nil, `{"text":%q,"subscription":{"endpoint":"https://push.example.com/%s","keys":{}}}`, item[0], item[1])
		})
	}
	w.schedule("d", hourly)
	w.expectDigests(time.Hour, "a c", "b", "d")
}
