package engine

import (
	"context"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/internal/policy/presend"
	"github.com/notifyq/notifyq/internal/policy/ratelimit"
	"github.com/notifyq/notifyq/internal/store"
)

func TestStoppedBacklogIsClaimedAndRecordedInSmallSteps(t *testing.T) {
	t.Parallel()
	cj := newClaimedJobs(Config{
		Channels: []ChannelConfig{{Channel: "A", Concurrency: 10}}, Concurrency: 10, BatchSize: 100, MaxBatchSize: 10_000,
		PollInterval: time.Second, Lease: time.Minute, Random: func() float64 { return 0 },
	})
	now := time.Now()
	jobs := make([]*Job, claimSize)
	for i := range jobs {
		jobs[i] = jobOf("A", normal)
		jobs[i].verdict = presend.Verdict{Action: presend.Wait, Reason: store.WaitsForGroup}
	}
	cj.channels[0].latency.mean = 50 * time.Millisecond
	cj.channels[0].noteStopped(jobs, now)
	plans := cj.plan(now, true)
	require.Len(t, plans, 1)
	require.Greater(t, plans[0].Limit, 200, "the claim must grow to reach the jobs behind the backlog")
	require.Less(t, plans[0].Limit, 500)
	require.Less(t, cj.batch.size, 1000)
}

// passingCheck passes every job without a quota.
type passingCheck struct{}

func (passingCheck) Applies(*store.Claimed) bool { return true }

func (passingCheck) Decide(context.Context, time.Time, []*presend.Job) error { return nil }

func TestAdmittedJobStartsAfterItsLimitIsRemoved(t *testing.T) {
	t.Parallel()
	e := New(Config{
		Channels: []ChannelConfig{{Channel: "A", Concurrency: 1}}, Concurrency: 1, BatchSize: 1, Lease: time.Minute,
		Checks: presend.Checks{passingCheck{}}, Logger: slog.New(slog.DiscardHandler), Random: func() float64 { return 0 },
	})
	e.databaseCtx = t.Context()
	j := jobOf("A", normal)
	e.jobs.channels[0].attach(j)
	j.verdict.Quota, j.admittedAt = &ratelimit.Quota{}, time.Now().Add(-2*presend.MaxAge)
	e.runChecks(t.Context(), []*Job{j})
	free, _ := e.starter.splitByAdmission([]*Job{j})
	require.Len(t, free, 1)
	require.Empty(t, e.starter.unreadyJobs(free, j.checkedAt), "it would be queued again forever")
}

func TestJobsBeingCheckedKeepTheirPlace(t *testing.T) {
	t.Parallel()
	cj, now := newTestJobs(2*minBackgroundCheck, 1000, ChannelConfig{Channel: "A"}), time.Now()
	ch, jobs := cj.channels[0], make([]*Job, minBackgroundCheck)
	for i := range jobs {
		jobs[i] = jobOf("A", normal)
	}
	plans := cj.plan(now, true)
	cj.addClaimed(plans, jobs, store.ClaimLock{}, now)
	require.Zero(t, ch.waiting)
	require.Equal(t, minBackgroundCheck, ch.claimed)
	require.False(t, cj.canStartPromptlyLocked(ch, 1, now), "a handoff must not overtake them")
	for priority, ahead := range map[int]int{low: minBackgroundCheck, normal: minBackgroundCheck, high: 0} {
		a := newAllowance(&cj.slots, ch, priority, now)
		require.Equal(t, ahead, a.want-a.capacity, "priority %d", priority)
	}

	require.Empty(t, cj.addChecked(now))
	require.Zero(t, cj.batch.reserved)
	require.Equal(t, jobs, cj.takeWaiting())
}

// oneClaim is a queue whose first claim returns all of its jobs.
type oneClaim struct {
	queue
	jobs []store.Claimed
}

func (q *oneClaim) ClaimWithLock(context.Context, *pgxpool.Pool, store.Claimant, ...store.Lane) (jobs []store.Claimed, _ store.ClaimLock, _ error) {
	jobs, q.jobs = q.jobs, nil
	return jobs, store.ClaimLock{}, nil
}

// blockingCheck passes every job once it is closed.
type blockingCheck chan struct{}

func (blockingCheck) Applies(*store.Claimed) bool { return true }

func (c blockingCheck) Decide(context.Context, time.Time, []*presend.Job) error {
	<-c
	return nil
}

func TestShutdownReleasesJobsBeingChecked(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		check, q := make(blockingCheck), &oneClaim{}
		for range minBackgroundCheck {
			q.jobs = append(q.jobs, *jobOf("A", normal).Claimed)
		}
		e := New(Config{
			Channels: []ChannelConfig{{Channel: "A", Concurrency: 2 * minBackgroundCheck}}, Concurrency: 2 * minBackgroundCheck, BatchSize: 1000,
			PollInterval: time.Second, Lease: time.Minute, Checks: presend.Checks{check},
			Logger: slog.New(slog.DiscardHandler), Random: func() float64 { return 0 },
		})
		e.databaseCtx, e.claimer.queue = t.Context(), q
		ctx, stop := context.WithCancel(t.Context())
		released := make(chan []*Job)
		go func() {
			e.claimer.loop(ctx)
			released <- e.jobs.takeWaiting() // as Run does
		}()
		synctest.Wait()
		require.Len(t, e.jobs.channels[0].checking, minBackgroundCheck)

		stop()
		e.jobs.drain()
		synctest.Wait()
		close(check)
		require.Len(t, <-released, minBackgroundCheck)
	})
}

func TestClaimsShrinkWhileDigestItemsAreReturned(t *testing.T) {
	t.Parallel()
	ch, now := &channelState{}, time.Now()
	item := &Job{Claimed: &store.Claimed{Priority: normal}, verdict: presend.Verdict{Action: presend.Wait, Reason: store.WaitsForDigest}}
	require.Equal(t, claimSize, ch.claimLimit(now))
	ch.noteStopped([]*Job{item}, now)
	require.Equal(t, digestClaimSize, ch.claimLimit(now))
	require.Equal(t, claimSize, ch.claimLimit(now.Add(time.Second)))
}
