package engine

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/internal/base/timing"
)

// The monotonic clock may stop while the machine is suspended, and the wall clock may be set back.
func TestElapsedUsesClockThatAdvancedMore(t *testing.T) {
	t.Parallel()
	var clock *timing.Clock
	from := time.Now()
	slept := from.Round(0).Add(time.Hour) // no monotonic reading: an hour has passed on the wall clock
	require.Equal(t, time.Hour, clock.Elapsed(from, slept))
	to := from.Add(time.Minute)
	require.Equal(t, time.Minute, clock.Elapsed(from, to))
	j := jobOf("A", 2)
	j.channel = &channelState{needLease: 30 * time.Second}
	require.False(t, j.needsStarterLocked(time.Now()))
	require.True(t, j.needsStarterLocked(slept), "after a sleep the lease is not to be trusted")
}

// longDelivery runs for up to a minute under a lease of 20 s, which began a second ago.
func longDelivery(clock *timing.Clock) (cj *claimedJobs, j *Job, now time.Time) {
	cj = newClaimedJobs(Config{
		Channels: []ChannelConfig{{Channel: "A", Timeout: time.Minute, ExceedsLease: true, Concurrency: 1}}, Concurrency: 1, BatchSize: 1,
		Lease: 20 * time.Second, Clock: clock,
	})
	now = time.Now()
	j = jobOf("A", 2)
	j.leaseFrom, j.leaseFor = now.Add(-time.Second), 20*time.Second
	cj.put([]*Job{j}, now)
	if started, direct := cj.takeNext(now); started != j || !direct {
		panic("it does not start")
	}
	cj.trackLongCall(func(error) {}, j)
	return cj, j, now
}

func TestLeaseOfALongDeliveryIsRenewedInTime(t *testing.T) {
	t.Parallel()
	cj, j, now := longDelivery(nil)
	require.False(t, j.needsRenewalLocked(now.Add(4*time.Second)))
	require.True(t, j.needsRenewalLocked(now.Add(5*time.Second)))
	cj.setRenewed([]*Job{j}, []time.Duration{0}, now.Add(5*time.Second), 20*time.Second)
	require.False(t, j.needsRenewalLocked(now.Add(9*time.Second)))
	cj.setRenewed([]*Job{j}, []time.Duration{0}, now.Add(42*time.Second), 20*time.Second)
	require.False(t, j.needsRenewalLocked(now.Add(59*time.Second)), "the lease covers the delivery and its margin")
}

func TestLongDeliveryEndsBeforeItsLeaseDoes(t *testing.T) {
	t.Parallel()
	grace := func(ch *channelState) time.Duration { return ch.leaseMargin / 2 }
	cj, j, now := longDelivery(nil)
	over, _ := cj.expiringLeases(now.Add(18 * time.Second))
	require.Empty(t, over, "a second is left")
	cut := now.Add(18*time.Second + time.Millisecond)
	over, confirm := cj.expiringLeases(cut)
	require.Equal(t, []*Job{j}, over)
	require.False(t, confirm, "the monotonic clock is conclusive")
	over, _ = cj.expiringLeases(cut.Add(time.Second))
	require.Empty(t, over, "once is enough")

	require.Empty(t, cj.overdueJobs(cut.Add(500*time.Millisecond), grace))
	require.Equal(t, []*Job{j}, cj.overdueJobs(cut.Add(501*time.Millisecond), grace), "a call that runs on is abandoned before the lease ends")
}

func TestLongDeliveryIsAbandonedAfterTimeout(t *testing.T) {
	t.Parallel()
	grace := func(ch *channelState) time.Duration { return ch.leaseMargin / 2 }
	cj, j, now := longDelivery(nil)
	cj.setRenewed([]*Job{j}, []time.Duration{0}, now.Add(50*time.Second), 20*time.Second)
	require.Empty(t, cj.overdueJobs(now.Add(60*time.Second+500*time.Millisecond), grace))
	require.Equal(t, []*Job{j}, cj.overdueJobs(now.Add(60*time.Second+501*time.Millisecond), grace))
}

// Either the wall clock was changed, or the machine was suspended and lost the job. Only the database can decide.
func TestWallClockJumpEndsNoDelivery(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		respond func(cj *claimedJobs, j *Job, now time.Time)
		after   time.Duration
		over    bool
	}{
		"renewed": {func(cj *claimedJobs, j *Job, now time.Time) {
			cj.setRenewed([]*Job{j}, []time.Duration{0}, now, j.leaseFor)
		}, 2 * time.Second, false},
		"lost":                {func(cj *claimedJobs, j *Job, _ time.Time) { cj.confirmLeases([]*Job{j}, nil) }, 50 * time.Millisecond, true},
		"no response yet":     {func(*claimedJobs, *Job, time.Time) {}, 999 * time.Millisecond, false},
		"no response in time": {func(*claimedJobs, *Job, time.Time) {}, time.Second, true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			clock := &timing.Clock{}
			cj, j, _ := longDelivery(clock)
			clock.Step(time.Hour)
			now := time.Now()
			over, confirm := cj.expiringLeases(now)
			require.Empty(t, over)
			require.True(t, confirm)
			require.True(t, j.needsRenewalLocked(now))
			c.respond(cj, j, now)
			over, confirm = cj.expiringLeases(now.Add(c.after))
			require.Equal(t, c.over, len(over) == 1)
			require.False(t, confirm, "confirmation is requested only once")
		})
	}
}

// Either a lease covers a delivery and its grace period, or there is time for renewals.
func TestLeaseLeavesRoomToEndADelivery(t *testing.T) {
	t.Parallel()
	for _, lease := range []time.Duration{time.Second, 5 * time.Minute, 24 * time.Hour} {
		for _, timeout := range []time.Duration{time.Millisecond, lease / 2, lease - 100*time.Millisecond, lease, 10 * lease} {
			cc := ChannelConfig{Timeout: timeout, ExceedsLease: timeout > lease-100*time.Millisecond}
			margin, need := startMargin(lease, cc), leaseToStart(lease, cc)
			require.GreaterOrEqual(t, margin, 24*time.Millisecond, "%v of %v", timeout, lease)
			require.LessOrEqual(t, margin, time.Second)
			require.Less(t, need, lease, "or nothing starts without a renewal")
			if cc.ExceedsLease {
				require.GreaterOrEqual(t, need, 2*margin)
			} else {
				require.Equal(t, timeout+margin, need)
			}
		}
	}
}

func TestLongDeliveryCancellationHasCause(t *testing.T) {
	t.Parallel()
	cj, j, _ := longDelivery(nil)
	e := &Engine{jobs: cj, deliveryCtx: t.Context()}
	cause := errors.New("lost")
	ctx := newDeliveryContext(e.deliveryParent(j), j.deadline)
	require.NoError(t, ctx.Err())
	j.longCall.cancel(cause)
	<-ctx.Done()
	require.ErrorIs(t, ctx.Err(), context.Canceled)
	require.ErrorIs(t, context.Cause(ctx), cause)

	j.channel.ExceedsLease = false
	require.Equal(t, e.deliveryCtx, e.deliveryParent(j), "others need nothing of their own")
}
