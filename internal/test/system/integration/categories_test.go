package integration

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5/stdlib"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/test/dbtest"
	"github.com/notifyq/notifyq/notifyqtype"
)

func asNews(n *notifyq.Notification) { n.Category = "news" }

func newsPerHour(n int, drop bool) notifyq.Policy {
	return notifyq.Policy{Limits: []notifyq.CategoryLimit{{Max: n, Window: time.Hour, Channel: "EMAIL", Drop: drop}}}
}

var quietNights = notifyq.Policy{TimeZone: "UTC", QuietHours: []notifyq.QuietHours{{From: "21:00", Until: "08:00"}}}

// bundleAtMidnight sets the database's clock to 00:00 UTC.
func bundleAtMidnight(t *testing.T) (*bundle, time.Time) {
	midnight := time.Now().Truncate(24 * time.Hour).Add(24 * time.Hour)
	return bundleOn(t, dbtest.NewAhead(t, time.Until(midnight))), midnight
}

func (b *bundle) setNews(p notifyq.Policy) {
	b.t.Helper()
	require.NoError(b.t, b.client.Policies().Set(b.t.Context(), "news", p, operator))
}

func (b *bundle) awaitPolicyCause(id uuid.UUID, code notifyq.CauseCode) notifyq.Job {
	b.t.Helper()
	b.awaitJob(id, func(notifyq.Job) bool {
		why, err := b.client.Explain(b.t.Context(), id)
		require.NoError(b.t, err)
		return slices.ContainsFunc(why.Causes, func(c notifyq.Cause) bool { return c.Code == code })
	})
	return b.job(id)
}

func TestCategoryLimitIsExactAcrossWorkers(t *testing.T) {
	t.Parallel()
	b, c := newBundle(t), accepting()
	b.setNews(newsPerHour(3, true))
	ns := emails("n", 400)
	for i := range ns {
		ns[i].Category = "news"
		ns[i].Tenant = fmt.Sprint(i % 2)
		ns[i].Recipient = fmt.Sprintf("%d@example.test", i%5)
	}
	for range 3 {
		cfg := b.config(c)
		cfg.RateLimits = []notifyq.RateLimit{{Max: 4, Window: time.Hour}}
		b.start(cfg)
	}
	b.scheduleAll(ns)
	b.awaitCount(notifyq.StatusCancelled, 370)
	b.awaitCount(notifyq.StatusSent, 30)
	got := map[string]int{}
	for _, d := range c.all() {
		got[d.Tenant+d.Recipient]++
		require.LessOrEqual(t, got[d.Tenant+d.Recipient], 3)
	}
	require.Equal(t, 370, b.count(`@notification_outcomes where reason = $1 and attempt_count = 0`, notifyq.ReasonCategoryLimit))
	require.Equal(t, 30, b.count("@rate_limit_reservations"), "a dropped job must use no worker slot")

	_, err := b.client.EraseRecipient(t.Context(), "0@example.test")
	require.NoError(t, err)
	require.Equal(t, 24, b.count("@category_usage"))
	b.exec(`update @category_usage set keep_until = now() - interval '1 second' where job_id in (select job_id from @category_usage limit 4)`)
	_, err = b.store.PruneUsage(t.Context(), b.Pool, uuid.Nil, 0, 100)
	require.NoError(t, err)
	require.Equal(t, 20, b.count("@category_usage"))
}

// A fast drain to many recipients admits jobs in bulk and in advance.
func TestCategoryLimitsCombineAcrossChannels(t *testing.T) {
	t.Parallel()
	b, c := newBundle(t), accepting()
	p := newsPerHour(1, true)
	p.Limits = append(p.Limits, notifyq.CategoryLimit{Max: 2, Window: 24 * time.Hour, Drop: true})
	b.setNews(p)
	const recipients = 250
	ns := emails("n", 4*recipients)
	for i := range ns {
		ns[i].Category, ns[i].Recipient = "news", fmt.Sprintf("%d@example.test", i%recipients)
		ns[i].Channel = []notifyq.Channel{"EMAIL", "CHAT"}[i/recipients%2]
	}
	b.scheduleAll(ns)
	for range 2 {
		cfg := b.config(c)
		cfg.Providers["CHAT"] = notifyq.ProviderConfig{Provider: c}
		b.start(cfg)
	}
	b.awaitCount(notifyq.StatusCancelled, 2*recipients)
	b.awaitCount(notifyq.StatusSent, 2*recipients)
	all, mail := map[string]int{}, map[string]int{}
	for _, d := range c.all() {
		all[d.Recipient]++
		if d.Channel == "EMAIL" {
			mail[d.Recipient]++
		}
		require.LessOrEqual(t, all[d.Recipient], 2)
		require.LessOrEqual(t, mail[d.Recipient], 1)
	}
}

func TestCategoryLimitDeliversWaitingJobsInOrder(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	b.setNews(newsPerHour(1, false))
	ids := b.scheduleMany(3, asNews)
	c := accepting()
	b.run(c)

	for i, id := range ids {
		require.Equal(t, id, c.next(t).Key)
		require.Equal(t, 1, b.await(id, notifyq.StatusSent).AttemptCount)
		require.Eventually(t, func() bool {
			return b.count(`@notification_queue where status = 0 and next_attempt_at > now() + interval '30 minutes'`) == len(ids[i+1:])
		}, patience, poll, "the others wait for the next opening")

		b.exec(`update @category_usage set used_at = used_at - interval '1 hour'`)
		b.exec(`update @notification_queue set next_attempt_at = next_attempt_at - interval '1 hour'`)
	}
	require.Zero(t, b.count("@rate_limit_reservations"))
}

func TestCategorySlotIsUsedOnlyByStartedJobs(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	b.setNews(newsPerHour(2, true))
	cfg := b.config(accepting())
	cfg.RateLimits = []notifyq.RateLimit{{Max: 1, Window: time.Hour}}
	cfg.Prepare = func(_ context.Context, d *notifyq.Delivery) error {
		return map[string]error{"snooze": notifyq.Snooze(time.Now().Add(time.Hour)), "skip": notifyq.Skip("")}[d.Group]
	}
	b.start(cfg)
	b.schedule(asNews, func(n *notifyq.Notification) { n.Group = "snooze" })
	b.await(b.schedule(asNews, func(n *notifyq.Notification) { n.Group = "skip" }), notifyq.StatusCancelled)
	b.await(b.schedule(asNews), notifyq.StatusSent)
	for _, id := range b.scheduleMany(5, asNews) {
		b.awaitPolicyCause(id, notifyqtype.CauseRateLimited)
	}
	require.Equal(t, 1, b.count("@category_usage"))
}

func TestCategorySlotIsReturnedIfTheStartFails(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	b.setNews(newsPerHour(1, true))
	b.schedule(asNews, parked)
	b.sabotage("notification_queue", "update", "new.started_at is not null", "53100")
	w := b.run(accepting())
	b.logs.await(t, "worker.start_failed")
	require.NoError(t, w.drain())
	require.Zero(t, b.count("@category_usage"))
}

func TestCategoryPolicyAppliesToRetries(t *testing.T) {
	t.Parallel()
	b, _ := bundleAtMidnight(t)
	b.setNews(newsPerHour(1, true))
	id := b.schedule(asNews, withAttempts(1000))
	b.run(failing(notifyq.WithScope(errors.New("busy"), notifyq.ScopeMessage)))
	b.awaitJob(id, func(j notifyq.Job) bool { return j.AttemptCount > 2 }) // its own slot does not count against it
	b.setNews(quietNights)
	b.awaitPolicyCause(id, notifyqtype.CauseQuietHours)
	require.NoError(t, b.client.PauseChannel(t.Context(), "EMAIL", operator))
	b.setNews(notifyq.Policy{})
	require.Equal(t, 1, b.count(`@notification_queue where next_attempt_at <= now() and tried_since between now() - interval '5 minutes' and now() + interval '1 minute'`),
		"the retry period must grow only by the time waited")
}

func TestCategoryQuietHoursOverridesAndEssential(t *testing.T) {
	t.Parallel()
	b, midnight := bundleAtMidnight(t)
	ctx, acme := t.Context(), b.client.ForTenant("acme").Policies()
	b.setNews(quietNights)
	require.NoError(t, acme.Set(ctx, "news", newsPerHour(1, false), operator))
	requireInvalid(t, acme.Set(ctx, "news", notifyq.Policy{Essential: true}, operator), "Essential")
	unknownZone := b.schedule(asNews)
	b.exec(`update @notifications set time_zone = 'Mars/Olympus'`)
	cfg := b.config(accepting())
	cfg.RateLimits = []notifyq.RateLimit{{Max: 4, Window: time.Hour}}
	b.start(cfg)
	b.awaitPolicyCause(unknownZone, notifyqtype.CausePolicyUnusable)
	in := func(tenant, zone string) uuid.UUID {
		return b.schedule(asNews, func(n *notifyq.Notification) { n.Tenant, n.TimeZone = tenant, zone })
	}
	for zone, wait := range map[string]time.Duration{"": 8 * time.Hour, "Asia/Kolkata": 150 * time.Minute} {
		job := b.awaitPolicyCause(in("", zone), notifyqtype.CauseQuietHours)
		require.WithinRange(t, job.NextAttemptAt, midnight.Add(wait), midnight.Add(wait+30*time.Second))
		require.Zero(t, job.AttemptCount)
	}
	b.await(in("", "Asia/Tokyo"), notifyq.StatusSent)
	b.await(in("acme", ""), notifyq.StatusSent)
	b.awaitPolicyCause(in("acme", ""), notifyqtype.CauseCategoryLimit)

	b.setNews(notifyq.Policy{Essential: true})
	b.awaitCount(notifyq.StatusSent, 6)
	b.awaitPolicyCause(in("", ""), notifyqtype.CauseRateLimited)
}

func TestCategoryChangeReachesWaitingJobs(t *testing.T) {
	t.Parallel()
	b, _ := bundleAtMidnight(t)
	b.setNews(quietNights)
	ids := b.scheduleMany(1100, asNews)
	b.run(accepting())
	first := b.awaitPolicyCause(ids[0], notifyqtype.CauseQuietHours)
	b.awaitPolicyCause(ids[1099], notifyqtype.CauseQuietHours)
	outdated := one[string](b, `select waits_for from @notification_queue where id = $1`, ids[0])
	b.setNews(quietNights)
	require.Equal(t, first, b.job(ids[0]), "an unchanged policy must wake no job")

	db := stdlib.OpenDBFromPool(b.Pool)
	defer db.Close()
	tx, err := db.BeginTx(t.Context(), nil)
	require.NoError(t, err)
	defer tx.Rollback()
	require.NoError(t, b.client.Policies().SetSQLTx(t.Context(), tx, "other", quietNights, operator))
	require.NoError(t, b.client.Policies().DeleteSQLTx(t.Context(), tx, "news", operator))
	require.NoError(t, tx.Commit())
	b.awaitCount(notifyq.StatusSent, len(ids))
	require.Equal(t, 2, b.count(`@operations where category = 'news' and actor = $1`, operator.Actor), "the unchanged policy has no entry")

	// A slow worker records its verdict after the change.
	late := b.schedule(asNews, func(n *notifyq.Notification) { n.Delay = time.Hour })
	b.exec(`update @notification_queue set waits_for = $1`, outdated)
	b.await(late, notifyq.StatusSent)
}

func TestCategoryPoliciesAreListedInPages(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	b.exec(`insert into @category_policies select now(), o, t, 'c' || n, '{}'
		from generate_series(1, 110) n, (values (false, ''), (true, ''), (true, 'a b')) v (o, t)`)
	for client, want := range map[*notifyq.Client]int{b.client: 330, b.client.ForTenant(""): 220, b.client.ForTenant("z"): 110} {
		for cursor, more := "", true; more; more = cursor != "" {
			page, next, err := client.Policies().List(t.Context(), cursor)
			require.NoError(t, err)
			want, cursor = want-len(page), next
		}
		require.Zero(t, want)
	}
}
