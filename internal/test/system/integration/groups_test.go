package integration

import (
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/policy/presend"
	"github.com/notifyq/notifyq/internal/store"
	"github.com/notifyq/notifyq/notifyqtype"
)

func memberOf(group string) func(*notifyq.Notification) {
	return func(n *notifyq.Notification) { n.Group = group }
}

func (b *bundle) cancelGroup(name string) notifyq.GroupCancellation {
	b.t.Helper()
	done, err := b.client.Group(name).Cancel(b.t.Context(), notifyq.Operation{})
	require.NoError(b.t, err)
	return done
}

func (b *bundle) groupProgress(name string) notifyq.GroupProgress {
	b.t.Helper()
	p, err := b.client.Group(name).Progress(b.t.Context())
	require.NoError(b.t, err)
	return p
}

const pausedJobs = "@notification_queue where next_attempt_at = 'infinity'"

func (b *bundle) awaitPaused(jobs int) {
	b.t.Helper()
	require.Eventually(b.t, func() bool { return b.count(pausedJobs) == jobs }, patience, poll)
}

func TestPausedGroupWaitsUntilItIsResumed(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	g, p := b.client.Group("g"), accepting()
	require.NoError(t, g.Pause(t.Context(), notifyq.Operation{}))
	ids := b.scheduleMany(1010, memberOf("g"))
	later := b.job(b.schedule(memberOf("g"), func(n *notifyq.Notification) { n.Delay = time.Hour }))
	theirs := b.schedule(memberOf("g"), func(n *notifyq.Notification) { n.Tenant = "acme" })
	cfg := b.config(p)
	cfg.RecoveryInterval = time.Hour // Resume must wake the sweep
	b.start(cfg)
	b.await(theirs, notifyq.StatusSent)
	b.awaitPaused(len(ids))
	codes, cause := b.causes(ids[0], notifyqtype.CauseGroupPaused)
	require.NotContains(t, codes, notifyqtype.CauseNotDue)
	require.Equal(t, "notifyq group resume -no-tenant g", cause.Command)
	require.Zero(t, b.groupProgress("g").EstimatedEnd)
	channels, err := b.client.ChannelStates(t.Context())
	require.NoError(t, err)
	require.Zero(t, channels[0].Lag)

	require.NoError(t, g.Resume(t.Context(), notifyq.Operation{}))
	b.awaitCount(notifyq.StatusSent, len(ids)+1)
	requireOnce(t, p, append(ids, theirs))
	require.Equal(t, 1, b.job(ids[0]).AttemptCount)
	require.Equal(t, later, b.job(later.ID))
}

func TestResumeBetweenVerdictAndRecordStrandsNoJob(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	g, ids := b.client.Group("g"), b.scheduleMany(3, memberOf("g"))
	b.crash(3)
	wait := func(id uuid.UUID) {
		token := one[uuid.UUID](b, "select claim_token from @notification_queue where id = $1", id)
		_, err := b.store.Record(t.Context(), b.Pool, &store.Batch{Waiting: []store.Waiting{{ID: id, Token: token, For: store.WaitsForGroup}}})
		require.NoError(t, err)
	}
	require.NoError(t, g.Pause(t.Context(), notifyq.Operation{}))
	wait(ids[0])
	require.EqualValues(t, 1, b.exec(`update @notification_queue set tried_since = now() - interval '49 hours', updated_at = now() - interval '48 hours'
		where next_attempt_at = 'infinity'`))
	b.inTx(pgx.ReadCommitted, func(tx pgx.Tx) {
		require.NoError(t, g.ResumeTx(t.Context(), tx, notifyq.Operation{}))
		wait(ids[1])
	})
	wait(ids[2])
	require.Zero(t, b.count(pausedJobs))
	require.Equal(t, 1, b.count("@notification_queue where next_attempt_at - tried_since = '1 hour'"), "the pause is not retry time")
}

func TestPauseAndCancelStopPrefetchedJobs(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	b.schedule()
	b.schedule(memberOf("paused"))
	cancelled := b.schedule(memberOf("cancelled"))
	p, results := held()
	cfg := b.config(p)
	cfg.Concurrency, cfg.BatchSize = 1, 10
	b.start(cfg)
	p.next(t)
	b.awaitCount(notifyq.StatusProcessing, 3)
	require.NoError(t, b.client.Group("paused").Pause(t.Context(), notifyq.Operation{}))
	b.cancelGroup("cancelled")
	time.Sleep(presend.MaxAge + presend.CacheFor)
	results <- nil
	require.Zero(t, b.await(cancelled, notifyq.StatusCancelled).AttemptCount)
	b.awaitPaused(1)
	require.Len(t, p.all(), 1)
}

func TestCancelledGroupCanBeUsedAgain(t *testing.T) {
	t.Parallel()
	b, p := newBundle(t), accepting()
	b.scheduleMany(1010, memberOf("g"))
	b.schedule(memberOf("g"), func(n *notifyq.Notification) { n.Delay = time.Hour })
	require.NoError(t, b.client.Group("g").Pause(t.Context(), notifyq.Operation{}))
	require.Equal(t, notifyq.GroupCancellation{Cancelled: 1000, More: true}, b.cancelGroup("g"))
	require.True(t, b.groupProgress("g").Cancelling)
	fresh := b.schedule(memberOf("g"))
	b.inTx(pgx.ReadCommitted, func(tx pgx.Tx) { // blocks the sweep, so that only the pre-send checks stop the due jobs
		_, err := tx.Exec(t.Context(), b.sql("select from @groups for update"))
		require.NoError(t, err)
		b.run(p)
		b.await(fresh, notifyq.StatusSent)
		require.Len(t, p.all(), 1)
	})
	b.awaitCount(notifyq.StatusCancelled, 1011)
	require.Equal(t, notifyq.GroupProgress{Total: 1012, Sent: 1, Cancelled: 1011}, b.groupProgress("g"))
	require.Equal(t, 1011, b.count("@notification_outcomes where reason = $1", notifyq.ReasonGroupCancelled))
}

func TestGroupCancelSparesAJobThatCommitsLater(t *testing.T) {
	t.Parallel()
	b, n := newBundle(t), email("late")
	n.Group = "g"
	b.inTx(pgx.ReadCommitted, func(tx pgx.Tx) {
		_, err := b.client.ScheduleTx(t.Context(), tx, n)
		require.NoError(t, err)
		b.schedule(memberOf("g"))
		require.Equal(t, 1, b.cancelGroup("g").Cancelled)
	})
	b.run(accepting())
	b.awaitCount(notifyq.StatusSent, 1)
}

func TestGroupProgressEstimatesTheEnd(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	ids := b.scheduleMany(22, memberOf("g"))
	require.Equal(t, notifyq.GroupProgress{Total: 22, Pending: 22}, b.groupProgress("g"))
	b.end(notifyq.StatusSent, "", ids[:2]...)
	b.exec(`update @notification_outcomes set finished_at = now() - interval '4 minutes'`)
	require.WithinDuration(t, time.Now().Add(40*time.Minute), b.groupProgress("g").EstimatedEnd, 3*time.Minute)
	last := b.schedule(memberOf("g"), func(n *notifyq.Notification) { n.Delay = 24 * time.Hour })
	require.Equal(t, b.job(last).NextAttemptAt, b.groupProgress("g").EstimatedEnd)
	_, err := b.client.ForTenant("acme").Group("g").Progress(t.Context())
	require.ErrorIs(t, err, notifyq.ErrNotFound)
	requireInvalid(t, b.client.Group(" ").Pause(t.Context(), notifyq.Operation{}), "Group")
}

// A large group is counted by scanning its range of IDs, unless other jobs fill most of that range.
func TestLargeGroupProgressIsExactAmongOtherJobs(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	ids := b.scheduleMany(2100, memberOf("g"))
	b.end(notifyq.StatusSent, "", ids[:3]...)
	b.end(notifyq.StatusCancelled, notifyq.ReasonDigested, ids[3:5]...)
	b.scheduleMany(4500, memberOf("other"))
	for _, pending := range []int{2095, 2096} {
		p := b.groupProgress("g")
		require.NotZero(t, p.EstimatedEnd)
		require.Equal(t, notifyq.GroupProgress{Total: pending + 5, Pending: pending, Sent: 3, Cancelled: 2, Digested: 2, EstimatedEnd: p.EstimatedEnd}, p)
		b.schedule(memberOf("g"))
	}
}

func TestGroupChangesRollBackWithTheCaller(t *testing.T) {
	t.Parallel()
	b, op := newBundle(t), notifyq.Operation{}
	g := b.client.Group("g")
	b.schedule(memberOf("g"))
	b.scheduled(email("plain"))
	for _, driver := range []string{"pgx", "postgres"} {
		tx, err := b.openSQL(driver).BeginTx(t.Context(), nil)
		require.NoError(t, err)
		s, err := b.client.ScheduleSQLTx(t.Context(), tx, replacement("new"))
		require.NoError(t, err)
		require.NoError(t, g.PauseSQLTx(t.Context(), tx, op))
		require.NoError(t, g.ResumeSQLTx(t.Context(), tx, op))
		done, err := g.CancelSQLTx(t.Context(), tx, op)
		require.NoError(t, err)
		job, err := b.client.CancelByKeySQLTx(t.Context(), tx, "plain", op)
		require.NoError(t, err)
		require.Equal(t, []any{1, 1, notifyq.StatusCancelled}, []any{s.Replaced, done.Cancelled, job.Status})
		require.NoError(t, tx.Rollback())
	}
	require.Zero(t, b.count("@notification_outcomes")+b.count("@operations")+b.count("@groups"))
}

func TestOnlyLargeGroupsGetASubqueue(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	b.scheduleMany(99, memberOf("g"))
	for _, large := range []bool{false, true} {
		want := one[string](b, "select @group_subqueue('', 'g')")
		require.Equal(t, large, store.IsGroupSubqueue(want))
		require.Equal(t, want, one[string](b, "select subqueue from @notification_queue where id = $1", b.schedule(memberOf("g"))))
	}
}

func TestOnlyIdleGroupRowsArePruned(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	b.cancelGroup("idle")
	require.NoError(t, b.client.Group("paused").Pause(t.Context(), notifyq.Operation{}))
	b.exec(`update @groups set changed_at = now() - interval '2 days', cancelled_at = cancelled_at - interval '8 days'`)
	_, err := b.store.PruneGroups(t.Context(), b.Pool, 10)
	require.NoError(t, err)
	require.Equal(t, "paused", one[string](b, "select name from @groups"))
	require.Equal(t, "cancel_group idle,pause_group paused", one[string](b, "select string_agg(what || ' ' || group_name, ',' order by id) from @operations"))
}
