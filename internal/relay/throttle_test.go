package relay

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// A limiter reports whether a receiver accepts a request that arrives now.
type limiter func(now time.Time) bool

func tokenBucket(perSecond, burst float64) limiter {
	var last time.Time
	tokens := 0.0
	return func(now time.Time) bool {
		tokens = min(burst, tokens+perSecond*now.Sub(last).Seconds())
		last = now
		if tokens < 1 {
			return false
		}
		tokens--
		return true
	}
}

func fixedWindow(most int, length time.Duration) limiter {
	var window time.Time
	taken := 0
	return func(now time.Time) bool {
		if start := now.Truncate(length); !start.Equal(window) {
			window, taken = start, 0
		}
		taken++
		return taken <= most
	}
}

// A claimStyle is how a relay finds the events of an endpoint.
type claimStyle string

const (
	byLane       claimStyle = "tenant's endpoint"
	onlyEndpoint claimStyle = "only endpoint"
	afterClaim   claimStyle = "one of several endpoints"
)

// fleet runs several relays that send one backlog to one receiver, in virtual time.
type fleet struct {
	simulation
	style      claimStyle
	accepts    limiter
	status     int               // of a refusal
	stubborn   func(*Event) bool // if set, it selects the events that are always refused
	retryAfter time.Duration
	random     *rand.Rand
	relays     []*fleetRelay

	busy bool // the events of other endpoints make every relay claim all the time

	// Each of these steps takes between one and two times as long.
	claimTime    time.Duration
	requestTime  time.Duration // until the receiver's limiter
	responseTime time.Duration

	backlog     []*Event // the due events
	leaseHolder *fleetRelay
	leaseEnd    time.Time

	requests   int
	finishedAt time.Time // when an event was last accepted

	longestWait time.Duration // of an accepted event
}

type fleetRelay struct {
	ep       *endpoint
	held     int
	claiming bool
	waiting  []*Event // for a turn
	sending  int
}

func newFleet(style claimStyle, relays int, accepts limiter, retryAfter time.Duration) *fleet {
	f := &fleet{style: style, accepts: accepts, status: 429, retryAfter: retryAfter, random: rand.New(rand.NewPCG(1, 2))}
	f.claimTime = 5 * time.Millisecond
	f.requestTime = 3 * time.Millisecond
	f.responseTime = 10 * time.Millisecond
	f.began = time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)
	f.now = f.began

	for range relays {
		shared := &capacity{slots: 500, manyEndpoints: style == byLane, singleEndpoint: style == onlyEndpoint, random: f.random.Float64}
		if style == onlyEndpoint {
			shared.slots = 10
		}
		r := &fleetRelay{ep: &endpoint{info: Endpoint{Concurrency: 10, DisableAfter: time.Hour}, capacity: shared, sendTime: usualSendTime}}
		f.relays = append(f.relays, r)
		f.poll(r)
	}
	return f
}

func (f *fleet) add(events int) {
	for range events {
		e := f.event()
		e.CreatedAt = f.now
		f.backlog = append(f.backlog, e)
	}
}

// after waits for between one and two times d.
func (f *fleet) after(d time.Duration, do func()) {
	f.in(d+time.Duration(f.random.Float64()*float64(d)), do)
}

// poll models the claimer's poll and resumeLoop.
func (f *fleet) poll(r *fleetRelay) {
	f.in(resumeInterval, func() { f.after(2*f.claimTime, func() { f.poll(r) }) })
	if len(f.deferred) == 0 {
		r.ep.markCaughtUp()
	} else {
		n, _ := r.ep.planResume(true, f.now)
		n = min(n, len(f.deferred))
		for _, e := range f.deferred[:n] {
			e.Due.At = f.now
			f.backlog = append(f.backlog, e)
		}
		f.deferred = f.deferred[n:]
	}
	f.claim(r)
}

// offer tells the relay that released an event that it is due. A busy peer may claim it first.
func (f *fleet) offer(r *fleetRelay) {
	if f.busy {
		f.claim(f.relays[f.random.IntN(len(f.relays))])
	}
	f.claim(r)
}

func (f *fleet) claim(r *fleetRelay) {
	if r.claiming || len(f.backlog) == 0 {
		return
	}

	n := r.ep.capacity.slots
	var again time.Time
	switch f.style {
	case byLane:
		n, _, again = r.ep.claimRoom(r.held, f.now)
	case onlyEndpoint:
		n, _, again = r.ep.room(r.held, f.now)
	case afterClaim:
	}

	n = min(n, r.ep.capacity.slots-r.held, len(f.backlog))
	r.claiming = true
	if n <= 0 {
		f.in(min(max(again.Sub(f.now), 10*time.Millisecond), time.Second), func() {
			r.claiming = false
			f.claim(r)
		})
		return
	}

	claimed := slices.Clone(f.backlog[:n])
	f.backlog = f.backlog[n:]
	f.after(f.claimTime, func() {
		r.claiming = false
		r.held += n
		r.waiting = append(r.waiting, claimed...)
		f.startSends(r)
	})
}

func (f *fleet) startSends(r *fleetRelay) {
	for len(r.waiting) > 0 && (f.style != byLane || r.sending < r.ep.maxConcurrency()) {
		e := r.waiting[0]
		r.waiting = r.waiting[1:]

		slot, wait := r.ep.takeSlot(e, f.now)
		switch slot {
		case slotGranted:
			r.sending++
			f.in(wait, func() { f.request(r, e) })
		case slotLater:
			r.held--
			f.release(r, e, wait)
		default:
			r.held--
			f.releases++
			f.deferred = append(f.deferred, e)
		}
	}
	f.claim(r)
}

func (f *fleet) release(r *fleetRelay, e *Event, wait time.Duration) {
	f.releases++
	f.in(wait+time.Millisecond, func() {
		e.Due.At = f.now
		f.backlog = append(f.backlog, e)
		f.offer(r)
	})
}

func (f *fleet) request(r *fleetRelay, e *Event) {
	e.startedAt = f.now
	end := func() {
		r.ep.returnSlot(e.startedAt, f.now)
		r.sending--
		r.held--
	}

	if r.ep.isPaused(f.now) {
		end()
		f.release(r, e, 0)
		f.startSends(r)
		return
	}

	f.after(f.requestTime, func() {
		f.requests++
		accepted := (f.stubborn == nil || !f.stubborn(e)) && f.accepts(f.now)
		f.after(f.responseTime, func() {
			end()
			f.conclude(r, e, accepted)
			f.startSends(r)
		})
	})
}

func (f *fleet) conclude(r *fleetRelay, e *Event, accepted bool) {
	if accepted {
		r.ep.recordResult(e, Result{Class: Accepted}, f.now)
		f.published++
		f.finishedAt = f.now
		f.longestWait = max(f.longestWait, f.now.Sub(e.CreatedAt))
		return
	}

	result := Result{Class: Rejected, Status: f.status, Overloaded: f.status != 503, RetryAfter: f.retryAfter}
	if refused := r.ep.recordResult(e, result, f.now); !refused {
		e.Failures++
		f.release(r, e, []time.Duration{5 * time.Second, 5 * time.Minute}[min(e.Failures-1, 1)])
		return
	}

	f.after(pacingInterval/2, func() { f.takeLease(r) })
	if e.Throttles == freeThrottles {
		return // it uses an attempt, and waits for the retry schedule
	}

	e.Throttles++
	f.release(r, e, throttleDelay(int(e.Throttles), f.retryAfter, f.random.Float64()))
}

// takeLease models TakePacingLeases.
func (f *fleet) takeLease(r *fleetRelay) {
	length := r.ep.neededLease(f.now)
	if length == 0 {
		return
	}

	if f.leaseHolder == r || f.now.After(f.leaseEnd) {
		f.leaseHolder, f.leaseEnd = r, f.now.Add(length)
	}
	r.ep.noteLease(f.leaseHolder == r, f.leaseEnd)
}

func TestBacklogIsSentAtTheReceiversRate(t *testing.T) {
	t.Parallel()
	limiters := map[string]func() limiter{
		"burst":    func() limiter { return tokenBucket(20, 20) },
		"no burst": func() limiter { return tokenBucket(20, 1) },
		"window":   func() limiter { return fixedWindow(20, time.Second) },
	}

	for name, newLimiter := range limiters {
		for _, style := range []claimStyle{byLane, onlyEndpoint, afterClaim} {
			for _, relays := range []int{1, 2, 5} {
				for _, retryAfter := range []time.Duration{0, time.Second} {
					f := newFleet(style, relays, newLimiter(), retryAfter)
					f.add(600)
					f.runFor(2 * time.Minute)

					about := fmt.Sprintf("%s, %s, %d relays, Retry-After %v", name, style, relays, retryAfter)
					took := f.finishedAt.Sub(f.began)
					t.Logf("%s: %.1f s, %d refused, %d releases", about, took.Seconds(), f.requests-f.published, f.releases)
					require.Equal(t, 600, f.published, about)
					require.Less(t, took, 45*time.Second, about)
					require.Less(t, f.requests, 900, about)
				}
			}
		}
	}
}

// A receiver without a burst refuses any request that follows another too closely, so each disturbance costs a part of its rate.
func TestReceiverWithoutABurstGetsItsBacklogDespiteDisturbances(t *testing.T) {
	t.Parallel()
	tests := map[string]struct {
		style   claimStyle
		relays  int
		disturb func(f *fleet)
	}{
		"jitter":         {byLane, 2, func(f *fleet) { f.requestTime = 20 * time.Millisecond }},
		"slow responses": {afterClaim, 2, func(f *fleet) { f.responseTime = 200 * time.Millisecond }},
		"busy peers":     {afterClaim, 5, func(f *fleet) { f.busy = true }},
	}

	for name, test := range tests {
		for seed := range uint64(10) {
			f := newFleet(test.style, test.relays, tokenBucket(20, 1), 0)
			*f.random = *rand.New(rand.NewPCG(seed, 0))
			test.disturb(f)
			f.add(600)
			f.runFor(45 * time.Second)

			require.Equal(t, 600, f.published, "%s, seed %d", name, seed)
		}
	}
}

func TestRateStaysBelowALimitThatCostsAPause(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		accepts limiter
		events  int
	}{
		"5 a second without a burst": {tokenBucket(5, 1), 300},
		"20 in each second":          {fixedWindow(20, time.Second), 600},
	} {
		f := newFleet(byLane, 1, test.accepts, 10*time.Second)
		f.add(test.events)
		f.runFor(2 * time.Minute)

		require.Equal(t, test.events, f.published, name)
	}
}

func TestSlowClaimsDoNotLowerTheRate(t *testing.T) {
	t.Parallel()
	f := newFleet(byLane, 1, tokenBucket(20, 1), 0)
	f.claimTime = 200 * time.Millisecond
	f.add(600)
	f.runFor(50 * time.Second)

	require.Equal(t, 600, f.published)
}

// The endpoint may have failed last week, and have had no event since then.
func TestOne429DoesNotDisableAnIdleEndpoint(t *testing.T) {
	t.Parallel()
	for throttles, want := range map[int16]time.Duration{0: 0, freeThrottles: time.Hour} {
		ep := endpoint{info: Endpoint{DisableAfter: time.Hour}}
		var event Event
		event.Throttles = throttles
		ep.recordResult(&event, Result{Class: Rejected, Status: 429}, time.Now())

		report, _ := ep.takeReport(time.Now())
		require.Equal(t, want, report.DisableAfter)
	}
}

func TestBacklogIsSentAtALimitPerMinute(t *testing.T) {
	t.Parallel()
	f := newFleet(byLane, 2, fixedWindow(100, time.Minute), 0)
	f.add(1000)
	f.runFor(11 * time.Minute)

	require.Equal(t, 1000, f.published)
	require.Less(t, f.requests, 2500)
}

func TestRateRecoversWhenTheLimitIsLifted(t *testing.T) {
	t.Parallel()
	f := newFleet(byLane, 1, tokenBucket(5, 5), 0)
	f.add(100_000)
	f.runFor(time.Minute)
	require.InDelta(t, 300, f.published, 30)

	f.accepts = func(time.Time) bool { return true }
	f.runFor(time.Minute + 5*time.Second)
	require.False(t, f.relays[0].ep.throttle.Active())
}

func TestOccasional429sSetNoRate(t *testing.T) {
	t.Parallel()
	n := 0
	f := newFleet(byLane, 1, func(time.Time) bool { n++; return n%20 != 0 }, time.Second)
	f.add(2000)
	f.runFor(15 * time.Second)

	require.Equal(t, 2000, f.published)
	require.False(t, f.relays[0].ep.throttle.Active())
	report, _ := f.relays[0].ep.takeReport(f.now)
	require.Zero(t, report.Failures)
}

func TestReceiverThatAlwaysAnswers429IsSparedAndAtFault(t *testing.T) {
	t.Parallel()
	for _, style := range []claimStyle{byLane, onlyEndpoint, afterClaim} {
		f := newFleet(style, 1, func(time.Time) bool { return false }, 0)
		f.add(600)
		f.runFor(10 * time.Minute)
		require.Less(t, f.requests, 100, "%s: about one in ten seconds", style)
		require.Less(t, f.releases, 2000, style)

		report, changed := f.relays[0].ep.takeReport(f.now)
		require.True(t, changed)
		require.EqualValues(t, f.requests-(minEvents-1), report.Failures)
		require.Equal(t, time.Hour, report.DisableAfter)
	}
}

func TestLongRetryAfterPausesTheEndpoint(t *testing.T) {
	t.Parallel()
	for _, style := range []claimStyle{byLane, onlyEndpoint, afterClaim} {
		f := newFleet(style, 3, func(time.Time) bool { return false }, 2*time.Minute)
		f.add(600)
		f.runFor(5 * time.Second)

		before := f.requests
		f.accepts = func(time.Time) bool { return true }
		f.runFor(110 * time.Second)
		require.Equal(t, before, f.requests, style)

		f.runFor(40 * time.Second)
		require.Equal(t, 600, f.published, style)
	}
}

func TestRetryAfterOfOneEventDoesNotPauseItsEndpoint(t *testing.T) {
	t.Parallel()
	var limit throttle
	now := time.Now()
	for range freeThrottles {
		now = now.Add(time.Hour)
		limit.recordRefused([16]byte{1}, time.Hour, now)
		require.Zero(t, limit.wait(now))
	}
}
