package engine

import (
	"fmt"
	"slices"
	"time"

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

// beginPoll requests a claim on every channel. announced means that a wake-up has caused it.
func (c *claimer) beginPoll(announced bool) {
	c.announced = announced
	if c.engine.peer.AnswersFor() > 0 {
		c.quiet = c.cameBackShort && !c.slowFullScan // its peers do not look behind the cursor either
		c.engine.jobs.suspendPrefetch(time.Now())
	}

	c.engine.peer.Claiming()
	c.engine.jobs.requestClaim()
}

// tellPeers follows each round. A short claim by partition is no sign of a backlog, so the next round may first look for other partitions.
func (c *claimer) tellPeers() {
	foundAll := c.failures == 0 && c.engine.jobs.foundAll(time.Now())
	c.reportPostponed = !foundAll && c.arrivedJobs > 0 && !c.reportPostponed
	if !c.reportPostponed {
		c.engine.peer.Claimed(foundAll)
	}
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

	if cj.draining || cj.stalled || e.claimer.failing.Load() {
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
