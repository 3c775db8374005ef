package integration

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/test/dbtest"
	"github.com/notifyq/notifyq/notifyqtype"
)

// The jobs on a waitlist are due at least an hour after the next opening.
const dueAtOpening = `@notification_queue where next_attempt_at < now() + interval '90 minutes'`

const (
	afterOpening = `> now() + interval '90 minutes'`
	waitlists    = `@category_usage where limit_key = '00000000-0000-0000-0000-000000000000'`
)

// awaitWaitlisted waits until every job has been refused, and at most n are due at the next opening.
func (b *bundle) awaitWaitlisted(n int) {
	b.t.Helper()
	require.EventuallyWithT(b.t, func(t *assert.CollectT) {
		assert.Zero(t, b.count(`@notification_queue where waits_for is null or next_attempt_at < now()`), "not refused")
		assert.LessOrEqual(t, b.count(dueAtOpening), n, "due at the opening")
	}, time.Minute, 20*time.Millisecond)
}

// reachOpening lets the hour pass for the slots, the checks of waitlists and the jobs ahead of them. A due time in the
// past would be behind the worker's claim mark, so newer jobs could be claimed first.
func (b *bundle) reachOpening() { b.reachOpeningThrough(uuid.Max) }

// reachOpeningThrough is like reachOpening, but makes no job after last due.
func (b *bundle) reachOpeningThrough(last uuid.UUID) {
	b.exec(`with slots as (update @category_usage set used_at = used_at - interval '61 minutes')
		update @notification_queue set next_attempt_at = now() where id <= $1 and id in (select id from `+dueAtOpening+`)`, last)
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
		b.awaitPolicyCause(b.schedule(asNews), notifyqtype.CauseCategoryLimit) // it must not overtake the waitlist
		b.awaitWaitlisted(3 * batch)
		b.reachOpening()
	}
	b.requireSent(ids[:5*most]...)
}

func TestSystemJobWhoseRefusalIsRecordedLateJoinsItsWaitlist(t *testing.T) {
	t.Parallel()
	requireLateRefusalJoins(t, func(*notifyq.Notification) {})
}

func requireLateRefusalJoins(t *testing.T, kind func(*notifyq.Notification)) {
	b := newBundle(t)
	b.setNews(newsPerHour(1, false))
	b.run(accepting())
	b.await(b.schedule(asNews), notifyq.StatusSent)
	b.scheduleMany(18, asNews)
	b.awaitWaitlisted(18)

	deferring, release := b.block("notification_queue", "update", `new.waits_for like 'category %' and new.max_attempts = 7`)
	late := b.schedule(asNews, kind, func(n *notifyq.Notification) { n.MaxAttempts = 7 })
	deferring()
	b.awaitDue(b.schedule(asNews), afterOpening) // the waitlist has been updated since the refusal
	release()
	b.awaitDue(late, afterOpening)
	require.Equal(t, 18, b.count(dueAtOpening))
}

func TestSystemDigestItemWhoseRefusalIsRecordedLateJoinsItsWaitlist(t *testing.T) {
	t.Parallel()
	requireLateRefusalJoins(t, func(n *notifyq.Notification) { n.Digest = &notifyq.Digest{Window: time.Second} })
}

func TestSystemJobJoinsItsWaitlistAfterTheOpeningHasMoved(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	b.setNews(newsPerHour(1, false))
	b.run(accepting())
	sent := b.await(b.schedule(asNews), notifyq.StatusSent).ID
	b.scheduleMany(18, asNews)
	b.awaitWaitlisted(18)
	b.exec(`update @category_usage set used_at = used_at + interval '200 ms' where job_id = $1`, sent) // as by a repeated admission
	b.awaitDue(b.schedule(asNews), afterOpening)
}

func TestSystemWaitlistReleasesJobsWhoseZoneTheHookChanged(t *testing.T) {
	t.Parallel()
	const most, batch = 10, 18
	b := newBundle(t)
	b.setNews(newsPerHour(most, false))
	b.scheduleMany(100, asNews, toUser("ann"))
	b.start(b.resolving(func(t *notifyq.Target) { t.TimeZone = "Asia/Tokyo" }))
	for opening := 1; opening <= 5; opening++ {
		b.awaitCount(notifyq.StatusSent, opening*most)
		b.awaitWaitlisted(3 * batch)
		require.Eventually(t, func() bool { return b.count(dueAtOpening) >= most }, time.Minute, 20*time.Millisecond)
		b.reachOpening()
	}
	b.awaitCount(notifyq.StatusSent, 6*most)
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
	require.Equal(t, notifyqtype.CauseCategoryLimit, why.Causes[0].Code)
	require.Contains(t, why.Causes[0].Text, "waits behind the recipient's earlier jobs")

	_, err = b.client.Group("cancelled").Cancel(t.Context(), operator)
	require.NoError(t, err)
	b.exec(`with q as (update @notification_queue set expires_at = now() where expires_at is not null)
		update @notifications set expires_at = now() where expires_at is not null`)
	b.exec(`update @category_usage set used_at = now() where limit_key = $1`, uuid.Nil) // as before the opening
	require.Eventually(t, func() bool { return b.count(dueAtOpening+` and id = $1`, rest[0]) == 1 }, time.Minute, 20*time.Millisecond)
	b.awaitPolicyCause(rest[0], notifyqtype.CauseCategoryLimit)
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

// fallbackOfRefusedJob returns a fallback whose primary is far from its turn.
func (b *bundle) fallbackOfRefusedJob() uuid.UUID {
	b.t.Helper()
	b.setNews(notifyq.Policy{Limits: []notifyq.CategoryLimit{{Max: 1, Window: time.Hour}}})
	cfg := b.config(accepting())
	cfg.Providers["CHAT"] = notifyq.ProviderConfig{Provider: accepting()}
	b.start(cfg)
	b.await(b.schedule(asNews), notifyq.StatusSent)
	b.scheduleMany(18, asNews)
	primary := b.schedule(asNews, func(n *notifyq.Notification) {
		n.ExpiresAt = time.Now().Add(10 * time.Hour)
		n.Fallback = &notifyq.Fallback{After: 30 * time.Second, Channel: "CHAT", Recipient: "ann", Payload: []byte(`{}`)}
	})
	fallback := b.job(primary).FallbackID
	b.awaitDue(b.schedule(asNews), afterOpening)
	return fallback
}

func (b *bundle) makeOverdue(fallback uuid.UUID) {
	b.t.Helper()
	b.exec(`update @notification_queue set next_attempt_at = now(), deadline_at = now() where id = $1`, fallback)
	b.client.Wake()
}

// overdueFallback returns a fallback that waits for its primary, which is far from its turn.
func (b *bundle) overdueFallback() uuid.UUID {
	b.t.Helper()
	fallback := b.fallbackOfRefusedJob()
	b.makeOverdue(fallback)
	b.awaitDue(fallback, `> now() + interval '30 minutes'`)
	return fallback
}

func TestSystemWaitlistDoesNotDelayAFallback(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	fallback := b.overdueFallback()
	require.Equal(t, 1, b.count(dueAtOpening+` and id = $1`, fallback), "it must be checked at the opening, before it expires")
	require.NoError(t, b.client.PauseChannel(t.Context(), notifyq.ChannelEmail, operator))
	b.reachOpening()
	b.await(fallback, notifyq.StatusSent)
}

func TestSystemFallbackFollowsItsPrimaryAfterAPolicyChange(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	fallback := b.overdueFallback()
	require.NoError(t, b.client.PauseChannel(t.Context(), notifyq.ChannelEmail, operator))
	b.setNews(notifyq.Policy{})
	b.awaitDue(fallback, `<= now() + interval '1 minute'`)
}

func TestSystemFallbackDeferredAfterAPolicyChangeFollowsItsPrimary(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	fallback := b.fallbackOfRefusedJob()
	deferring, release := b.block("notification_queue", "update", `old.status = 1 and new.waits_for = 'fallback'`)
	b.makeOverdue(fallback)
	deferring()
	require.NoError(t, b.client.PauseChannel(t.Context(), notifyq.ChannelEmail, operator))
	b.setNews(notifyq.Policy{})
	require.Eventually(t, func() bool { return b.count(`@notification_queue where waits_for like 'category %'`) == 0 }, patience, poll)
	release()
	require.Eventually(t, func() bool {
		return b.count(`@notification_queue where id = $1 and (status = 1 or next_attempt_at > now() + interval '5 minutes')`, fallback) == 0
	}, patience, poll)
}

// oneUser schedules jobs for addresses that share a recipient key.
func (b *bundle) oneUser(each int, addresses ...string) (ids []uuid.UUID) {
	b.t.Helper()
	client, err := notifyq.NewClient(b.Pool, dbtest.WithMargins(notifyq.ClientConfig{Schema: b.Schema, RecipientKey: func(notifyq.Channel, string) string { return "user:7" }}))
	require.NoError(b.t, err)
	for i, n := range emails("news", each*len(addresses)) {
		n.Category, n.Recipient = "news", addresses[i/each]
		job, err := client.Schedule(b.t.Context(), n)
		require.NoError(b.t, err)
		ids = append(ids, job.ID)
	}
	return ids
}

func TestSystemHeldDestinationDoesNotStallAnotherAddress(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	b.setNews(newsPerHour(1, false))
	ids := b.oneUser(30, "ann@work.example", "ann@home.example")
	cfg := b.config(newCourier(func(_ context.Context, d notifyq.Delivery) error {
		if strings.HasPrefix(d.Recipient, "failing") {
			return errors.New("try later")
		}
		return nil
	}))
	cfg.Concurrency = 1
	b.start(cfg)
	b.requireSent(ids[0])
	b.awaitWaitlisted(2 * 2 * 9)

	// Another worker has opened the circuit and postponed its probes. This one joins it after failures of its own.
	b.exec(`insert into @holds (channel, open, kind, tenant, destination, recipient, cause, wide, job_id, since, probe_at, retry_at, expires_at)
		select 'EMAIL', true, 3, '', 'work.example', 0, 'failing', false, $1, now(), later, later, later
		  from (select now() + interval '1 hour' as later) t`, ids[0])
	require.Eventually(t, func() bool {
		b.scheduleMany(5, func(n *notifyq.Notification) { n.Recipient = "failing-" + n.IdempotencyKey + "@work.example" })
		return b.count(`@notification_queue where subqueue = 'work.example' and last_error is null`) > 0
	}, time.Minute, 100*time.Millisecond)
	b.reachOpeningThrough(ids[30]) // after failures, a worker also tries the newest due job, which could take the slot
	b.requireSent(ids[0], ids[30])
}

// fullWaitlist fills a limit of one an hour. It returns the sent job, and the jobs behind the group "ahead".
func (b *bundle) fullWaitlist(ahead int) (sent uuid.UUID, behind []uuid.UUID) {
	b.t.Helper()
	b.setNews(newsPerHour(1, false))
	cfg := b.config(accepting())
	cfg.Concurrency = 1
	b.start(cfg)
	sent = b.await(b.schedule(asNews), notifyq.StatusSent).ID
	b.scheduleMany(ahead, asNews, func(n *notifyq.Notification) { n.Group = "ahead" })
	behind = b.scheduleMany(5, asNews, func(n *notifyq.Notification) { n.Group = "behind" })
	b.awaitWaitlisted(2 * 9)
	require.Eventually(b.t, func() bool { return b.count(waitlists+` and used_at > now() + interval '30 minutes'`) == 1 }, time.Minute, 20*time.Millisecond)
	return sent, behind
}

func TestSystemPausedGroupDoesNotStallAWaitlist(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	sent, behind := b.fullWaitlist(300)
	require.NoError(t, b.client.Group("ahead").Pause(t.Context(), operator))
	b.reachOpening()
	b.requireSent(sent, behind[0])
}

func TestSystemNewJobDoesNotOvertakeAWaitlist(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	sent, behind := b.fullWaitlist(18)
	// The worker deletes the empty waitlist, which shows that it has seen how soon the other one is checked.
	b.exec(`with soon as (update @category_usage set used_at = now() + interval '9 seconds' where limit_key = $1)
		insert into @category_usage (job_id, limit_key, claim_token, channel, used_at, keep_until)
		values ($1, $1, $1, 'EMAIL 2 9 ' || $1::uuid, now(), now())`, uuid.Nil)
	require.Eventually(t, func() bool { return b.count(`@category_usage where job_id = $1`, uuid.Nil) == 0 }, time.Minute, 20*time.Millisecond)

	_, err := b.client.Group("ahead").Cancel(t.Context(), operator)
	require.NoError(t, err)
	b.exec(`update @category_usage set used_at = used_at - interval '61 minutes' where job_id = $1`, sent)
	b.schedule(asNews)
	b.requireSent(sent, behind[0])
}

func TestSystemEstimatesUseTheNextOpeningOfAWaitlist(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	_, behind := b.fullWaitlist(18)
	var opening time.Time
	require.NoError(t, b.Pool.QueryRow(t.Context(), `select min(next_attempt_at) from `+b.Schema+`.notification_queue`).Scan(&opening))

	progress, err := b.client.Group("behind").Progress(t.Context())
	require.NoError(t, err)
	assert.Equal(t, opening.UTC(), progress.EstimatedEnd)
	why, err := b.client.Explain(t.Context(), behind[0])
	require.NoError(t, err)
	assert.Equal(t, opening.UTC(), why.Causes[0].Until.UTC())
}

func TestSystemErasureDeletesTheWaitlistsThatItEmpties(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	b.setNews(newsPerHour(1, false))
	b.oneUser(30, "ann@work.example", "ann@home.example")
	b.run(accepting())
	b.awaitWaitlisted(2 * 2 * 9)
	require.Eventually(t, func() bool { return b.count(waitlists+` and used_at > now() + interval '30 minutes'`) == 2 }, time.Minute, 20*time.Millisecond)

	_, err := b.client.EraseRecipient(t.Context(), "ann@work.example")
	require.NoError(t, err)
	require.Equal(t, 1, b.count(waitlists), "the other address keeps its own")
	_, err = b.client.EraseRecipient(t.Context(), "ann@home.example")
	require.NoError(t, err)
	require.Zero(t, b.count(waitlists), "its key is a hash of the recipient")
}
