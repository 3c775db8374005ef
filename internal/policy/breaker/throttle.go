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
	refusalWindow       = 10 * time.Second
	tenantRefusalWindow = 3 * refusalWindow
	restartRate         = 2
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
	refusals     evidence
	consecutive  int
	successCount int // successes since the first of refusals

	// balance is recent refusals less successes. If it stays high, an inferred rate does not explain the refusals.
	balance int

	nextAt       time.Time
	pausedUntil  time.Time // see refusalShare
	earlyStartAt time.Time
	earlyStarts  int       // early starts that were accepted since the last refusal
	job          uuid.UUID // the job that was refused last
	acceptedAt   time.Time
	refusedAt    time.Time
	publishedAt  time.Time
}

func (t *throttle) active() bool { return t.rate > 0 }

func (t *throttle) ineffective() bool { return t.active() && t.balance >= minDistinct }

func (t *throttle) gap() time.Duration { return time.Duration(float64(time.Second) / t.rate) }

// ready reports whether a job may start now. A HIGH job may start early; see maxHighWait.
func (t *throttle) ready(isHigh bool, now time.Time) bool {
	if !t.active() || !now.Before(t.nextAt) {
		return true
	}
	return isHigh && t.nextAt.Sub(now) > maxHighWait && now.Sub(t.earlyStartAt) >= time.Second
}

// startsWithin returns how many starts are allowed before now+horizon.
func (t *throttle) startsWithin(horizon time.Duration, isHigh bool, now time.Time) int {
	left := horizon - max(t.nextAt.Sub(now), 0)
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

func (t *throttle) takeStart(now time.Time) {
	if !t.active() {
		return
	}

	switch {
	case now.Before(t.nextAt):
		t.earlyStartAt = now
	case now.Sub(t.nextAt) > timerSlack:
		t.nextAt = now.Add(t.gap())
	default:
		t.nextAt = t.nextAt.Add(t.gap())
	}
}

func (t *throttle) refund() {
	if t.active() {
		t.nextAt = t.nextAt.Add(-t.gap())
	}
}

func (t *throttle) recordSuccess(call *Call) {
	t.successCount++
	blackout := t.consecutive >= minDistinct && call.Ended.Sub(t.acceptedAt) >= minThrottled
	t.consecutive = 0
	t.acceptedAt = call.Ended
	if !t.active() {
		return
	}

	// While every call was refused, the rate fell far below the provider's real limit. Search for that limit again.
	if blackout {
		t.slowStart = true
		t.nextAt = call.Ended
		t.setRate(max(t.rate, restartRate), call.Ended)
	}

	if call.Priority == high && call.Started.Sub(t.earlyStartAt) < maxHighWait {
		t.earlyStartAt = time.Time{} // the early start did no harm
		t.earlyStarts++
		t.slowStart = t.slowStart || t.earlyStarts >= minDistinct
	}

	t.balance = max(t.balance-1, 0)
	t.recordAccepted(call.Ended)
}

func (t *throttle) expire(now time.Time) {
	if t.active() && now.Sub(t.refusedAt) > 2*forgetAfter {
		*t = throttle{}
	}
}

// recordThrottled charges a refusal to the narrowest scope that has a rate, or else gives one to the widest scope that
// needs it.
func (b *Breaker) recordThrottled(suspects []*scopeState, call *Call, failure *Failure) {
	var charged *scopeState
	limitedIndex := slices.IndexFunc(suspects, func(s *scopeState) bool { return s.throttle.active() })
	if limitedIndex >= 0 {
		charged = suspects[limitedIndex]
		wider := suspects[limitedIndex+1:]
		if charged.Kind == store.ScopeRoute && len(wider) > 0 && wider[0].Kind == store.ScopeDestination {
			b.recordDestinationThrottled(wider[0], call, failure)
		}
		suspects = suspects[:limitedIndex]
	} else {
		b.unthrottledAt = time.Time{} // the limit may be the whole account's
	}

	for _, s := range suspects {
		limiter := &s.throttle
		s.noteRefusal(call)
		limiter.consecutive++
		targets := throttledTargets
		othersSucceed := b.failStreak < limiter.consecutive
		mostlyRefused := limiter.refusals.calls >= 2*limiter.successCount
		if othersSucceed && mostlyRefused {
			targets = fewTargets
		}

		// Under a wider rate, every scope sees an occasional refusal.
		if limiter.refusals.spans(s.Kind, failure.Scope, minDistinct, targets) && (limitedIndex < 0 || limiter.consecutive >= minDistinct) {
			charged = s
		}
	}

	if charged != nil {
		b.chargeRefusal(charged, call, failure)
	}
}

// recordDestinationThrottled gives a destination that throttles several tenants one rate for all, or their lowest rates
// would add up.
func (b *Breaker) recordDestinationThrottled(s *scopeState, call *Call, failure *Failure) {
	s.noteRefusal(call)
	if s.throttle.refusals.spans(s.Kind, 0, minDistinct, 0) {
		b.chargeRefusal(s, call, failure)
	}
}

func (s *scopeState) noteRefusal(call *Call) {
	t := &s.throttle
	window := refusalWindow

	// A tenant needs refusals from throttledTargets destinations, which take longer to collect.
	if s.Kind == store.ScopeTenant {
		window = tenantRefusalWindow
	}
	if call.Ended.Sub(t.refusals.since) > window {
		t.refusals = evidence{}
		t.successCount = 0
	}

	t.refusals.add(call)
}

// chargeRefusal lowers a scope's rate, or gives it one.
func (b *Breaker) chargeRefusal(charged *scopeState, call *Call, failure *Failure) {
	limiter := &charged.throttle
	limiter.job = call.Job
	limiter.refusedAt = call.Ended
	limiter.earlyStarts = 0
	if call.Priority == high {
		limiter.earlyStartAt = call.Ended.Add(earlyStartPenalty)
	}
	if failure.Scope == 0 {
		limiter.balance = min(limiter.balance+1, openAfter)
	}

	if limiter.active() {
		limiter.consecutive++
		limiter.recordRefused(call.Ended)
	} else {
		accepted := b.successes.perSecond(charged.Scope, call.Ended)
		limited := limiter.beginLimiting(accepted, call.Ended)
		if limited && !b.restrict(charged) {
			limiter.adaptiveRate = adaptiveRate{} // the breaker takes no more restrictions
		}
	}

	// The refused call has delayed healthy jobs, so pause the scope in proportion to that delay; see refusalShare.
	if limiter.active() && failure.Cost > 0 && call.Ended.Sub(b.unthrottledAt) < competesFor {
		left := max(b.pausedUntil.Sub(call.Ended), 0)
		pause := min(left+refusalShare*failure.Cost, maxPause)
		b.pausedUntil = call.Ended.Add(pause)
		limiter.pausedUntil = b.pausedUntil
		limiter.nextAt = latest(limiter.nextAt, b.pausedUntil)
	}
}

// adaptiveRate finds the rate that a provider accepts, by additive increase and multiplicative decrease. That also gives
// workers equal shares without any coordination.
type adaptiveRate struct {
	rate        float64 // starts per second; 0: no limit
	step        float64 // increase per second
	slowStart   bool    // the first estimate may be far too low, so the rate doubles until the next refusal
	loweredAt   time.Time
	raisedAt    time.Time
	secondStart time.Time // start of the current second
	previous    responses
	current     responses
}

type responses struct{ accepted, refused int }

const (
	decreaseFactor   = 0.85
	increaseFraction = 0.04 // per second, of the rate after the last decrease
	minRate          = 0.1
	// Refusals of less than one call in fewRefused are ignored, because greylisting causes them at any rate.
	fewRefused = 8
	// accelerateAfter is about two cycles without a refusal, which suggests that capacity has become free.
	accelerateAfter = 10 * time.Second
	acceleration    = 4 // how many times faster the rate then grows
	// forgetAfter is how long after the last decrease the rate starts to double. After twice as long, the limit is lifted.
	forgetAfter = 30 * time.Second
)

// beginLimiting records a refusal while there is no limit, and reports whether it set one. accepted is the number of successes
// in the last second.
func (r *adaptiveRate) beginLimiting(accepted int, now time.Time) bool {
	r.advance(now)
	r.current.refused++

	if refused := max(r.previous.refused, r.current.refused); refused*fewRefused < refused+accepted {
		return false
	}

	r.previous.accepted = accepted
	r.slowStart = true
	r.setRate(float64(max(accepted, 1)), now)
	return true
}

func (r *adaptiveRate) recordAccepted(now time.Time) {
	r.advance(now)
	r.current.accepted++
	passed := min(now.Sub(r.raisedAt), time.Second)
	r.raisedAt = now

	// The longer the rate has gone without a decrease, the faster it grows, until the limit is lifted.
	switch calm := now.Sub(r.loweredAt); {
	case calm > 2*forgetAfter, r.rate > unlimited:
		r.rate = 0
		return
	case calm > forgetAfter, r.slowStart:
		r.step = r.rate
	case calm > accelerateAfter:
		r.step = r.rate * acceleration * increaseFraction
	}

	r.rate += r.step * passed.Seconds()
}

// recordRefused lowers the rate, once for calls that were in flight together.
func (r *adaptiveRate) recordRefused(now time.Time) {
	r.advance(now)
	r.current.refused++

	refused := r.previous.refused + r.current.refused
	total := refused + r.previous.accepted + r.current.accepted
	justLowered := now.Sub(r.loweredAt).Seconds() < max(1, 1/r.rate)
	if refused*fewRefused < total || justLowered {
		return
	}

	// Halve a rate that has been doubling, or is far above what the provider accepts.
	factor := decreaseFactor
	if r.slowStart || r.rate > 2*float64(max(r.previous.accepted, r.current.accepted)) {
		factor = 0.5
	}

	r.slowStart = false
	r.setRate(max(r.rate*factor, minRate), now)
}

func (r *adaptiveRate) setRate(rate float64, now time.Time) {
	r.rate = rate
	r.step = rate * increaseFraction
	r.loweredAt = now
	r.raisedAt = now
}

func (r *adaptiveRate) advance(now time.Time) {
	passed := now.Sub(r.secondStart)
	if passed < time.Second {
		return
	}

	if passed < 2*time.Second {
		r.previous = r.current
		r.secondStart = r.secondStart.Add(time.Second)
	} else {
		r.previous = responses{}
		r.secondStart = now
	}
	r.current = responses{}
}
