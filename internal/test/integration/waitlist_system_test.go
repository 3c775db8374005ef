//go:build system

package integration

import (
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
)

// The jobs on a waitlist are due at least an hour after the next opening.
const dueAtOpening = `@notification_queue where next_attempt_at < now() + interval '90 minutes'`

// awaitWaitlisted waits until every job has been refused, and at most n are due at the next opening.
func (b *bundle) awaitWaitlisted(n int) {
	b.t.Helper()
	require.Eventually(b.t, func() bool {
		return b.count(`@notification_queue where waits_for is null or next_attempt_at < now()`) == 0 && b.count(dueAtOpening) <= n
	}, time.Minute, 20*time.Millisecond)
}

// reachOpening lets the hour pass for the slots, the checks of waitlists and the jobs ahead of them.
func (b *bundle) reachOpening() {
	b.exec(`update @category_usage set used_at = used_at - interval '61 minutes'`)
	b.exec(`update @notification_queue set next_attempt_at = next_attempt_at - interval '61 minutes' where id in (select id from ` + dueAtOpening + `)`)
}

func (b *bundle) requireSent(ids ...uuid.UUID) {
	b.t.Helper()
	b.awaitCount(notifyq.StatusSent, len(ids))
	require.Equal(b.t, len(ids), b.count(`@notification_outcomes where id = any($1) and attempt_count = 1`, ids))
}

func TestSystemWaitlistKeepsOrderAndPriority(t *testing.T) {
	t.Parallel()
	const most, batch = 10, 18
	b := newBundle(t)
	b.setNews(newsPerHour(most, false))
	ids := b.scheduleMany(300, asNews)
	cfg := b.config(accepting())
	cfg.Concurrency = 1
	b.start(cfg)
	for opening := 1; opening <= 4; opening++ {
		b.requireSent(ids[:opening*most]...)
		b.awaitWaitlisted(3 * batch)
		require.Eventually(t, func() bool { return b.count(dueAtOpening) >= most }, time.Minute, 20*time.Millisecond)
		if opening == 4 {
			ids[5*most-1] = b.schedule(asNews, func(n *notifyq.Notification) { n.Priority = notifyq.PriorityHigh })
		}
		b.awaitPolicyCause(b.schedule(asNews), notifyq.CauseCategoryLimit) // it must not overtake the waitlist
		b.awaitWaitlisted(3 * batch)
		b.reachOpening()
	}
	b.requireSent(ids[:5*most]...)
}

func TestSystemWaitlistFillsTheOpeningsOfCancelledAndExpiredJobs(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	b.setNews(newsPerHour(1, false))
	b.run(accepting())
	b.run(accepting())
	first := b.await(b.schedule(asNews), notifyq.StatusSent).ID
	for range 60 {
		b.schedule(asNews, func(n *notifyq.Notification) { n.Group = "cancelled" })
	}
	b.scheduleAll(expiringNews(300))
	rest := b.scheduleMany(100, asNews)
	b.awaitWaitlisted(2 * 2 * 9)
	require.Zero(t, b.count(dueAtOpening+` and id = any($1)`, rest[40:]))

	why, err := b.client.Explain(t.Context(), rest[99])
	require.NoError(t, err)
	require.Equal(t, notifyq.CauseCategoryLimit, why.Causes[0].Code)
	require.Contains(t, why.Causes[0].Text, "waits behind the recipient's earlier jobs")
	require.Zero(t, why.Causes[0].Until)

	_, err = b.client.Group("cancelled").Cancel(t.Context(), operator)
	require.NoError(t, err)
	b.exec(`with q as (update @notification_queue set expires_at = now() where expires_at is not null)
		update @notifications set expires_at = now() where expires_at is not null`)
	b.exec(`update @category_usage set used_at = now() where limit_key = $1`, uuid.Nil) // as before the opening
	require.Eventually(t, func() bool { return b.count(dueAtOpening+` and id = $1`, rest[0]) == 1 }, time.Minute, 20*time.Millisecond)
	b.awaitPolicyCause(rest[0], notifyq.CauseCategoryLimit)
	require.Zero(t, b.count(`@notification_outcomes where id = any($1)`, rest))

	b.setNews(notifyq.Policy{})
	b.requireSent(append(rest, first)...)
	b.exec(`update @category_usage set used_at = now() where limit_key = $1`, uuid.Nil)
	require.Eventually(t, func() bool { return b.count(`@category_usage where limit_key = $1`, uuid.Nil) == 0 }, time.Minute, 20*time.Millisecond)
}

func expiringNews(n int) []notifyq.Notification {
	ns := emails("expiring", n)
	for i := range ns {
		asNews(&ns[i])
		ns[i].ExpiresAt = time.Now().Add(24 * time.Hour)
	}
	return ns
}

// awaitDue waits until a job's due time meets a condition.
func (b *bundle) awaitDue(id uuid.UUID, when string) {
	b.t.Helper()
	require.Eventually(b.t, func() bool {
		return b.count(`@notification_queue where id = $1 and next_attempt_at `+when, id) == 1
	}, time.Minute, 20*time.Millisecond)
}

// overdueFallback returns a fallback that waits for its primary, which is on a waitlist behind the group "ahead" and would
// expire before the waitlist's end.
func (b *bundle) overdueFallback() uuid.UUID {
	b.t.Helper()
	b.setNews(notifyq.Policy{Limits: []notifyq.CategoryLimit{{Max: 1, Window: time.Hour}}})
	cfg := b.config(accepting())
	cfg.Providers["CHAT"] = notifyq.ProviderConfig{Provider: accepting()}
	b.start(cfg)
	b.await(b.schedule(asNews), notifyq.StatusSent)
	b.scheduleMany(18, func(n *notifyq.Notification) { n.Category, n.Group = "news", "ahead" })
	primary := b.schedule(asNews, func(n *notifyq.Notification) {
		n.ExpiresAt = time.Now().Add(10 * time.Hour)
		n.Fallback = &notifyq.Fallback{After: time.Minute, Channel: "CHAT", Recipient: "ann", Payload: []byte(`{}`)}
	})
	fallback := b.job(primary).FallbackID
	b.awaitDue(primary, `> now() + interval '10 hours'`)
	b.exec(`update @notification_queue set next_attempt_at = now(), deadline_at = now() where id = $1`, fallback)
	b.client.Wake()
	b.awaitDue(fallback, `> now() + interval '2 hours'`)
	return fallback
}

func TestSystemFallbackLeavesTheWaitlistWithItsPrimary(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	fallback := b.overdueFallback()
	why, err := b.client.Explain(t.Context(), fallback)
	require.NoError(t, err)
	require.Contains(t, why.Causes[0].Text, "waits behind the recipient's earlier jobs")
	require.NotContains(t, why.Causes[0].Text, "expire")
	require.Zero(t, why.Causes[0].Until)

	_, err = b.client.Group("ahead").Cancel(t.Context(), operator)
	require.NoError(t, err)
	b.exec(`update @category_usage set used_at = now() where limit_key = $1`, uuid.Nil)
	b.awaitDue(fallback, `< now() + interval '62 minutes'`)
}

func TestSystemFallbackFollowsItsPrimaryAfterAPolicyChange(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	fallback := b.overdueFallback()
	require.NoError(t, b.client.PauseChannel(t.Context(), notifyq.ChannelEmail, operator))
	b.setNews(notifyq.Policy{})
	b.awaitDue(fallback, `<= now() + interval '1 minute'`)
}

func TestSystemErasureDeletesTheWaitlistsThatItEmpties(t *testing.T) {
	t.Parallel()
	const waitlists = `@category_usage where limit_key = '00000000-0000-0000-0000-000000000000'`
	b := newBundle(t)
	b.setNews(newsPerHour(1, false))
	byUser, err := notifyq.NewClient(b.Pool, notifyq.ClientConfig{Schema: b.Schema, RecipientKey: func(notifyq.Channel, string) string { return "user:7" }})
	require.NoError(t, err)
	for i, n := range emails("news", 60) {
		n.Category, n.Recipient = "news", []string{"ann@work.example", "ann@home.example"}[i/30]
		_, err := byUser.Schedule(t.Context(), n)
		require.NoError(t, err)
	}
	b.run(accepting())
	b.awaitWaitlisted(2 * 9)
	require.Eventually(t, func() bool { return b.count(waitlists+` and used_at > now() + interval '30 minutes'`) == 1 }, time.Minute, 20*time.Millisecond)

	_, err = b.client.EraseRecipient(t.Context(), "ann@work.example")
	require.NoError(t, err)
	require.Equal(t, 1, b.count(waitlists), "the jobs to the other address still need it")
	_, err = b.client.EraseRecipient(t.Context(), "ann@home.example")
	require.NoError(t, err)
	require.Zero(t, b.count(waitlists), "its key is a hash of the recipient")
}
