package relay

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/internal/base/timing"
)

// A forward jump of the wall clock only triggers a lease renewal.
func TestClockJumpMakesNoSendOverdue(t *testing.T) {
	t.Parallel()
	clock := &timing.Clock{}
	s := newInFlight(1, clock)
	now := time.Now()
	e := &Event{arrivedAt: now.Add(-time.Second), leaseFrom: now, lease: time.Minute}
	e.ClaimedAt = now.Add(time.Hour)
	s.add([]*Event{e}, false)
	require.Empty(t, s.beginSend(e, now, 10*time.Second, time.Second))
	require.WithinDuration(t, now.Add(time.Hour+time.Second), e.AttemptedAt(), 0)
	clock.Step(time.Hour)
	now = time.Now()
	require.Empty(t, s.overdueSends(now, time.Second))
	require.Equal(t, []*Event{e}, s.toRenew(now))
	require.Equal(t, []*Event{e}, s.overdueSends(now.Add(12*time.Second), time.Second))
}

func TestLongOutageEndsWithinASecond(t *testing.T) {
	t.Parallel()
	flight := newInFlight(1, nil)
	start := time.Now()

	logged := 0
	for now := start; now.Sub(start) < 100*time.Second; {
		pause, log := flight.pause(now, 0.99)
		require.Positive(t, pause)
		require.LessOrEqual(t, pause, time.Second)
		if log {
			logged++
		}
		now = now.Add(pause)
	}
	require.Equal(t, 4, logged)
}

func TestEventsThatAwaitTheirRecordCountAsSpare(t *testing.T) {
	t.Parallel()
	flight := newInFlight(320, nil)
	flight.spare = spareSlots(&Config{Concurrency: 320})
	room := func() int {
		flight.requestClaim()
		room, _ := flight.room(time.Now(), 320)
		return room.events
	}

	events := make([]*Event, room())
	for i := range events {
		events[i] = &Event{}
	}
	flight.add(events, true)
	require.Len(t, events, 300)
	require.Zero(t, room())

	for _, e := range events[:5] {
		flight.markOutcomeKnown(e)
	}
	require.Equal(t, 5, room(), "at most 300 events may be sending")

	for _, e := range events[5:100] {
		flight.markOutcomeKnown(e)
	}
	require.Equal(t, 20, room(), "at most 320 events may be claimed")
}

func TestLargeEventsThatHangLeaveSpareBytes(t *testing.T) {
	t.Parallel()
	flight := newInFlight(500, nil)
	flight.spare = spareSlots(&Config{Concurrency: 500})
	now := time.Now()

	flight.requestClaim()
	room, _ := flight.room(now, 500)
	for flight.bytes < room.bytes {
		flight.add([]*Event{{size: 1 << 20, startedAt: now}}, true)
	}

	now = now.Add(time.Second)
	flight.checkSlowSends(now)
	flight.requestClaim()
	room, _ = flight.room(now, 500)
	require.True(t, room.spare)
	require.Positive(t, room.events)
	require.Greater(t, room.bytes, 1<<20)
}
