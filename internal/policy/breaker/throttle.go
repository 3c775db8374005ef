package breaker

import (
	"slices"
	"time"

	"github.com/google/uuid"

	"github.com/notifyq/notifyq/internal/store"
)

const (
	// throttledPlaces is how many destinations must be throttled before their tenant is. Fewer get a rate each.
	throttledPlaces = 32
	// fewPlaces suffice if most of the tenant's calls are refused while other tenants succeed.
	fewPlaces = 8
	// refusalWindow is how long refusals count as evidence.
	refusalWindow = 10 * time.Second
	restartRate   = 2
	// lateStart is how late a start may be without delaying the following ones, so that timers do not lower the rate.
	lateStart = 20 * time.Millisecond
	// urgentPatience is how long a HIGH job waits for a learned rate. Beyond that, one each second starts early.
	urgentPatience = 300 * time.Millisecond
	// skipPenalty suspends early starts after a HIGH job was refused, or a HIGH campaign would ignore the rate.
	skipPenalty = 4 * time.Second
	// While healthy jobs wait, refused calls may take one part in refusalShare of a worker's capacity. The learner alone does
	// not ensure that: a worker of a large fleet sees too few calls.
	refusalShare = 25
	competesFor  = 3 * time.Second
	maxRest      = 20 * time.Second
)

// throttle spaces the starts of a scope at the rate that the provider accepts.
type throttle struct {
	learner
	refusals    evidence
	consecutive int
	passed      int // successes since the first of refusals
	// balance is recent refusals less successes. If it stays high, an inferred rate does not explain the refusals.
	balance     int
	next        time.Time
	restUntil   time.Time // see refusalShare
	skippedAt   time.Time
	skips       int       // early starts that were accepted since the last refusal
	job         uuid.UUID // the last one refused
	acceptedAt  time.Time
	refusedAt   time.Time
	publishedAt time.Time
}

func (t *throttle) active() bool { return t.learned > 0 }

func (t *throttle) futile() bool { return t.active() && t.balance >= spread }

func (t *throttle) gap() time.Duration { return time.Duration(float64(time.Second) / t.learned) }

func (t *throttle) ready(urgent bool, now time.Time) bool {
	return !t.active() || !now.Before(t.next) || (urgent && t.next.Sub(now) > urgentPatience && now.Sub(t.skippedAt) >= time.Second)
}

// within returns how many starts are allowed before now+horizon.
func (t *throttle) within(horizon time.Duration, urgent bool, now time.Time) int {
	left := horizon - max(t.next.Sub(now), 0)
	switch {
	case !t.active():
		return unlimited
	case left >= 0:
		return 1 + int(min(left.Seconds()*t.learned, unlimited))
	case t.ready(urgent, now):
		return 1
	}
	return 0
}

func (t *throttle) take(now time.Time) {
	switch {
	case !t.active():
	case now.Before(t.next):
		t.skippedAt = now
	case now.Sub(t.next) > lateStart:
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
	blackout := t.consecutive >= spread && c.Ended.Sub(t.acceptedAt) >= minThrottled
	if t.consecutive, t.acceptedAt = 0, c.Ended; !t.active() {
		return
	}
	if blackout { // while every call was refused, the rate sank for no reason
		t.slowStart, t.next = true, c.Ended
		t.set(max(t.learned, restartRate), c.Ended)
	}
	if c.Priority == high && c.Started.Sub(t.skippedAt) < urgentPatience {
		t.skippedAt = time.Time{} // the early start did no harm
		t.skips++
		t.slowStart = t.slowStart || t.skips >= spread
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
func (b *Breaker) throttled(suspects []*state, c *Call, f *Failure) {
	var charged *state
	limited := slices.IndexFunc(suspects, func(s *state) bool { return s.throttle.active() })
	if limited >= 0 {
		// A destination that throttles several tenants needs one rate for all, or their lowest rates add up.
		if wider := suspects[min(limited+1, len(suspects)-1)]; suspects[limited].Kind == store.ScopeRoute && wider.Kind == store.ScopeDestination {
			if wider.noteRefusal(c); wider.throttle.refusals.spans(wider.Kind, 0, spread, 0) {
				b.charge(wider, c, f)
			}
		}
		charged, suspects = suspects[limited], suspects[:limited]
	} else {
		b.unthrottledAt = time.Time{} // the limit may be the whole account's
	}
	for _, s := range suspects {
		t := &s.throttle
		s.noteRefusal(c)
		t.consecutive++
		places := throttledPlaces
		if b.failStreak < t.consecutive && t.refusals.calls >= 2*t.passed {
			places = fewPlaces
		}
		// Under a wider rate, every scope sees an occasional refusal.
		if t.refusals.spans(s.Kind, f.Scope, spread, places) && (limited < 0 || t.consecutive >= spread) {
			charged = s
		}
	}
	if charged != nil {
		b.charge(charged, c, f)
	}
}

func (s *state) noteRefusal(c *Call) {
	t, window := &s.throttle, refusalWindow
	if s.Kind == store.ScopeTenant { // it takes throttledPlaces refusals
		window *= 3
	}
	if c.Ended.Sub(t.refusals.since) > window {
		t.refusals, t.passed = evidence{}, 0
	}
	t.refusals.add(c)
}

// charge lowers a scope's rate, or gives it one.
func (b *Breaker) charge(charged *state, c *Call, f *Failure) {
	t := &charged.throttle
	t.job, t.refusedAt, t.skips = c.Job, c.Ended, 0
	if c.Priority == high {
		t.skippedAt = c.Ended.Add(skipPenalty)
	}
	if f.Scope == 0 {
		t.balance = min(t.balance+1, openAfter)
	}
	if t.active() {
		t.consecutive++
		t.refused(c.Ended)
	} else if t.begin(b.successes.perSecond(charged.Scope, c.Ended), c.Ended) && !b.restrict(charged) {
		t.learner = learner{}
	}
	if t.active() && f.Cost > 0 && c.Ended.Sub(b.unthrottledAt) < competesFor {
		b.restUntil = c.Ended.Add(min(max(b.restUntil.Sub(c.Ended), 0)+refusalShare*f.Cost, maxRest))
		t.restUntil, t.next = b.restUntil, latest(t.next, b.restUntil)
	}
}
