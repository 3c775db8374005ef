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
	AdaptiveRate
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

func (t *throttle) ineffective() bool { return t.Active() && t.balance >= minDistinct }

// ready reports whether a job may start now. A HIGH job may start early; see maxHighWait.
func (t *throttle) ready(isHigh bool, now time.Time) bool {
	if !t.Active() || !now.Before(t.nextAt) {
		return true
	}
	return isHigh && t.nextAt.Sub(now) > maxHighWait && now.Sub(t.earlyStartAt) >= time.Second
}

// startsWithin returns how many starts are allowed before now+horizon.
func (t *throttle) startsWithin(horizon time.Duration, isHigh bool, now time.Time) int {
	left := horizon - max(t.nextAt.Sub(now), 0)
	switch {
	case !t.Active():
		return unlimited
	case left >= 0:
		return 1 + int(min(left.Seconds()*t.rate, unlimited))
	case t.ready(isHigh, now):
		return 1
	}
	return 0
}

func (t *throttle) takeStart(now time.Time) {
	if !t.Active() {
		return
	}

	switch {
	case now.Before(t.nextAt):
		t.earlyStartAt = now
	case now.Sub(t.nextAt) > timerSlack:
		t.nextAt = now.Add(t.Gap())
	default:
		t.nextAt = t.nextAt.Add(t.Gap())
	}
}

func (t *throttle) refund() {
	if t.Active() {
		t.nextAt = t.nextAt.Add(-t.Gap())
	}
}

func (t *throttle) recordSuccess(call *Call) {
	t.successCount++
	blackout := t.consecutive >= minDistinct && call.Ended.Sub(t.acceptedAt) >= minThrottled
	t.consecutive = 0
	t.acceptedAt = call.Ended
	if !t.Active() {
		return
	}

	if blackout {
		t.nextAt = call.Ended
		t.Restart(call.Ended)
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
	if t.Active() && now.Sub(t.refusedAt) > 2*forgetAfter {
		*t = throttle{}
	}
}

// recordThrottled charges a refusal to the narrowest scope that has a rate, or else gives one to the widest scope that
// needs it.
func (b *Breaker) recordThrottled(suspects []*scopeState, call *Call, failure *Failure) {
	var charged *scopeState
	limitedIndex := slices.IndexFunc(suspects, func(s *scopeState) bool { return s.throttle.Active() })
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

	if limiter.Active() {
		limiter.consecutive++
		limiter.recordRefused(call.Ended)
	} else {
		accepted := b.successes.perSecond(charged.Scope, call.Ended)
		limited := limiter.beginLimiting(accepted, call.Ended)
		if limited && !b.restrict(charged) {
			limiter.AdaptiveRate = AdaptiveRate{} // the breaker takes no more restrictions
		}
	}

	// The refused call has delayed healthy jobs, so pause the scope in proportion to that delay; see refusalShare.
	if limiter.Active() && failure.Cost > 0 && call.Ended.Sub(b.unthrottledAt) < competesFor {
		left := max(b.pausedUntil.Sub(call.Ended), 0)
		pause := min(left+refusalShare*failure.Cost, maxPause)
		b.pausedUntil = call.Ended.Add(pause)
		limiter.pausedUntil = b.pausedUntil
		limiter.nextAt = latest(limiter.nextAt, b.pausedUntil)
	}
}
