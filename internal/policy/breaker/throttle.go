package breaker

import (
	"slices"
	"time"

	"github.com/google/uuid"

	"github.com/notifyq/notifyq/internal/store"
)

const (
	// throttledTargets is how many destinations must be throttled before their tenant is. Fewer get a rate each.
	throttledTargets = 32
	// fewTargets suffice if most of the tenant's calls are refused while other tenants succeed.
	fewTargets = 8
	// refusalWindow is how long refusals count as evidence.
	refusalWindow = 10 * time.Second
	restartRate   = 2
	// timerSlack is how late a start may be without delaying the following ones, so that timers do not lower the rate.
	timerSlack = 20 * time.Millisecond
	// maxHighWait is how long a HIGH job waits for a learned rate. Beyond that, one each second starts early.
	maxHighWait = 300 * time.Millisecond
	// earlyStartPenalty suspends early starts after a HIGH job was refused, or a HIGH campaign would ignore the rate.
	earlyStartPenalty = 4 * time.Second
	// While healthy jobs wait, refused calls may take one part in refusalShare of a worker's capacity. The adaptive
	// rate alone does not ensure that: a worker of a large fleet sees too few calls.
	refusalShare = 25
	competesFor  = 3 * time.Second
	maxPause     = 20 * time.Second
)

// throttle spaces the starts of a scope at the rate that the provider accepts.
type throttle struct {
	adaptiveRate
	refusals    evidence
	consecutive int
	passed      int // successes since the first of refusals

	// balance is recent refusals less successes. If it stays high, an inferred rate does not explain the refusals.
	balance int

	next         time.Time
	pausedUntil  time.Time // see refusalShare
	earlyStartAt time.Time
	earlyStarts  int       // early starts that were accepted since the last refusal
	job          uuid.UUID // the last one refused
	acceptedAt   time.Time
	refusedAt    time.Time
	publishedAt  time.Time
}

func (t *throttle) active() bool { return t.rate > 0 }

func (t *throttle) ineffective() bool { return t.active() && t.balance >= minDistinct }

func (t *throttle) gap() time.Duration { return time.Duration(float64(time.Second) / t.rate) }

// ready reports whether a job may start now. A HIGH job may start early; see maxHighWait.
func (t *throttle) ready(isHigh bool, now time.Time) bool {
	if !t.active() || !now.Before(t.next) {
		return true
	}
	return isHigh && t.next.Sub(now) > maxHighWait && now.Sub(t.earlyStartAt) >= time.Second
}

// within returns how many starts are allowed before now+horizon.
func (t *throttle) within(horizon time.Duration, isHigh bool, now time.Time) int {
	left := horizon - max(t.next.Sub(now), 0)
	switch {
	case !t.active():
		return unlimited
	case left >= 0:
		return 1 + int(min(left.Seconds()*t.rate, unlimited))
	case t.ready(isHigh, now):
		return 1
	}
	return 0
}

func (t *throttle) take(now time.Time) {
	if !t.active() {
		return
	}

	switch {
	case now.Before(t.next):
		t.earlyStartAt = now
	case now.Sub(t.next) > timerSlack:
		t.next = now.Add(t.gap())
	default:
		t.next = t.next.Add(t.gap())
	}
}

func (t *throttle) refund() {
	if t.active() {
		t.next = t.next.Add(-t.gap())
	}
}

func (t *throttle) succeeded(c *Call) {
	t.passed++
	blackout := t.consecutive >= minDistinct && c.Ended.Sub(t.acceptedAt) >= minThrottled
	t.consecutive = 0
	t.acceptedAt = c.Ended
	if !t.active() {
		return
	}

	if blackout { // while every call was refused, the rate sank for no reason
		t.slowStart = true
		t.next = c.Ended
		t.set(max(t.rate, restartRate), c.Ended)
	}

	if c.Priority == high && c.Started.Sub(t.earlyStartAt) < maxHighWait {
		t.earlyStartAt = time.Time{} // the early start did no harm
		t.earlyStarts++
		t.slowStart = t.slowStart || t.earlyStarts >= minDistinct
	}

	t.balance = max(t.balance-1, 0)
	t.accepted(c.Ended)
}

func (t *throttle) expire(now time.Time) {
	if t.active() && now.Sub(t.refusedAt) > 2*forgetAfter {
		*t = throttle{}
	}
}

// throttled charges a refusal to the narrowest scope that has a rate, or else gives one to the widest scope that needs it.
func (b *Breaker) throttled(suspects []*scopeState, c *Call, f *Failure) {
	var charged *scopeState
	limited := slices.IndexFunc(suspects, func(s *scopeState) bool { return s.throttle.active() })
	if limited >= 0 {
		charged = suspects[limited]
		wider := suspects[limited+1:]
		if charged.Kind == store.ScopeRoute && len(wider) > 0 && wider[0].Kind == store.ScopeDestination {
			b.destinationThrottled(wider[0], c, f)
		}
		suspects = suspects[:limited]
	} else {
		b.unthrottledAt = time.Time{} // the limit may be the whole account's
	}

	for _, s := range suspects {
		t := &s.throttle
		s.noteRefusal(c)
		t.consecutive++
		targets := throttledTargets
		if b.failStreak < t.consecutive && t.refusals.calls >= 2*t.passed {
			targets = fewTargets
		}

		// Under a wider rate, every scope sees an occasional refusal.
		if t.refusals.spans(s.Kind, f.Scope, minDistinct, targets) && (limited < 0 || t.consecutive >= minDistinct) {
			charged = s
		}
	}

	if charged != nil {
		b.charge(charged, c, f)
	}
}

// destinationThrottled gives a destination that throttles several tenants one rate for all, or their lowest rates would add up.
func (b *Breaker) destinationThrottled(s *scopeState, c *Call, f *Failure) {
	s.noteRefusal(c)
	if s.throttle.refusals.spans(s.Kind, 0, minDistinct, 0) {
		b.charge(s, c, f)
	}
}

func (s *scopeState) noteRefusal(c *Call) {
	t := &s.throttle
	window := refusalWindow
	if s.Kind == store.ScopeTenant { // it takes throttledTargets refusals
		window *= 3
	}
	if c.Ended.Sub(t.refusals.since) > window {
		t.refusals = evidence{}
		t.passed = 0
	}

	t.refusals.add(c)
}

// charge lowers a scope's rate, or gives it one.
func (b *Breaker) charge(charged *scopeState, c *Call, f *Failure) {
	t := &charged.throttle
	t.job = c.Job
	t.refusedAt = c.Ended
	t.earlyStarts = 0
	if c.Priority == high {
		t.earlyStartAt = c.Ended.Add(earlyStartPenalty)
	}
	if f.Scope == 0 {
		t.balance = min(t.balance+1, openAfter)
	}

	if t.active() {
		t.consecutive++
		t.refused(c.Ended)
	} else {
		accepted := b.successes.perSecond(charged.Scope, c.Ended)
		limited := t.begin(accepted, c.Ended)
		if limited && !b.restrict(charged) {
			t.adaptiveRate = adaptiveRate{} // the breaker takes no more restrictions
		}
	}

	if t.active() && f.Cost > 0 && c.Ended.Sub(b.unthrottledAt) < competesFor {
		left := max(b.pausedUntil.Sub(c.Ended), 0)
		pause := min(left+refusalShare*f.Cost, maxPause)
		b.pausedUntil = c.Ended.Add(pause)
		t.pausedUntil = b.pausedUntil
		t.next = latest(t.next, b.pausedUntil)
	}
}

// adaptiveRate finds the rate that a provider accepts, by additive increase and multiplicative decrease. That also gives
// workers equal shares without any coordination.
type adaptiveRate struct {
	rate      float64 // starts per second; 0: no limit
	step      float64 // increase per second
	slowStart bool    // the first estimate may be far too low, so the rate doubles until the next refusal
	lowered   time.Time
	raised    time.Time
	second    time.Time // start of the current second
	previous  responses
	current   responses
}

type responses struct{ accepted, refused int }

const (
	decrease = 0.85
	increase = 0.04 // per second, of the rate after the last decrease
	minRate  = 0.1
	// fewRefused ignores refusals below one in so many. Greylisting causes those at any rate.
	fewRefused = 8
	// accelerateAfter is about two cycles without a refusal, which suggests that capacity has become free.
	accelerateAfter = 10 * time.Second
	// forgetAfter is how long after the last decrease the rate starts to double. After twice as long, the limit is lifted.
	forgetAfter = 30 * time.Second
)

// begin records a refusal while there is no limit, and reports whether it set one. accepted is the number of successes
// in the last second.
func (r *adaptiveRate) begin(accepted int, now time.Time) bool {
	r.advance(now)
	r.current.refused++

	if refused := max(r.previous.refused, r.current.refused); refused*fewRefused < refused+accepted {
		return false
	}

	r.previous.accepted = accepted
	r.slowStart = true
	r.set(float64(max(accepted, 1)), now)
	return true
}

func (r *adaptiveRate) accepted(now time.Time) {
	r.advance(now)
	r.current.accepted++
	passed := min(now.Sub(r.raised), time.Second)
	r.raised = now

	switch calm := now.Sub(r.lowered); {
	case calm > 2*forgetAfter, r.rate > unlimited:
		r.rate = 0
		return
	case calm > forgetAfter, r.slowStart:
		r.step = r.rate
	case calm > accelerateAfter:
		r.step = r.rate * 4 * increase
	}

	r.rate += r.step * passed.Seconds()
}

// refused lowers the rate, once for calls that were in flight together.
func (r *adaptiveRate) refused(now time.Time) {
	r.advance(now)
	r.current.refused++

	refused := r.previous.refused + r.current.refused
	total := refused + r.previous.accepted + r.current.accepted
	justLowered := now.Sub(r.lowered).Seconds() < max(1, 1/r.rate)
	if refused*fewRefused < total || justLowered {
		return
	}

	factor := decrease
	if r.slowStart || r.rate > 2*float64(max(r.previous.accepted, r.current.accepted)) {
		factor = 0.5
	}

	r.slowStart = false
	r.set(max(r.rate*factor, minRate), now)
}

func (r *adaptiveRate) set(rate float64, now time.Time) {
	r.rate = rate
	r.step = rate * increase
	r.lowered = now
	r.raised = now
}

func (r *adaptiveRate) advance(now time.Time) {
	passed := now.Sub(r.second)
	if passed < time.Second {
		return
	}

	if passed < 2*time.Second {
		r.previous = r.current
		r.second = r.second.Add(time.Second)
	} else {
		r.previous = responses{}
		r.second = now
	}
	r.current = responses{}
}
