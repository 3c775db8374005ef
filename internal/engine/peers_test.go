package engine

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestChannelHasRoomOnlyIfAnotherJobCouldStart(t *testing.T) {
	t.Parallel()
	now := time.Now()
	hasRoomAfter := func(cj *claimedJobs, calls int, later time.Duration) bool {
		cj.put(tenantJobs(calls, "EMAIL", "A", normal), now)
		require.Len(t, startAll(cj, now), calls)
		return cj.byChannel["EMAIL"].hasRoom(now.Add(later))
	}

	plain := newTestJobs(3, 100, ChannelConfig{Channel: "EMAIL"})
	require.True(t, hasRoomAfter(plain, 2, 0))
	require.False(t, hasRoomAfter(plain, 1, 0))

	limited := newTestJobs(3, 100, ChannelConfig{Channel: "EMAIL", RatePerSecond: 10})
	require.False(t, hasRoomAfter(limited, 1, 50*time.Millisecond))
	require.True(t, hasRoomAfter(limited, 0, 100*time.Millisecond))
	require.WithinDuration(t, now.Add(100*time.Millisecond), limited.orWhenRateAllows(time.Time{}, now), 50*time.Millisecond)
	require.Equal(t, now, limited.orWhenRateAllows(now, now), "a round that is due stays due")

	// The worker has free slots, but A's account may not take them.
	accounts := newAccountJobs()
	require.True(t, hasRoomAfter(accounts, 1, 0))
	accounts.put(tenantJobs(10, "EMAIL", "A", normal), now)
	startAll(accounts, now)
	accounts.takeWaiting()
	require.Positive(t, accounts.slots.freeFor(accounts.byChannel["EMAIL"], low, now).general)
	require.False(t, hasRoomAfter(accounts, 0, 0))
}

func TestBusyWorkerLeavesToItsPeersWhatItCouldOnlyPrefetch(t *testing.T) {
	t.Parallel()
	now := time.Now()
	cj := newTestJobs(10, 100, ChannelConfig{Channel: "EMAIL"})
	email := cj.byChannel["EMAIL"]
	email.latency.mean = 250 * time.Millisecond
	capacityAfter := func(d time.Duration) int { return newAllowance(&cj.slots, email, normal, now.Add(d)).capacity }

	cj.suspendPrefetch(now)
	require.Equal(t, 30, capacityAfter(0), "an idle worker is as good as any peer")

	cj.put(tenantJobs(8, "EMAIL", "A", normal), now)
	require.Len(t, startAll(cj, now), 8)

	cj.suspendPrefetch(now)
	require.Equal(t, 2, capacityAfter(0))
	require.Equal(t, 22, capacityAfter(peersFirstFor))
}

func TestWorkerThatCannotLookBehindItsCursorHasNoRoom(t *testing.T) {
	t.Parallel()
	e := &Engine{jobs: newTestJobs(10, 100, ChannelConfig{Channel: "EMAIL"})}
	e.jobs.memory = newPayloadMemory(1 << 20)
	e.claimer = newClaimer(e)
	c := e.claimer

	c.recordScan(time.Now().Add(-time.Minute), true, nil)
	require.True(t, c.fullScan.Due(time.Now().Add(time.Minute), true), "the first claim also connects")
	c.recordScan(time.Now().Add(-time.Minute), true, nil)

	c.poll = pollState{announced: true, peers: 8, claimed: true}
	require.False(t, c.scansEarly(time.Now()))
	require.True(t, c.scansEarly(time.Now().Add(2*time.Minute)), "alone, it would wait for nine minutes")
	c.tellPeers()
	require.False(t, e.HasRoom())

	c.poll.sawBeginning = true
	c.tellPeers()
	require.True(t, e.HasRoom())

	e.jobs.memory[largePayloads].free = 0
	require.False(t, e.HasRoom())
}
