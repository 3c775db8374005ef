package engine

import (
	"context"
	"time"
)

// reserveStarts reserves the next starts of a channel whose rate all workers share.
func (c *claimer) reserveStarts(ctx context.Context, l *lane) error {
	b := c.e.board
	n, within := b.startsWanted(l, time.Now())
	if n <= 0 {
		return nil
	}
	ctx, cancel := c.e.call(ctx)
	defer cancel()
	first, ok, err := c.queue.ReserveStarts(ctx, c.e.cfg.Pool, l.Channel, n, l.pace.gap(), within)
	b.mu.Lock()
	defer b.mu.Unlock()
	if ok && err == nil {
		l.pace.starts = append(l.pace.starts, starts{first: time.Now().Add(first), n: n})
	} else {
		l.pace.askAt = time.Now().Add(tickEvery / 2)
	}
	return err
}

// startsWanted returns how many starts to reserve, and how far ahead the first may be. It asks for few, because a start
// that a worker reserves and does not use is lost to all.
func (b *board) startsWanted(l *lane, now time.Time) (n int, within time.Duration) {
	if !l.RateShared {
		return 0, 0
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	l.pace.forgo(now)
	chunk, reserved := max(1, int(l.RatePerSecond*horizon.Seconds()/2)), l.pace.reserved()
	if l.stuck() || reserved > chunk/2 || now.Before(l.pace.askAt) {
		return 0, 0
	}
	jobs, backlog := l.waiting, 0
	for p := high; p >= low && backlog < chunk; p-- {
		a := b.allowance(l, p, now)
		a.room = 1
		for _, t := range a.nextTenants(false) {
			for _, f := range t.flows {
				backlog += a.take(f.traits, a.gate(f), chunk)
			}
		}
	}
	l.pace.reserveFirst = backlog > 0
	free := b.prospects(l, max(l.top(), l.backlog, low), now)
	if within = horizon; l.top() == high || l.levels[high].flows.len() > 0 {
		free = max(free, b.freeFor(l, high, now).urgent)
	}
	if l.levels[high].waiting > reserved {
		within = maxWait
	}
	return min(chunk, min(jobs+backlog, free+l.turnover(free, now))-reserved), within
}
