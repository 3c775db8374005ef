package breaker

import "time"

// learner finds the rate that a provider accepts, by additive increase and multiplicative decrease. That also gives
// workers equal shares without any coordination.
type learner struct {
	learned           float64 // starts per second; 0: no limit
	step              float64 // increase per second
	slowStart         bool    // the first estimate may be far too low, so the rate doubles until the next refusal
	lowered           time.Time
	raised            time.Time
	second            time.Time // start of the current second
	previous, current responses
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
func (l *learner) begin(accepted int, now time.Time) bool {
	l.advance(now)
	l.current.refused++
	if refused := max(l.previous.refused, l.current.refused); refused*fewRefused < refused+accepted {
		return false
	}
	l.previous.accepted, l.slowStart = accepted, true
	l.set(float64(max(accepted, 1)), now)
	return true
}

func (l *learner) accepted(now time.Time) {
	l.advance(now)
	l.current.accepted++
	passed := min(now.Sub(l.raised), time.Second)
	l.raised = now
	switch calm := now.Sub(l.lowered); {
	case calm > 2*forgetAfter, l.learned > unlimited:
		l.learned = 0
		return
	case calm > forgetAfter, l.slowStart:
		l.step = l.learned
	case calm > accelerateAfter:
		l.step = l.learned * 4 * increase
	}
	l.learned += l.step * passed.Seconds()
}

// refused lowers the rate, once for calls that were in flight together.
func (l *learner) refused(now time.Time) {
	l.advance(now)
	l.current.refused++
	refused := l.previous.refused + l.current.refused
	if refused*fewRefused < refused+l.previous.accepted+l.current.accepted || now.Sub(l.lowered).Seconds() < max(1, 1/l.learned) {
		return
	}
	factor := decrease
	if l.slowStart || l.learned > 2*float64(max(l.previous.accepted, l.current.accepted)) {
		factor = 0.5
	}
	l.slowStart = false
	l.set(max(l.learned*factor, minRate), now)
}

func (l *learner) set(rate float64, now time.Time) {
	l.learned, l.step, l.lowered, l.raised = rate, rate*increase, now, now
}

func (l *learner) advance(now time.Time) {
	switch passed := now.Sub(l.second); {
	case passed < time.Second:
	case passed < 2*time.Second:
		l.previous, l.current, l.second = l.current, responses{}, l.second.Add(time.Second)
	default:
		l.previous, l.current, l.second = responses{}, responses{}, now
	}
}
