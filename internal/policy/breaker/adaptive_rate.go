package breaker

import "time"

// AdaptiveRate finds the rate that a provider accepts, by additive increase and multiplicative decrease. That also gives
// workers equal shares without any coordination. The zero value has no limit.
type AdaptiveRate struct {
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
	restartRate      = 2
	// Refusals of less than one call in fewRefused are ignored, because greylisting causes them at any rate.
	fewRefused = 8
	// accelerateAfter is about two cycles without a refusal, which suggests that capacity has become free.
	accelerateAfter = 10 * time.Second
	acceleration    = 4 // how many times faster the rate then grows
	// forgetAfter is how long after the last decrease the rate starts to double. After twice as long, the limit is lifted.
	forgetAfter = 30 * time.Second
)

// Active reports whether there is a limit.
func (r *AdaptiveRate) Active() bool { return r.rate > 0 }

// Gap returns the time between two starts, or 0 if there is no limit.
func (r *AdaptiveRate) Gap() time.Duration {
	if !r.Active() {
		return 0
	}
	return time.Duration(float64(time.Second) / r.rate)
}

// Accept records an accepted call. Accept and Refuse are for a caller that reports every call, also while there is no limit.
func (r *AdaptiveRate) Accept(now time.Time) {
	if r.Active() {
		r.recordAccepted(now)
		return
	}

	r.advance(now)
	r.current.accepted++
}

// Refuse records a refused call, which may set or lower the limit.
func (r *AdaptiveRate) Refuse(now time.Time) {
	if r.Active() {
		r.recordRefused(now)
		return
	}

	r.advance(now)
	r.beginLimiting(max(r.previous.accepted, r.current.accepted), now)
}

// Restart searches for the limit again. While every call was refused, the rate fell far below the real limit.
func (r *AdaptiveRate) Restart(now time.Time) {
	r.slowStart = true
	r.setRate(max(r.rate, restartRate), now)
}

// Raise sets a rate of at least floor.
func (r *AdaptiveRate) Raise(floor float64, now time.Time) {
	if r.rate < floor {
		r.setRate(floor, now)
	}
}

// beginLimiting records a refusal while there is no limit, and reports whether it set one. accepted is the number of successes
// in the last second.
func (r *AdaptiveRate) beginLimiting(accepted int, now time.Time) bool {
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

func (r *AdaptiveRate) recordAccepted(now time.Time) {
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
func (r *AdaptiveRate) recordRefused(now time.Time) {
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

func (r *AdaptiveRate) setRate(rate float64, now time.Time) {
	r.rate = rate
	r.step = rate * increaseFraction
	r.loweredAt = now
	r.raisedAt = now
}

func (r *AdaptiveRate) advance(now time.Time) {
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

// Resume follows a pause that too high a rate has caused. It lowers the rate, and keeps the pause from counting as calm.
func (r *AdaptiveRate) Resume(now time.Time) {
	r.slowStart = false
	r.setRate(max(r.rate*decreaseFactor, minRate), now)
}
