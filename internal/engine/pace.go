package engine

import (
	"context"
	"time"
)

// pacer spaces the starts of one channel at its configured rate.
type pacer struct {
	rate    float64 // starts per second; 0: no limit
	shared  bool    // by all workers: only starts reserved in the database count
	next    time.Time
	starts  []starts
	meanGap time.Duration // between this worker's starts, which get only a part of a shared rate
	// reserveFirst is set while a shared rate has a backlog. The worker then claims only for starts that it has reserved,
	// so that an urgent job goes to the worker whose start comes next.
	reserveFirst bool
	askAt        time.Time // after a refused reservation
}

// starts are consecutive starts reserved for this worker.
type starts struct {
	first time.Time
	n     int
}

const (
	// paceSlack is how late a start may be without delaying the following ones, so that timers do not lower the rate.
	paceSlack = 20 * time.Millisecond
	// startSlack is how late a reserved start may be used.
	startSlack = 100 * time.Millisecond
)

func (p *pacer) limited() bool { return p.rate > 0 }

func (p *pacer) gap() time.Duration { return time.Duration(float64(time.Second) / p.rate) }

// ready reports whether a job may start.
func (p *pacer) ready(now time.Time) bool {
	p.forgo(now)
	if p.shared && len(p.starts) == 0 {
		return false
	}
	return !p.limited() || !now.Before(p.nextStart())
}

// within returns how many starts to expect in the next d.
func (p *pacer) within(d time.Duration, now time.Time) int {
	p.forgo(now)
	left := d - max(p.nextStart().Sub(now), 0)
	switch {
	case !p.limited():
		return unlimited
	case p.reserveFirst:
		return p.reserved()
	case left < 0:
		return 0
	}
	return 1 + int(left.Seconds()*p.rate)
}

// slotsNeeded returns the concurrency at which calls of the given duration reach the rate.
func (p *pacer) slotsNeeded(call time.Duration) int {
	if !p.limited() {
		return unlimited
	}
	return 1 + int(min(p.rate*call.Seconds(), unlimited))
}

// forgo drops reserved starts that were not used in time. Used late, they would coincide with those of other workers.
func (p *pacer) forgo(now time.Time) {
	for len(p.starts) > 0 && now.Sub(p.starts[0].first) > startSlack {
		p.use()
	}
}

// use takes the first reserved start.
func (p *pacer) use() {
	s := &p.starts[0]
	s.first = s.first.Add(p.gap())
	if s.n--; s.n == 0 {
		p.starts = p.starts[1:]
	}
}

func (p *pacer) reserved() (n int) {
	for _, s := range p.starts {
		n += s.n
	}
	return n
}

// nextStart returns when the next job may start, or zero if that is unknown.
func (p *pacer) nextStart() time.Time {
	if len(p.starts) > 0 && p.starts[0].first.After(p.next) {
		return p.starts[0].first
	}
	return p.next
}

func (p *pacer) take(now time.Time) {
	if !p.limited() {
		return
	}
	gap := p.gap()
	if p.shared {
		p.use()
		gap += min(max(now.Sub(p.next), 0), time.Second)
	}
	p.meanGap += (gap - p.meanGap) / 4
	if p.next.Before(now.Add(-paceSlack)) {
		p.next = now
	}
	p.next = p.next.Add(p.gap())
}

// refund takes back the start of a job that did not start after all.
func (p *pacer) refund() {
	if p.limited() {
		p.next = p.next.Add(-p.gap())
	}
}

// paceLoop starts jobs when their rates allow it. The claimer does too, but is late while it waits for the database.
func (e *Engine) paceLoop(ctx context.Context) {
	var due <-chan time.Time
	for {
		select {
		case <-ctx.Done():
			return
		case <-e.board.paced:
		case <-due:
		}
		now := time.Now()
		e.startRunners()
		if at := e.board.nextStart(now); !at.IsZero() {
			due = time.After(time.Until(at))
		}
	}
}

// nextStart returns when a rate next allows a waiting job to start, or zero.
func (b *board) nextStart(now time.Time) (at time.Time) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, l := range b.lanes {
		if l.waiting == 0 {
			continue
		}
		for _, p := range l.providers {
			at = soonest(now, at, l.pace.nextStart(), p.pace.nextStart(), p.breaker.NextStart(now))
		}
	}
	return at
}

// soonest returns the first of the times after now, or zero.
func soonest(now time.Time, times ...time.Time) (at time.Time) {
	for _, t := range times {
		if t.After(now) && (at.IsZero() || t.Before(at)) {
			at = t
		}
	}
	return at
}
