package engine

import (
	"context"
	"time"

	"github.com/notifyq/notifyq/internal/store"
)

// rateLimiter spaces the starts of one channel at its configured rate.
type rateLimiter struct {
	rate         float64 // starts per second; 0: no limit
	shared       bool    // by all workers: only starts reserved in the database count
	next         time.Time
	reservations []reservation
	meanGap      time.Duration // between this worker's starts, which get only a part of a shared rate

	// reserveFirst is set while a shared rate has a backlog. The worker then claims only for starts that it has reserved,
	// so that a HIGH job goes to the worker whose start comes next.
	reserveFirst bool

	retryAt time.Time // after a refused reservation
}

// reservation is a run of starts reserved for this worker.
type reservation struct {
	first time.Time
	n     int
}

const (
	// timerSlack is how late a start may be without delaying the following ones, so that timers do not lower the rate.
	timerSlack = 20 * time.Millisecond
	// startSlack is how late a reserved start may be used.
	startSlack = 100 * time.Millisecond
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

// within returns how many starts to expect in the next d.
func (r *rateLimiter) within(d time.Duration, now time.Time) int {
	r.dropExpired(now)
	left := d - max(r.nextStart().Sub(now), 0)
	switch {
	case !r.limited():
		return unlimited
	case r.reserveFirst:
		return r.reserved()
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
	for len(r.reservations) > 0 && now.Sub(r.reservations[0].first) > startSlack {
		r.use()
	}
}

// use takes the first reserved start.
func (r *rateLimiter) use() {
	s := &r.reservations[0]
	s.first = s.first.Add(r.gap())
	s.n--
	if s.n == 0 {
		r.reservations = r.reservations[1:]
	}
}

func (r *rateLimiter) reserved() int {
	n := 0
	for _, s := range r.reservations {
		n += s.n
	}
	return n
}

// nextStart returns when the next job may start, or zero if that is unknown.
func (r *rateLimiter) nextStart() time.Time {
	if len(r.reservations) > 0 && r.reservations[0].first.After(r.next) {
		return r.reservations[0].first
	}
	return r.next
}

func (r *rateLimiter) take(now time.Time) {
	if !r.limited() {
		return
	}

	gap := r.gap()
	if r.shared {
		r.use()
		gap += min(max(now.Sub(r.next), 0), time.Second)
	}

	r.meanGap += (gap - r.meanGap) / 4
	if r.next.Before(now.Add(-timerSlack)) {
		r.next = now
	}

	r.next = r.next.Add(r.gap())
}

// refund takes back the start of a job that did not start after all.
func (r *rateLimiter) refund() {
	if r.limited() {
		r.next = r.next.Add(-r.gap())
	}
}

// chunk returns how many starts to hold at most, or 0 if it is too early to reserve more. They are few, because a start
// that a worker reserves and does not use is lost to all.
func (r *rateLimiter) chunk(now time.Time) int {
	r.dropExpired(now)
	chunk := max(1, int(r.rate*horizon.Seconds()/2))
	if r.reserved() > chunk/2 || now.Before(r.retryAt) {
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
	n, within := c.e.jobs.startsWanted(ch, time.Now())
	if err := c.reserve(ctx, &ch.sendRate, store.Starts{Channel: ch.Channel, N: n, Within: within}); err != nil {
		return err
	}

	for _, p := range ch.providers {
		if !p.RateShared {
			continue
		}

		want := c.e.jobs.providerStartsWanted(ch, p, time.Now())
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

	ctx, cancel := c.e.call(ctx)
	defer cancel()

	want.Gap = limiter.gap()
	first, ok, err := c.queue.ReserveStarts(ctx, c.e.cfg.Pool, want)

	c.e.jobs.mu.Lock()
	defer c.e.jobs.mu.Unlock()

	now := time.Now()
	if err != nil {
		limiter.retryAt = now.Add(reserveRetry)
		return err
	}
	if !ok {
		limiter.retryAt = now.Add(reserveRetry)
		return nil
	}

	limiter.reservations = append(limiter.reservations, reservation{first: now.Add(first), n: want.N})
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

	want.N = min(p.sendRate.chunk(now), want.N-p.sendRate.reserved())
	return want
}

// startsWanted returns how many starts to reserve, and how far ahead the first may be.
func (cj *claimedJobs) startsWanted(ch *channelState, now time.Time) (n int, within time.Duration) {
	if !ch.RateShared {
		return 0, 0
	}

	cj.mu.Lock()
	defer cj.mu.Unlock()

	chunk := ch.sendRate.chunk(now)
	if ch.stuck() || chunk == 0 {
		return 0, 0
	}

	reserved := ch.sendRate.reserved()
	backlog := cj.startableBacklogLocked(ch, chunk, now)
	free := cj.slots.obtainable(ch, max(ch.top(), ch.backlog, low), now)

	// While hanging calls fill the slots, no starts are reserved, and the claim must still look for a HIGH job.
	ch.sendRate.reserveFirst = backlog > 0 && free+ch.turnover(free, now) > 0

	if ch.top() == high || ch.priorities[high].partitions.len() > 0 {
		free = max(free, cj.slots.freeFor(ch, high, now).high)
	}
	usable := min(ch.waiting+backlog, free+ch.turnover(free, now))

	within = horizon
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
