package engine

import (
	"fmt"
	"slices"
	"time"

	"github.com/notifyq/notifyq/internal/base/timing"
	"github.com/notifyq/notifyq/internal/policy/breaker"
	"github.com/notifyq/notifyq/internal/postgres/listen"
	"github.com/notifyq/notifyq/internal/store"
)

// Workers with the same channels and hooks are peers, and share their wake-ups; see listen.Peer. This file says when a worker can
// answer them for all. A wrong "no" costs only claims, but a wrong "yes" delays a job.

const (
	// handOverTime is about how long a peer needs to take over. A job may wait that long for this worker's slots or send rate.
	handOverTime = 5 * time.Millisecond
	// peersFirstFor is how long a busy worker leaves to its peers the jobs that it could only prefetch.
	peersFirstFor = 100 * time.Millisecond
)

func newPeer(e *Engine) *listen.Peer {
	var channels []string
	for _, ch := range e.cfg.Channels {
		channels = append(channels, ch.Channel)
	}
	slices.Sort(channels)

	return listen.NewPeer(store.KindJobs, fmt.Sprintf("%q %d", channels, e.cfg.Hooks()), e)
}

// Peer returns the worker's part in sharing wake-ups.
func (e *Engine) Peer() *listen.Peer { return e.peer }

// pollState describes the claimer's rounds since its last poll began.
type pollState struct {
	announced    bool // a wake-up has caused it
	peers        int  // that leave it to this worker
	rounds       int
	claimed      bool
	sawBeginning bool // one of its claims was a full scan
}

func (p pollState) beginsForPeers() bool { return p.announced && p.peers > 0 && p.rounds == 0 }

// beginPoll requests a claim on every channel.
func (c *claimer) beginPoll(announced bool) {
	c.poll = pollState{announced: announced, peers: c.engine.peer.AnswersFor()}
	if c.poll.peers > 0 {
		c.engine.jobs.suspendPrefetch(time.Now())
	}

	c.engine.peer.Claiming()
	c.engine.jobs.requestClaim()
}

// scansEarly reports whether a wake-up justifies a full scan. For a lone job, that saves the later claim that would look behind the
// cursor. A worker on call also scans in place of its peers.
func (c *claimer) scansEarly(now time.Time) bool {
	if !c.poll.announced || !c.cameBackShort {
		return false
	}
	return c.quiet || c.fullScan.DueForPeers(now, c.poll.peers)
}

// tellPeers follows each round.
func (c *claimer) tellPeers() {
	now := time.Now()
	c.poll.rounds++

	// A claim from the cursor misses the job of a long transaction.
	mayHaveMissed := c.poll.claimed && !c.poll.sawBeginning
	c.lagging.Store(c.failures > 0 || (mayHaveMissed && c.poll.announced && c.fullScan.Next().Sub(now) > timing.PaceGap))
	foundAll := c.failures == 0 && !mayHaveMissed && c.engine.jobs.foundAll(now)

	// A short claim by partition is no sign of a backlog. The next round follows at once, and looks for other partitions.
	if !foundAll && c.arrivedJobs > 0 && c.poll.rounds == 1 {
		return
	}
	c.engine.peer.Claimed(foundAll)
}

// suspendPrefetch keeps new jobs from waiting behind this worker's calls while its peers are idle.
func (cj *claimedJobs) suspendPrefetch(now time.Time) {
	cj.mu.Lock()
	defer cj.mu.Unlock()

	if cj.slots.active > 0 {
		cj.slots.prefetchAfter = now.Add(peersFirstFor)
	}
}

// HasRoom implements listen.Loop.
func (e *Engine) HasRoom() bool {
	cj := e.jobs
	cj.mu.Lock()
	defer cj.mu.Unlock()

	if cj.draining || cj.stalled || e.claimer.lagging.Load() {
		return false
	}
	if slices.ContainsFunc(cj.memory[:], func(m classMemory) bool { return m.free <= m.forHigh }) {
		return false
	}

	now := time.Now()
	for _, ch := range cj.channels {
		if cj.batch.capacityFor(ch)+cj.batch.reserved <= 0 || !ch.hasRoom(now) {
			return false
		}
	}
	return true
}

// hasRoom reports whether none of this worker's own limits would delay another job, whatever its tenant and priority.
func (ch *channelState) hasRoom(now time.Time) bool {
	if ch.backlogPriority > 0 || ch.stuck() || ch.anyBreaker((*breaker.Breaker).Restricted) {
		return false
	}

	// A job always waits briefly for a shared rate's reservation. Any other waiting job shows a limit.
	if ch.waiting > 0 && !ch.RateShared {
		return false
	}

	ahead := ch.waiting + len(ch.checking) + ch.resolvingFrom(low)
	if ch.pool.freeFor(ch, low, now).general <= ahead || ch.sendRate.delays(ahead, now) {
		return false
	}

	for p := low; p <= high; p++ {
		if !ch.hooksReady(ch.hooks, p, now) {
			return false
		}
	}
	return ch.atSlowHook() == 0 && ch.providersHaveRoom(ahead, now)
}

func (ch *channelState) providersHaveRoom(ahead int, now time.Time) bool {
	if ch.lookups != nil && ch.lookups.running > 0 {
		return false
	}
	if slices.ContainsFunc(ch.providers, func(p *provider) bool { return p.sendRate.delays(ahead, now) }) {
		return false
	}
	if ch.Route == nil {
		return true
	}

	// Only a provider with a running call can be short of slots.
	for _, j := range ch.slots {
		free := ch.freeProviderSlots(j.provider, j.Tenant, now)
		if j.accountLoad != nil {
			free = free.within(ch.accountSlots(j.accountLoad, ch.freeForAccounts(low, now), now))
		}
		if free.general <= ahead {
			return false
		}
	}
	return true
}

// delays reports whether a job behind some others would start sooner on another worker. A shared rate is the same for all.
func (r *rateLimiter) delays(ahead int, now time.Time) bool {
	return r.limited() && !r.shared && r.startsWithin(handOverTime, now) <= ahead
}

// orWhenRateAllows advances the claimer's next round to when a send rate gives the worker room again, so that its peers learn of it.
func (cj *claimedJobs) orWhenRateAllows(at, now time.Time) time.Time {
	if !at.IsZero() && !at.After(now) {
		return at
	}

	cj.mu.Lock()
	defer cj.mu.Unlock()

	for _, ch := range cj.channels {
		if ch.sendRate.delays(0, now) {
			at = soonest(now, at, ch.sendRate.nextStart())
		}
		for _, p := range ch.providers {
			if p.sendRate.delays(0, now) {
				at = soonest(now, at, p.sendRate.nextStart())
			}
		}
	}
	return at
}

// foundAll reports whether the claims have left no due job that a peer could start.
func (cj *claimedJobs) foundAll(now time.Time) bool {
	cj.mu.Lock()
	defer cj.mu.Unlock()

	for _, ch := range cj.channels {
		for p := low; p <= high; p++ {
			if ch.priorities[p].mayHaveDue() && !ch.hasOnlyHeldJobs(p, now) {
				return false
			}
		}
	}
	return true
}

// hasOnlyHeldJobs reports whether a current scan has found only tenants that are paused or over a limit, and so wait on every worker.
func (ch *channelState) hasOnlyHeldJobs(priority int, now time.Time) bool {
	partitions := &ch.priorities[priority].partitions
	if partitions.len() == 0 || partitions.stale || partitions.resumeAt != nil {
		return false
	}

	for tenant := range partitions.tenants {
		if !ch.limits.Held(tenant.name, ch.Channel, int16(priority), now) {
			return false
		}
	}
	return true
}
