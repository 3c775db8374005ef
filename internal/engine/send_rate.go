package engine

import (
	"context"
	"time"

	"github.com/notifyq/notifyq/internal/store"
)

// rateLimiter spaces the starts of one channel at its configured rate.
type rateLimiter struct {
	rate         float64   // starts per second; 0: no limit
	shared       bool      // all workers share the rate, so only starts reserved in the database count
	nextAt       time.Time // the earliest time of the next start
	reservations []reservation
	meanGap      time.Duration // the average time between this worker's starts

	// reserveFirst is set while a shared rate has a backlog. The worker then claims only for starts that it has reserved,
	// so that a HIGH job goes to the worker whose start comes next.
	reserveFirst bool

	retryAt time.Time // when to try again after a reservation failed or was refused
}

// reservation is a run of starts reserved for this worker.
type reservation struct {
	firstAt time.Time
	starts  int
}

const (
	// timerSlack is how late a start may be without delaying the following ones, so that timers do not lower the rate.
	timerSlack = 20 * time.Millisecond
	// startSlack is how late a reserved start may be used.
	startSlack = 100 * time.Millisecond
	// gapSmoothing is roughly how many starts the moving average meanGap covers.
	gapSmoothing = 4

	// reservationsPerHorizon limits a reservation to that part of the starts within the horizon.
	reservationsPerHorizon = 2

	// reserveRetry is the pause after a reservation that failed or was refused.
	reserveRetry = tickEvery / 2
)

func (r *rateLimiter) limited() bool { return r.rate > 0 }

func (r *rateLimiter) gap() time.Duration { return time.Duration(float64(time.Second) / r.rate) }

// ready reports whether a job may start.
func (r *rateLimiter) ready(now time.Time) bool {
	r.dropExpired(now)
	if r.shared && len(r.reservations) == 0 {
		return false
	}
	return !r.limited() || !now.Before(r.nextStart())
}

// startsWithin returns how many starts to expect in the next d.
func (r *rateLimiter) startsWithin(d time.Duration, now time.Time) int {
	r.dropExpired(now)
	left := d - max(r.nextStart().Sub(now), 0)
	switch {
	case !r.limited():
		return unlimited
	case r.reserveFirst:
		return r.reservedStarts()
	case left < 0:
		return 0
	}

	return 1 + int(left.Seconds()*r.rate)
}

// slotsNeeded returns the concurrency at which calls of the given duration reach the rate.
func (r *rateLimiter) slotsNeeded(call time.Duration) int {
	if !r.limited() {
		return unlimited
	}
	return 1 + int(min(r.rate*call.Seconds(), unlimited))
}

// dropExpired drops reserved starts that were not used in time. Used late, they would coincide with those of other workers.
func (r *rateLimiter) dropExpired(now time.Time) {
	for len(r.reservations) > 0 && now.Sub(r.reservations[0].firstAt) > startSlack {
		r.popReservedStart()
	}
}

// popReservedStart takes the first reserved start.
func (r *rateLimiter) popReservedStart() {
	s := &r.reservations[0]
	s.firstAt = s.firstAt.Add(r.gap())
	s.starts--
	if s.starts == 0 {
		r.reservations = r.reservations[1:]
	}
}

func (r *rateLimiter) reservedStarts() int {
	n := 0
	for _, s := range r.reservations {
		n += s.starts
	}
	return n
}

// nextStart returns when the next job may start, or zero if that is unknown.
func (r *rateLimiter) nextStart() time.Time {
	if len(r.reservations) > 0 && r.reservations[0].firstAt.After(r.nextAt) {
		return r.reservations[0].firstAt
	}
	return r.nextAt
}

// takeStart counts a start at now, and schedules the next one.
func (r *rateLimiter) takeStart(now time.Time) {
	if !r.limited() {
		return
	}

	// Keep a moving average of the gap between starts. This worker gets only a part of a shared rate, so its gap
	// includes the wait for its turn. That wait is capped, so that an idle period does not distort the average.
	gap := r.gap()
	if r.shared {
		r.popReservedStart()
		gap += min(max(now.Sub(r.nextAt), 0), time.Second)
	}

	r.meanGap += (gap - r.meanGap) / gapSmoothing

	// After a pause, restart the schedule from now. Catching up would send a burst above the rate.
	if r.nextAt.Before(now.Add(-timerSlack)) {
		r.nextAt = now
	}

	r.nextAt = r.nextAt.Add(r.gap())
}

// refund takes back the start of a job that did not start after all.
func (r *rateLimiter) refund() {
	if r.limited() {
		r.nextAt = r.nextAt.Add(-r.gap())
	}
}

// reservationSize returns how many starts to hold at most, or 0 if it is too early to reserve more. They are few, because
// a start that a worker reserves and does not use is lost to all.
func (r *rateLimiter) reservationSize(now time.Time) int {
	r.dropExpired(now)
	chunk := max(1, int(r.rate*horizon.Seconds()/reservationsPerHorizon))
	if r.reservedStarts() > chunk/2 || now.Before(r.retryAt) {
		return 0
	}
	return chunk
}

// sendRateLoop starts jobs when their rates allow it. The claimer does too, but is late while it waits for the database.
func (e *Engine) sendRateLoop(ctx context.Context) {
	var due <-chan time.Time
	for {
		select {
		case <-ctx.Done():
			return
		case <-e.jobs.rateLimited:
		case <-due:
		}

		now := time.Now()
		e.startRunners()

		if at := e.jobs.nextStart(now); !at.IsZero() {
			due = time.After(time.Until(at))
		}
	}
}

// nextStart returns when a rate next allows a waiting job to start, or zero.
func (cj *claimedJobs) nextStart(now time.Time) time.Time {
	cj.mu.Lock()
	defer cj.mu.Unlock()

	var at time.Time
	for _, ch := range cj.channels {
		if ch.waiting == 0 {
			continue
		}
		for _, p := range ch.providers {
			at = soonest(now, at, ch.sendRate.nextStart(), p.sendRate.nextStart(), p.breaker.NextStart(now))
		}
	}
	return at
}

// soonest returns the first of the times after now, or zero.
func soonest(now time.Time, times ...time.Time) time.Time {
	var at time.Time
	for _, t := range times {
		if t.After(now) && (at.IsZero() || t.Before(at)) {
			at = t
		}
	}
	return at
}

// reserveStarts reserves the next starts of the rates that all workers share: the channel's and its providers'.
func (c *claimer) reserveStarts(ctx context.Context, ch *channelState) error {
	n, within := c.engine.jobs.startsWanted(ch, time.Now())
	if err := c.reserve(ctx, &ch.sendRate, store.Starts{Channel: ch.Channel, N: n, Within: within}); err != nil {
		return err
	}

	for _, p := range ch.providers {
		if !p.RateShared {
			continue
		}

		want := c.engine.jobs.providerStartsWanted(ch, p, time.Now())
		if err := c.reserve(ctx, &p.sendRate, want); err != nil {
			return err
		}
	}
	return nil
}

func (c *claimer) reserve(ctx context.Context, limiter *rateLimiter, want store.Starts) error {
	if want.N <= 0 {
		return nil
	}

	ctx, cancel := c.engine.callContext(ctx)
	defer cancel()

	want.Gap = limiter.gap()
	first, ok, err := c.queue.ReserveStarts(ctx, c.engine.cfg.Pool, want)

	c.engine.jobs.mu.Lock()
	defer c.engine.jobs.mu.Unlock()

	now := time.Now()
	if err != nil {
		limiter.retryAt = now.Add(reserveRetry)
		return err
	}
	if !ok {
		limiter.retryAt = now.Add(reserveRetry)
		return nil
	}

	limiter.reservations = append(limiter.reservations, reservation{firstAt: now.Add(first), starts: want.N})
	return nil
}

// providerStartsWanted returns the starts to reserve for the jobs that wait for p.
func (cj *claimedJobs) providerStartsWanted(ch *channelState, p *provider, now time.Time) store.Starts {
	cj.mu.Lock()
	defer cj.mu.Unlock()

	want := store.Starts{Channel: ch.Channel, Provider: p.Name, Within: horizon}
	for priority := low; priority <= high; priority++ {
		for _, q := range ch.priorities[priority].queues {
			if ch.targetOf(q.front(), now).provider != p {
				continue
			}

			want.N += ceilDiv(q.len(), p.perCall)
			if priority == high {
				want.Within = maxWait
			}
		}
	}

	want.N = min(p.sendRate.reservationSize(now), want.N-p.sendRate.reservedStarts())
	return want
}

// startsWanted returns how many starts to reserve, and how far ahead the first may be.
func (cj *claimedJobs) startsWanted(ch *channelState, now time.Time) (n int, within time.Duration) {
	if !ch.RateShared {
		return 0, 0
	}

	cj.mu.Lock()
	defer cj.mu.Unlock()

	chunk := ch.sendRate.reservationSize(now)
	if ch.stuck() || chunk == 0 {
		return 0, 0
	}

	reserved := ch.sendRate.reservedStarts()
	backlog := cj.startableBacklogLocked(ch, chunk, now)
	free := cj.slots.obtainableSlots(ch, max(ch.topPriority(), ch.backlogPriority, low), now)

	// While hanging calls fill the slots, no starts are reserved, and the claim must still look for a HIGH job.
	ch.sendRate.reserveFirst = backlog > 0 && free+ch.slotTurnover(free, now) > 0

	if ch.topPriority() == high || ch.priorities[high].partitions.len() > 0 {
		free = max(free, cj.slots.freeFor(ch, high, now).high)
	}
	usable := min(ch.waiting+backlog, free+ch.slotTurnover(free, now))

	within = horizon

	// A HIGH job may reserve further ahead than others, so it gets a start even when they have filled the horizon.
	if ch.priorities[high].waiting > reserved {
		within = maxWait
	}
	return min(chunk, usable-reserved), within
}

// startableBacklogLocked estimates how many unclaimed jobs of ch could start. It skips lower priorities once it has enough.
func (cj *claimedJobs) startableBacklogLocked(ch *channelState, enough int, now time.Time) int {
	backlog := 0
	for p := high; p >= low && backlog < enough; p-- {
		allowed := newAllowance(&cj.slots, ch, p, now)
		allowed.capacity = 1
		for _, turn := range allowed.nextTenants(false) {
			for _, part := range turn.partitions {
				backlog += allowed.take(part.traits, allowed.target(part), enough)
			}
		}
	}
	return backlog
}
