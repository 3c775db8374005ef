package engine

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/internal/policy/breaker"
	"github.com/notifyq/notifyq/internal/store"
)

// idleJobs has two slots and capacity for ten jobs for channels A and B, and has found nothing due.
func idleJobs() *claimedJobs {
	cj := newTestJobs(2, 10, ChannelConfig{Channel: "A"}, ChannelConfig{Channel: "B"})
	cj.addClaimed(cj.plan(time.Now(), true), nil, store.ClaimLock{}, time.Now())
	return cj
}

func TestHandoffIsReservedOnlyIfNoJobIsAhead(t *testing.T) {
	t.Parallel()
	for name, change := range map[string]func(cj *claimedJobs, ch *channelState){
		"there may be due jobs": func(_ *claimedJobs, ch *channelState) { ch.wake() },
		"a claim may use all capacity": func(cj *claimedJobs, ch *channelState) {
			ch.wake()
			require.Equal(t, 10-cj.byChannel["B"].share.minClaimed, cj.plan(time.Now(), true)[0].Limit)
		},
		"the last claim was cut short": func(_ *claimedJobs, ch *channelState) { ch.backlogPriority = normal },
		"a job waits":                  func(cj *claimedJobs, _ *channelState) { cj.put([]*Job{jobOf("A", 1)}, time.Now()) },
		"a circuit is open": func(_ *claimedJobs, ch *channelState) {
			ch.providers[0].breaker.Failed(&breaker.Call{}, breaker.Failure{Cause: breaker.Misconfigured})
		},
		"the channel has a send rate": func(_ *claimedJobs, ch *channelState) { ch.sendRate.rate = 5 },
		"every slot is taken": func(cj *claimedJobs, _ *channelState) {
			cj.put([]*Job{jobOf("A", 1)}, time.Now())
			cj.takeNext(time.Now())
			cj.slots.concurrency = 1
		},
		"outcomes can't be written": func(cj *claimedJobs, _ *channelState) { cj.setStalled(true) },
		"the worker stops":          func(cj *claimedJobs, _ *channelState) { cj.drain() },
	} {
		cj := idleJobs()
		change(cj, cj.byChannel["A"])
		require.Empty(t, cj.reserveHandoff(map[string]int{"A": 1}, time.Now()), name)
	}
	require.Equal(t, map[string]int{"A": 1}, idleJobs().reserveHandoff(map[string]int{"A": 1, "C": 1}, time.Now()))
}

func TestHandoffIsReservedBehindShortBacklog(t *testing.T) {
	t.Parallel()
	cj := idleJobs()
	a, began := cj.byChannel["A"], time.Now()
	for range 3 {
		cj.put([]*Job{jobOf("A", 1)}, began)
		j, _ := cj.takeNext(began)
		cj.finish(j, began)
	}
	cj.put([]*Job{jobOf("A", 1)}, began)
	a.wake()
	require.Empty(t, cj.reserveHandoff(map[string]int{"A": 3}, began), "three pass in a moment, and one is before them")
	require.NotEmpty(t, cj.reserveHandoff(map[string]int{"A": 2}, began))
	require.Empty(t, cj.reserveHandoff(map[string]int{"A": 1}, began), "reserved handoffs are ahead of it too")
	cj.endHandoff(nil, map[string]int{"A": 2}, began)
	require.NotEmpty(t, cj.reserveHandoff(map[string]int{"A": 1}, began.Add(rateWindow)))
	cj.endHandoff(nil, map[string]int{"A": 1}, began)
	require.Empty(t, cj.reserveHandoff(map[string]int{"A": 1}, began.Add(2*rateWindow)), "nothing has passed of late")
}

// Handoffs can keep the worker full, which would stop claims although a HIGH job may be due.
func TestClaimsRunPeriodicallyWhenTheWorkerIsFull(t *testing.T) {
	t.Parallel()
	cj := newTestJobs(1, 10, ChannelConfig{Channel: "A"})
	now := time.Now()
	cj.addClaimed(cj.plan(now, true), nil, store.ClaimLock{}, now)
	cj.planner.poll = time.Hour
	require.NotEmpty(t, cj.reserveHandoff(map[string]int{"A": 5}, now))
	cj.endHandoff([]*Job{jobOf("A", 1), jobOf("A", 1), jobOf("A", 1), jobOf("A", 1), jobOf("A", 1)}, map[string]int{"A": 5}, now)
	for range 3 {
		cj.put([]*Job{jobOf("A", 1)}, now)
	}
	cj.requestClaim()
	require.Empty(t, cj.plan(now.Add(rateWindow/2), true))
	require.NotEmpty(t, cj.plan(now.Add(rateWindow), true))
}

func TestReservedSlotsCountAgainstCapacity(t *testing.T) {
	t.Parallel()
	cj := idleJobs()
	a, now := cj.byChannel["A"], time.Now()
	require.Empty(t, cj.reserveHandoff(map[string]int{"A": 6}, now), "half is left to claims")
	require.NotEmpty(t, cj.reserveHandoff(map[string]int{"A": 5}, now))
	require.Empty(t, cj.reserveHandoff(map[string]int{"A": 1}, now))
	a.wake()
	plans := cj.plan(now, true)
	require.Equal(t, 5-cj.byChannel["B"].share.minClaimed, plans[0].Limit, "and B's own part to it")
	cj.addClaimed(plans, nil, store.ClaimLock{}, now)

	jobs := []*Job{jobOf("A", 2), jobOf("A", 2)}
	require.Empty(t, cj.endHandoff(jobs, map[string]int{"A": 5}, now))
	require.Equal(t, 2, a.claimed)
	require.Zero(t, cj.batch.reserved)
	j, direct := cj.takeNext(now)
	require.Same(t, jobs[0], j)
	require.True(t, direct)
}

func TestDrainWaitsForLastHandoff(t *testing.T) {
	t.Parallel()
	cj := idleJobs()
	reserved := map[string]int{"A": 1}
	require.NotEmpty(t, cj.reserveHandoff(reserved, time.Now()))
	require.NotEmpty(t, cj.reserveHandoff(reserved, time.Now()))
	cj.drain()
	cj.endHandoff(nil, reserved, time.Now())
	select {
	case <-cj.handoffsDone:
		t.Fatal("one is left")
	default:
	}
	cj.endHandoff(nil, reserved, time.Now())
	<-cj.handoffsDone
	require.Nil(t, cj.reserveHandoff(reserved, time.Now()))
}
