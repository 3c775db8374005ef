package integration

import (
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/store"
	"github.com/notifyq/notifyq/notifyqtype"
)

// deleteJobs removes what remains of damaged jobs, so that the invariants hold at the end of the test.
func (b *bundle) deleteJobs(ids ...uuid.UUID) {
	b.t.Helper()
	for _, table := range []string{"notification_queue", "notification_attempts", "notification_outcomes", "notifications"} {
		b.exec(`delete from @`+table+` where id = any($1)`, ids)
	}
}

func TestDeletedNotificationsDoNotBlockLaterJobs(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	deleted := b.scheduleMany(300)
	between := b.schedule()
	deleted = append(deleted, b.scheduleMany(300)...)
	last := b.schedule()
	tomorrow := b.schedule(func(n *notifyq.Notification) { n.Delay = 24 * time.Hour })
	b.exec(`delete from @notifications where id = any($1) or id = $2`, deleted, tomorrow)

	mail := accepting()
	b.run(mail)
	b.await(between, notifyq.StatusSent)
	b.await(last, notifyq.StatusSent)

	require.EqualValues(t, 600, b.logs.await(t, "worker.dangling_rows_deleted").attrs["rows"])
	requireOnce(t, mail, []uuid.UUID{between, last})
	require.Equal(t, tomorrow, one[uuid.UUID](b, `select id from @notification_queue`), "it blocks nothing yet")
	b.deleteJobs(tomorrow)
}

func TestDanglingRowsAreFoundAtOnceAmongManyTenants(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	b.scheduleMany(700, func(n *notifyq.Notification) {
		n.Tenant = n.IdempotencyKey
		n.Delay = time.Hour
	})
	b.limitTenant("paused", notifyq.TenantLimits{Paused: true})
	b.scheduleMany(100, ownedBy("paused"))
	b.exec(`delete from @notifications where id = any($1)`, b.scheduleMany(100, ownedBy("zeta")))
	later := b.schedule(ownedBy("zeta"))

	b.start(repairOnce(b.config(accepting())))

	b.await(later, notifyq.StatusSent)
	require.Equal(t, 800, b.count("@notification_queue"))
}

func TestDanglingRowsAreNoCandidatesForAProbe(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	ids := b.scheduleMany(2)
	b.exec(`delete from @notifications where id = $1`, ids[0])

	ranges := []store.Range{{Priority: 2, Partition: &store.Partition{}, Limit: 1}}
	found, err := b.store.Candidates(t.Context(), b.Pool, "EMAIL", ranges)
	require.NoError(t, err)
	require.Len(t, found, 1)
	require.Equal(t, ids[1], found[0].ID)
	b.deleteJobs(ids...)
}

// repairOnce makes a worker repair only when it starts.
func repairOnce(cfg notifyq.WorkerConfig) notifyq.WorkerConfig {
	cfg.RecoveryInterval = time.Hour
	return cfg
}

// beforeSecondRepair is shorter than the longest interval of the repair.
const beforeSecondRepair = 20 * time.Second

func TestDanglingRowsDoNotFillABacklog(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	tomorrow := func(n *notifyq.Notification) { n.Delay = 24 * time.Hour }
	for range 5 {
		b.scheduleMany(1000, tomorrow)
	}

	b.limitTenant("acme", notifyq.TenantLimits{Backlog: 5})
	ids := b.scheduleMany(5, ownedBy("acme"), tomorrow)
	b.exec(`delete from @notifications where id = $1`, ids[2])

	b.start(repairOnce(b.config(accepting())))
	require.Eventually(t, func() bool { return b.count("@notification_queue where id = $1", ids[2]) == 0 }, beforeSecondRepair, poll)
	b.logs.await(t, "worker.dangling_rows_deleted")
	b.await(b.schedule(ownedBy("acme")), notifyq.StatusSent)
}

func TestPurgeDeletesDanglingRows(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	ids := b.scheduleMany(2, ownedBy("acme"), func(n *notifyq.Notification) { n.Sensitive = true })
	b.exec(`delete from @notifications where id = $1`, ids[0])

	require.NoError(t, errorOf(b.client.PurgeTenant(t.Context(), "acme", operator)))
	require.NoError(t, b.continuePurge("acme"))
	require.Zero(t, b.count("@notification_queue"))
}

func TestBookingsOfDeletedJobsDoNotDelayTheirRecipient(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	cfg := b.config(accepting())
	cfg.RateLimits = []notifyq.RateLimit{{Max: 1, Window: time.Hour}}
	b.start(cfg)
	b.await(b.schedule(), notifyq.StatusSent)

	awaitBookings := func(n int) {
		require.Eventually(t, func() bool { return b.count("@rate_limit_reservations where booked") == n }, patience, poll)
	}
	for i, table := range []string{"notifications", "notification_queue"} {
		deleted := b.scheduleMany(20)
		awaitBookings(i + 20)
		behind := b.schedule()
		awaitBookings(i + 21)

		b.exec(`delete from @`+table+` where id = any($1)`, deleted)
		b.awaitJob(behind, func(j notifyq.Job) bool {
			wait := time.Until(j.NextAttemptAt)
			return wait > 30*time.Minute && wait < 3*time.Hour
		})
		awaitBookings(i + 1)
		b.deleteJobs(deleted...)
	}
}

func TestBookingsOfDeletedJobsDoNotExpireANewJob(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	cfg := repairOnce(b.config(accepting()))
	cfg.RateLimits = []notifyq.RateLimit{{Max: 1, Window: time.Hour}}
	b.start(cfg)
	b.await(b.schedule(), notifyq.StatusSent)

	b.scheduleMany(22)
	require.Eventually(t, func() bool { return b.count("@rate_limit_reservations where booked") == 22 }, patience, poll)
	deleted := one[[]uuid.UUID](b, `select array(select job_id from @rate_limit_reservations where booked order by reserved_at offset 1 limit 20)`)
	b.exec(`delete from @notifications where id = any($1)`, deleted)

	id := b.schedule(func(n *notifyq.Notification) { n.ExpiresAt = time.Now().Add(6 * time.Hour) })
	job := b.awaitJob(id, func(j notifyq.Job) bool { return time.Until(j.NextAttemptAt) > time.Minute })
	require.Less(t, time.Until(job.NextAttemptAt), 4*time.Hour)
	require.EqualValues(t, 20, b.logs.await(t, "worker.dangling_rows_deleted").attrs["rows"])
	b.deleteJobs(deleted...)
}

// An admission sees only the first bookings, so it finds the deleted ones when the jobs ahead of them have left.
func TestJobDeferredPastItsExpiryTakesTheSlotOfADeletedJob(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	cfg := repairOnce(b.config(accepting()))
	cfg.RateLimits = []notifyq.RateLimit{{Max: 1, Window: time.Hour}}
	b.start(cfg)
	b.await(b.schedule(), notifyq.StatusSent)

	b.scheduleMany(100)
	require.Eventually(t, func() bool { return b.count("@rate_limit_reservations where booked") == 100 }, patience, poll)
	booked := one[[]uuid.UUID](b, `select array(select job_id from @rate_limit_reservations where booked order by reserved_at)`)

	id := b.schedule(func(n *notifyq.Notification) { n.ExpiresAt = time.Now().Add(70 * time.Hour) })
	b.awaitJob(id, func(j notifyq.Job) bool { return j.NextAttemptAt.After(j.ExpiresAt) })

	b.deleteJobs(booked[50:99]...)

	// The first booking falls due.
	b.exec(`with r as (update @rate_limit_reservations set reserved_at = now() where job_id = $1)
	        update @notification_queue set next_attempt_at = now() where id = $1`, booked[0])

	require.Eventually(t, func() bool { return b.count("@rate_limit_reservations where booked") == 52 }, patience, poll)
	b.awaitJob(id, func(j notifyq.Job) bool { return j.NextAttemptAt.Before(j.ExpiresAt) })
}

func TestBookingOfASentJobIsNotCountedAsDangling(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	b.run(accepting())
	sent := b.await(b.schedule(), notifyq.StatusSent).ID
	b.exec(`insert into @rate_limit_reservations values ($1, $1, now() + interval '1 hour', 'EMAIL', true)`, sent)

	pruned, err := b.store.DeleteDanglingBookings(t.Context(), b.Pool, uuid.Nil, 10)
	require.NoError(t, err)
	require.Zero(t, pruned.Deleted)
	require.Zero(t, b.count("@rate_limit_reservations"))
}

func TestExpiredJobsDoNotMissADeletedWaitlist(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	b.setNews(newsPerHour(1, false))
	b.scheduleAll(expiringNews(60))
	worker := b.run(accepting())
	b.awaitWaitlisted(27)
	require.NoError(t, worker.stop())

	// A waitlist closes as soon as all its jobs are past their expiry.
	b.exec(`with q as (update @notification_queue set expires_at = now()) update @notifications set expires_at = now()`)
	b.exec(`delete from ` + waitlists)

	jobs, err := b.store.EndLostWaitlists(t.Context(), b.Pool, 100)
	require.NoError(t, err)
	require.Zero(t, jobs)
}

func TestJobsOfADeletedWaitlistAreCheckedAgain(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	b.setNews(newsPerHour(1, false))
	b.scheduleMany(60, asNews)
	b.run(accepting())
	b.awaitWaitlisted(27)
	require.NotContains(t, b.logs.written(), "worker.waitlist_lost")

	b.exec(`delete from @category_usage`)
	b.logs.await(t, "worker.waitlist_lost")

	const stranded = `@notification_queue where next_attempt_at ` + afterOpening +
		` and next_attempt_at not in (select keep_until from ` + waitlists + `)`
	require.Eventually(t, func() bool { return b.count(stranded) == 0 }, patience, poll)
}

func TestJobWithoutStateIsExplainedAndNeverRequeued(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	mail := accepting()
	b.run(mail)
	sent := b.await(b.schedule(), notifyq.StatusSent).ID
	waiting := b.schedule(func(n *notifyq.Notification) { n.Delay = time.Hour })
	b.exec(`delete from @notification_outcomes`)
	b.exec(`delete from @notification_queue`)

	for _, id := range []uuid.UUID{sent, waiting} {
		b.onlyCause(b.client, id, notifyqtype.CauseStateLost)
		require.ErrorContains(t, errorOf(b.client.SendNow(t.Context(), id, operator)), "was deleted")
		require.Error(t, errorOf(b.client.Redrive(t.Context(), id, operator)))
	}

	later := b.await(b.schedule(), notifyq.StatusSent).ID
	requireOnce(t, mail, []uuid.UUID{sent, later})

	erased, err := b.client.EraseRecipient(t.Context(), "u@example.test")
	require.NoError(t, err)
	require.Equal(t, 3, erased.Erased)
	require.Zero(t, b.count("@notifications where recipient <> ''"))
}

func TestFallbackOfAJobWithoutStateFails(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	b.start(b.fallbackConfig(accepting().Deliver))

	for _, table := range []string{"notification_queue", "notifications"} {
		primary, fallback := b.scheduleWithFallback(func(n *notifyq.Notification) { n.Delay = time.Hour })
		b.exec(`delete from @`+table+` where id = $1`, primary)
		b.reachDeadline(fallback)

		job := b.await(fallback, notifyq.StatusFailed)
		require.Equal(t, notifyq.ReasonStateLost, job.Reason)
		require.Zero(t, job.AttemptCount)

		_, cause := b.causes(fallback, notifyqtype.CauseFailed)
		require.Contains(t, cause.Text, "was deleted")
		b.deleteJobs(primary)
	}
}

func TestResumingReleasesTheJobsOfADeletedPause(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	b.run(accepting())

	for _, group := range []notifyq.Group{b.client.Group("spring"), b.client.Group("spring").InAllTenants()} {
		require.NoError(t, group.Pause(t.Context(), operator))
		id := b.schedule(func(n *notifyq.Notification) { n.Group = "spring" })
		b.awaitJob(id, func(j notifyq.Job) bool { return j.NextAttemptAt.Year() == 9999 })

		b.exec(`delete from @groups`)
		_, cause := b.causes(id, notifyqtype.CauseGroupPaused)
		require.Contains(t, cause.Do, "resume the group")

		// A needless resumption takes no lock, even if its group's jobs surround a held one.
		b.schedule(memberOf("other"))
		require.NoError(t, b.client.Group("other").Resume(t.Context(), operator))
		require.Zero(t, b.count("@groups"))

		require.NoError(t, group.Resume(t.Context(), operator))
		b.await(id, notifyq.StatusSent)
	}
}

// hashListAgain runs the runbook's statements.
func (b *bundle) hashListAgain() {
	b.t.Helper()
	page, err := os.ReadFile("../../../../docs/reference/alerts.md")
	require.NoError(b.t, err)

	_, section, _ := strings.Cut(string(page), "## Rows deleted with SQL")
	_, script, _ := strings.Cut(section, "```sql")
	script, _, _ = strings.Cut(script, "```")
	b.exec(strings.ReplaceAll(script, "notifyq.", "@"))
}

func TestLostSuppressionKeyIsCriticalUntilItIsRepaired(t *testing.T) {
	t.Parallel()
	const critical = "critical suppression_key_lost"

	for _, erased := range []bool{false, true} {
		t.Run(fmt.Sprint("erased=", erased), func(t *testing.T) {
			t.Parallel()
			b := newBundle(t)
			b.currentIdleWorker()
			b.addSuppression(notifyq.Suppression{Channel: "EMAIL", Address: "ann@example.test"})
			if erased {
				require.NoError(t, errorOf(b.client.EraseRecipient(t.Context(), "ann@example.test")))
			}
			b.health(b.client)

			backup := one[[]byte](b, `delete from @suppression_secret returning secret`)
			b.health(b.client, critical)
			b.health(b.client.ForTenant("acme"))

			// The next entry creates another secret, which must not end the problem.
			b.addSuppression(notifyq.Suppression{Channel: "EMAIL", Address: "böb@example.test"})
			b.health(b.client, critical)

			b.exec(`update @suppression_secret set secret = $1`, backup)
			b.health(b.client, critical)

			b.hashListAgain()
			b.health(b.client)
			require.Len(t, b.findSuppressions(notifyq.SuppressionFilter{Address: "ann@example.test"}), 1)

			// The statements also work without a backup.
			b.exec(`delete from @suppression_secret`)
			b.hashListAgain()
			b.health(b.client)
			require.Len(t, b.findSuppressions(notifyq.SuppressionFilter{Address: "böb@example.test"}), 1)
		})
	}
}

func TestLostSuppressionKeyStopsNeitherErasureNorTheAlarm(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	b.currentIdleWorker()
	b.addSuppression(notifyq.Suppression{Channel: "EMAIL", Address: "ann@example.test"})
	b.exec(`delete from @suppression_secret`)
	require.NoError(t, errorOf(b.store.Secret(t.Context(), b.Pool)))

	require.NoError(t, errorOf(b.client.EraseRecipient(t.Context(), "ann@example.test")))
	require.Zero(t, b.count("@suppressions where address is not null"))
	b.health(b.client, "critical suppression_key_lost")
}

func TestLostSuppressionKeyOfSentLinksIsAWarning(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	b.currentIdleWorker()
	require.NoError(t, b.client.Policies().Set(t.Context(), "news", notifyq.Policy{Unsubscribe: true}, operator))

	cfg := b.config(accepting())
	cfg.UnsubscribeURL = "https://shop.example/u"
	worker := b.start(cfg)
	b.await(b.schedule(func(n *notifyq.Notification) { n.Category = "news" }), notifyq.StatusSent)
	require.NoError(t, worker.stop())
	b.health(b.client)

	b.exec(`delete from @suppression_secret`)
	require.NoError(t, errorOf(b.store.Secret(t.Context(), b.Pool)))
	b.health(b.client, "warning suppression_key_lost")
}
