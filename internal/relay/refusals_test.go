package relay

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

func acceptsAll(time.Time) bool { return true }

// processes is a receiver whose processes each take a while for a request.
func processes(count int, takes time.Duration) limiter {
	busyUntil := make([]time.Time, count)
	return func(now time.Time) bool {
		for i, until := range busyUntil {
			if !now.Before(until) {
				busyUntil[i] = now.Add(takes)
				return true
			}
		}
		return false
	}
}

// refuseOneIn makes the receiver always refuse every nth event that it sees.
func (f *fleet) refuseOneIn(n int) {
	refused := map[*Event]bool{}
	f.stubborn = func(e *Event) bool {
		if _, seen := refused[e]; !seen {
			refused[e] = len(refused)%n == n-1
		}
		return refused[e]
	}
}

// addSteadily adds events for a minute, and wakes a random relay for each.
func (f *fleet) addSteadily(perSecond int) {
	for i := range 60 * perSecond {
		f.in(time.Duration(i)*time.Second/time.Duration(perSecond), func() {
			f.add(1)
			f.claim(f.relays[f.random.IntN(len(f.relays))])
		})
	}
}

func TestEachReceiverGetsWhatItCanTake(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		prepare func(f *fleet)
		events  int
		seconds [2]float64 // the longest wait, with one relay and with five
	}{
		"20 a second": {func(f *fleet) {
			f.accepts = tokenBucket(20, 20)
			f.add(600)
		}, 600, [2]float64{35, 35}},
		"20 a second without a burst": {func(f *fleet) {
			f.accepts = tokenBucket(20, 1)
			f.add(600)
		}, 600, [2]float64{45, 45}},
		"10 a second, 503": {func(f *fleet) {
			f.accepts = tokenBucket(10, 10)
			f.status = 503
			f.add(200)
		}, 200, [2]float64{25, 25}},
		"two processes, 502": {func(f *fleet) {
			f.accepts = processes(2, 200*time.Millisecond)
			f.status = 502
			f.add(200)
		}, 200, [2]float64{35, 35}},
		"one event in 20": {func(f *fleet) {
			f.refuseOneIn(20)
			f.addSteadily(10)
		}, 570, [2]float64{1, 1}},
		"one event in 5": {func(f *fleet) {
			f.refuseOneIn(5)
			f.addSteadily(10)
		}, 480, [2]float64{1, 1}},
		"every fifth request": {func(f *fleet) {
			f.accepts = func(time.Time) bool { return f.requests%5 != 0 }
			f.addSteadily(10)
		}, 600, [2]float64{5, 5}},
		"every fifth request, 20 a second": {func(f *fleet) {
			f.accepts = func(time.Time) bool { return f.requests%5 != 0 }
			f.addSteadily(20)
		}, 1200, [2]float64{10, 10}},
		"one a second": {func(f *fleet) {
			f.accepts = tokenBucket(1, 1)
			f.add(60)
		}, 60, [2]float64{90, 180}},
		"20 a second, of 25": {func(f *fleet) {
			f.accepts = tokenBucket(20, 20)
			f.addSteadily(25)
		}, 1500, [2]float64{120, 120}},
		"503 for 30 s": {func(f *fleet) {
			f.accepts = func(now time.Time) bool { return now.Sub(f.began) > 30*time.Second }
			f.status = 503
			f.addSteadily(20)
		}, 1200, [2]float64{60, 60}},
	} {
		for i, relays := range []int{1, 5} {
			about := fmt.Sprintf("%s, %d relays", name, relays)
			var longest time.Duration
			for seed := range uint64(3) {
				f := newFleet(byLane, relays, acceptsAll, 0)
				*f.random = *rand.New(rand.NewPCG(seed, 0))
				test.prepare(f)
				f.runFor(4 * time.Minute)

				assert.Equal(t, test.events, f.published, about)
				longest = max(longest, f.longestWait)
			}

			t.Logf("%s: %.1f s", about, longest.Seconds())
			assert.Less(t, longest.Seconds(), test.seconds[i], about)
		}
	}
}

func TestCircuitTakesOverIfARateDoesNotEndThe503s(t *testing.T) {
	t.Parallel()
	for _, style := range []claimStyle{byLane, onlyEndpoint, afterClaim} {
		f := newFleet(style, 1, func(time.Time) bool { return false }, 0)
		f.status = 503
		f.add(600)
		ep := f.relays[0].ep

		f.runFor(20 * time.Second)
		require.False(t, ep.throttle.Active(), style)
		require.True(t, ep.circuit.open, style)

		report, _ := ep.takeReport(f.now)
		require.Equal(t, time.Hour, report.DisableAfter, style)

		// The backlog then overloads the receiver.
		f.accepts = tokenBucket(20, 1)
		f.runFor(time.Minute)
		require.Equal(t, 600, f.published, style)
	}
}

func TestTopicThatAlwaysGets503DelaysTheOthersBriefly(t *testing.T) {
	t.Parallel()
	f := newFleet(byLane, 2, acceptsAll, 0)
	f.status = 503
	f.add(50)
	broken := slices.Clone(f.backlog)
	f.stubborn = func(e *Event) bool { return slices.Contains(broken, e) }
	f.addSteadily(10)
	f.runFor(2 * time.Minute)

	require.Equal(t, 600, f.published)
	require.Less(t, f.longestWait, 15*time.Second)
}

func TestRetryAfterOfA503HoldsOnlyItsEvents(t *testing.T) {
	t.Parallel()
	f := newFleet(byLane, 1, nil, 5*time.Minute)
	f.accepts = func(now time.Time) bool { return now.Sub(f.began) > 3*time.Second }
	f.status = 503
	f.addSteadily(10)
	f.runFor(70 * time.Second)

	require.Greater(t, f.published, 580)
}

func TestOne502KeepsARateThat429sHaveSet(t *testing.T) {
	t.Parallel()
	f := newFleet(byLane, 1, func(time.Time) bool { return false }, 0)
	f.add(100)
	f.runFor(2 * time.Minute)

	ep := f.relays[0].ep
	require.Greater(t, ep.throttle.Gap(), longestOverloadGap)
	ep.recordResult(f.event(), Result{Class: Unknown, Status: 502}, f.now)
	require.True(t, ep.throttle.Active())
}

func TestOnlySomeFailuresAreFree(t *testing.T) {
	t.Parallel()
	for _, test := range []struct {
		status    int
		throttles int16
		refused   bool
	}{{502, 4, true}, {503, 4, true}, {502, 5, false}, {503, 5, false}, {429, 5, true}, {500, 0, false}, {504, 0, false}} {
		ep := endpoint{capacity: &capacity{}}
		var event Event
		event.Throttles = test.throttles
		assert.Equal(t, test.refused, ep.recordResult(&event, Result{Class: Rejected, Status: test.status}, time.Now()), test)
	}
}
