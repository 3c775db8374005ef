package integration

import (
	"context"
	"fmt"
	"os"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/store"
)

func dueTomorrow(n *notifyq.Notification) { n.Delay = 24 * time.Hour }

// restricted returns b connected as a role to which row-level security applies.
func (b *bundle) restricted() *bundle {
	b.t.Helper()
	return b.through(b.poolOf(b.newRole(nil)))
}

// hide hides the table's matching rows from restricted sessions, until reveal is called.
func (b *bundle) hide(table, condition string) (reveal func()) {
	b.t.Helper()
	b.exec(fmt.Sprintf(`alter table @%s enable row level security; create policy hide on @%[1]s using (not (%s))`, table, condition))
	return func() {
		b.exec(fmt.Sprintf(`drop policy hide on @%s; alter table @%[1]s disable row level security`, table))
	}
}

// searchAll runs a search once through all rows. It returns the number of passes, and of those that found something.
func (b *bundle) searchAll(search func(*store.RepairCursor) (bool, error)) (passes, found int) {
	b.t.Helper()
	var cursor store.RepairCursor
	for passes == 0 || cursor != (store.RepairCursor{}) {
		damaged, err := search(&cursor)
		require.NoError(b.t, err)

		passes++
		require.Less(b.t, passes, 100)
		if damaged {
			found++
		}
	}
	return passes, found
}

func (b *bundle) searchBacklogs(cursor *store.RepairCursor) (bool, error) {
	return b.store.SearchBacklogs(b.t.Context(), b.Pool, cursor)
}

func (b *bundle) searchBookings(cursor *store.RepairCursor) (bool, error) {
	return b.store.SearchBookings(b.t.Context(), b.Pool, cursor)
}

func (b *bundle) searchWaitlists(cursor *store.RepairCursor) (bool, error) {
	return b.store.SearchWaitlists(b.t.Context(), b.Pool, cursor)
}

func (b *bundle) limitAllBacklogs(jobs int) {
	b.t.Helper()
	_, err := b.client.Limits().UpdateDefaults(b.t.Context(), func(l *notifyq.TenantLimits) { l.Backlog = jobs }, operator)
	require.NoError(b.t, err)
}

// book gives each job a slot in an hour, for a recipient of its own.
func (b *bundle) book(ids []uuid.UUID) {
	b.t.Helper()
	b.exec(`insert into @rate_limit_reservations select id, id, now() + interval '1 hour', 'EMAIL', true from unnest($1::uuid[]) id`, ids)
}

func TestJobsThatRowLevelSecurityHidesWait(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	b.limitTenant("acme", notifyq.TenantLimits{Backlog: 10})
	due := b.scheduleMany(5, ownedBy("acme"))
	b.scheduleMany(5, ownedBy("acme"), dueTomorrow)
	reveal := b.hide("notifications", `tenant = 'acme'`)

	mail := accepting()
	b.restricted().run(mail)
	b.logs.await(t, "worker.rows_hidden")
	require.Equal(t, 10, b.count("@notification_queue"))

	reveal()
	for _, id := range due {
		b.await(id, notifyq.StatusSent)
	}
	requireOnce(t, mail, due)
	require.Equal(t, 5, b.count("@notification_queue"))
	require.NotContains(t, b.logs.written(), "worker.dangling_rows_deleted")
}

func TestBookingsOfHiddenJobsCountAsLive(t *testing.T) {
	t.Parallel()
	for _, table := range []string{"notifications", "notification_queue"} {
		t.Run(table, func(t *testing.T) {
			t.Parallel()
			b := newBundle(t)
			app := b.restricted()
			cfg := app.config(accepting())
			cfg.RateLimits = []notifyq.RateLimit{{Max: 1, Window: time.Hour}}

			awaitBookings := func(n int) {
				require.Eventually(t, func() bool { return b.count("@rate_limit_reservations where booked") == n }, patience, poll)
			}
			worker := app.start(cfg)
			b.await(b.schedule(), notifyq.StatusSent)
			booked := b.scheduleMany(3)
			awaitBookings(3)
			require.NoError(t, worker.stop())

			b.hide(table, fmt.Sprintf(`id in ('%s', '%s', '%s')`, booked[0], booked[1], booked[2]))
			app.start(cfg)
			behind := b.schedule()
			job := b.awaitJob(behind, func(j notifyq.Job) bool { return time.Until(j.NextAttemptAt) > time.Minute })
			require.Greater(t, time.Until(job.NextAttemptAt), 3*time.Hour)

			require.Equal(t, "rate_limit_reservations", b.logs.await(t, "worker.rows_hidden").attrs["table"])
			require.Equal(t, 4, b.count("@rate_limit_reservations where booked"))
		})
	}
}

func TestJobsOfAHiddenWaitlistStayOnIt(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	b.setNews(newsPerHour(1, false))
	b.scheduleMany(60, asNews)
	worker := b.run(accepting())
	b.awaitWaitlisted(27)
	require.NoError(t, worker.stop())

	b.hide("category_usage", "true")
	jobs, err := b.store.EndLostWaitlists(t.Context(), b.restricted().Pool, 100)
	require.ErrorIs(t, err, store.ErrRowsMayBeHidden)
	require.Zero(t, jobs)
	require.LessOrEqual(t, b.count(dueAtOpening), 27)
}

func TestHiddenJobKeepsItsStoredPayload(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	schedule := func(tenant, key string, size int) uuid.UUID {
		n := largeMail(key, size)
		n.Tenant = tenant
		return b.scheduled(n).ID
	}

	for _, tenant := range []string{"", "acme"} {
		schedule(tenant, "kept", 70_000)
	}
	b.deleteJobs(schedule("", "deleted", 70_004), schedule("acme", "deleted", 70_004))

	app := b.restricted()
	prune := func(hidden string) []string {
		reveal := b.hide("notifications", fmt.Sprintf(`tenant = '%s'`, hidden))
		defer reveal()

		require.NoError(t, errorOf(b.store.PruneContents(t.Context(), app.Pool, uuid.Nil, 0, 10)))
		return one[[]string](b, `select array(select tenant from @contents order by 1)`)
	}
	require.Equal(t, []string{"", "", "acme"}, prune(""))
	require.Equal(t, []string{"", "acme"}, prune("acme"))
}

func TestErasureDoesNotEndAJobWhoseQueueRowIsHidden(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	b.schedule(ownedBy("acme"))
	b.hide("notification_queue", `tenant = 'acme'`)

	erased, err := b.restricted().client.EraseRecipient(t.Context(), "u@example.test")
	require.NoError(t, err)
	require.Zero(t, erased.Erased)
	require.Zero(t, b.count("@notification_outcomes"))
}

func TestRetentionLeavesAHiddenJobWhole(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	hidden := b.schedule(ownedBy("acme"))
	visible := b.schedule()
	b.end(notifyq.StatusSent, "", hidden, visible)
	b.age(hidden, 41*day, 40*day)
	b.age(visible, 42*day, 40*day)
	b.hide("notifications", `tenant = 'acme'`)

	pruned, err := b.store.PruneJobs(t.Context(), b.restricted().Pool, uuid.Nil, retention, 10)
	require.NoError(t, err)
	require.Equal(t, 1, pruned.Deleted)
	require.Equal(t, "acme", one[string](b, `select n.tenant from @notifications n join @notification_outcomes using (id)`))
}

func TestRestrictedWorkerWarnsOfAFullBacklog(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	b.limitTenant("acme", notifyq.TenantLimits{Backlog: 5})
	b.exec(`delete from @notifications where id = any($1)`, b.scheduleMany(5, ownedBy("acme"), dueTomorrow))
	b.hide("notifications", "false")

	b.restricted().run(accepting())
	b.logs.await(t, "worker.rows_hidden")
	require.Equal(t, 5, b.count("@notification_queue"))

	b.exec(b.ownersRepair())
	b.await(b.schedule(ownedBy("acme")), notifyq.StatusSent)
}

func TestOwnerReleasesTheJobsOfADeletedWaitlist(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	b.setNews(newsPerHour(1, false))
	b.scheduleMany(60, asNews)
	b.hide("notifications", "false")
	worker := b.restricted().run(accepting())
	b.awaitWaitlisted(27)

	b.exec(`delete from @category_usage`)
	require.Equal(t, "category_usage", b.logs.await(t, "worker.rows_hidden").attrs["table"])
	require.NoError(t, worker.stop())

	const stranded = `@notification_queue where next_attempt_at ` + afterOpening +
		` and next_attempt_at not in (select keep_until from ` + waitlists + `)`
	require.Positive(t, b.count(stranded))
	b.exec(b.ownersRepair())
	require.Zero(t, b.count(stranded))
}

func TestFallbackOfAHiddenJobWaits(t *testing.T) {
	t.Parallel()
	for _, table := range []string{"notifications", "notification_queue"} {
		t.Run(table, func(t *testing.T) {
			t.Parallel()
			b := newBundle(t)
			primary, fallback := b.scheduleWithFallback(dueTomorrow)
			reveal := b.hide(table, fmt.Sprintf(`id = '%s'`, primary))
			b.reachDeadline(fallback)
			deadline := b.job(fallback).NextAttemptAt

			app := b.restricted()
			app.start(app.fallbackConfig(nil))
			job := b.awaitJob(fallback, func(j notifyq.Job) bool {
				return j.Status != notifyq.StatusProcessing && !j.NextAttemptAt.Equal(deadline)
			})
			require.Equal(t, notifyq.StatusPending, job.Status)

			reveal()
			b.reachDeadline(fallback)
			b.await(fallback, notifyq.StatusSent)
		})
	}
}

// ownersRepair returns the runbook's statements.
func (b *bundle) ownersRepair() string {
	b.t.Helper()
	page, err := os.ReadFile("../../../../docs/reference/alerts.md")
	require.NoError(b.t, err)

	_, section, _ := strings.Cut(string(page), "## Leftover rows")
	_, script, _ := strings.Cut(section, "```sql")
	script, _, _ = strings.Cut(script, "```")
	return b.sql(strings.ReplaceAll(script, "notifyq.", "@"))
}

func TestOwnerRepairsWhatARestrictedWorkerMayNot(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	deleted := b.scheduleMany(300)
	blocked := b.schedule()
	behind := b.schedule(dueTomorrow)
	unaffected := b.schedule(dueTomorrow)
	b.book([]uuid.UUID{deleted[0], behind, unaffected})
	b.exec(`update @rate_limit_reservations set limit_key = $1 where job_id = $2`, deleted[0], behind)
	b.exec(`delete from @notifications where id = any($1)`, deleted)
	b.hide("notifications", "false")

	app := b.restricted()
	app.run(accepting())
	b.logs.await(t, "worker.rows_hidden")

	_, err := app.Fixture(t.Context(), b.ownersRepair())
	require.ErrorContains(t, err, "row-level security")
	require.Equal(t, 303, b.count("@notification_queue"))

	b.exec(b.ownersRepair())
	b.await(blocked, notifyq.StatusSent)
	b.await(behind, notifyq.StatusSent)
	require.Equal(t, unaffected, one[uuid.UUID](b, `select id from @notification_queue`))
	require.Equal(t, 1, b.count("@rate_limit_reservations where booked"))
}

func TestDanglingRowsDoNotHideAProbesCandidates(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	ids := b.scheduleMany(3)
	b.exec(`delete from @notifications where id <> $1`, ids[1])

	ranges := []store.Range{{Priority: 2, Partition: &store.Partition{}, Limit: 1}}
	found, err := b.store.Candidates(t.Context(), b.Pool, "EMAIL", ranges)
	require.NoError(t, err)
	require.NotEmpty(t, found)
	require.Equal(t, ids[1], found[0].ID)
	b.deleteJobs(ids...)
}

func TestSearchOfBacklogsReachesEveryLimitedTenant(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	b.scheduleMany(45, dueTomorrow, func(n *notifyq.Notification) { n.Tenant = n.IdempotencyKey })
	for range 4 {
		b.scheduleMany(1000, ownedBy("large"), dueTomorrow)
	}
	last := b.scheduleMany(2, ownedBy("large"), dueTomorrow)
	zeta := b.schedule(ownedBy("zeta"), dueTomorrow)
	b.exec(`delete from @notifications where id in ($1, $2)`, last[1], zeta)

	requireSearch := func(passes, found int) {
		t.Helper()
		gotPasses, gotFound := b.searchAll(b.searchBacklogs)
		require.Equal(t, passes, gotPasses, "passes")
		require.Equal(t, found, gotFound, "found")
	}
	requireSearch(1, 0)

	b.limitTenant("zeta", notifyq.TenantLimits{Backlog: 1})
	requireSearch(1, 1)

	b.deleteJobs(zeta)
	b.limitAllBacklogs(5000)
	requireSearch(4, 1)

	b.deleteJobs(last[1])
	requireSearch(4, 0)
}

func TestSearchOfBookingsReachesTheLastOne(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	ids := b.scheduleMany(205, dueTomorrow)
	b.book(ids)
	b.deleteJobs(one[uuid.UUID](b, `select job_id from @rate_limit_reservations order by job_id desc limit 1`))

	passes, found := b.searchAll(b.searchBookings)
	require.Equal(t, 3, passes)
	require.Equal(t, 1, found)
	b.exec(`delete from @rate_limit_reservations`)
}

func TestSearchOfWaitlistsReachesEveryPage(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	b.setNews(newsPerHour(1, false))
	b.scheduleMany(250, asNews)
	worker := b.run(accepting())
	b.awaitWaitlisted(27)
	require.NoError(t, worker.stop())

	passes, found := b.searchAll(b.searchWaitlists)
	require.Equal(t, 3, passes)
	require.Zero(t, found)

	b.exec(`delete from ` + waitlists)
	_, found = b.searchAll(b.searchWaitlists)
	require.Equal(t, 3, found)
}

// Index scans stand for pages here, because scheduling the jobs reads pages too. The history benchmark counts pages.
func TestIdleWorkerDoesNotVisitEveryTenant(t *testing.T) {
	t.Parallel()
	const tenants = 2000
	b := newBundle(t)
	for range tenants / 1000 {
		b.book(b.scheduleMany(1000, dueTomorrow, func(n *notifyq.Notification) { n.Tenant = n.IdempotencyKey }))
	}
	b.limitAllBacklogs(100)
	require.NoError(t, b.client.PauseChannel(t.Context(), "EMAIL", operator))
	b.schedule()

	scans := func() int {
		return one[int](b, `select idx_scan from pg_stat_user_tables where relid = '@notification_queue'::regclass`)
	}
	before := scans()

	var calls atomic.Int64
	pool := b.newPool(with("application_name", "idle"), func(cfg *pgxpool.Config) {
		cfg.PrepareConn = func(context.Context, *pgx.Conn) (bool, error) {
			calls.Add(1)
			return true, nil
		}
	})
	app := b.through(pool)
	cfg := app.config(accepting())
	cfg.RateLimits = []notifyq.RateLimit{{Max: 1, Window: time.Hour}}
	worker := app.start(cfg)
	require.Eventually(t, func() bool { return calls.Load() >= 80 }, patience, poll)
	require.NoError(t, worker.stop())

	// A session reports its statistics when it ends.
	pool.Close()
	require.Eventually(t, func() bool {
		return b.count(`pg_stat_activity where application_name = 'idle' and datname = current_database()`) == 0 && scans() > before
	}, patience, poll)
	require.Less(t, scans()-before, 10*int(calls.Load()))
}
