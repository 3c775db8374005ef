package relay

import "time"

// Relays with the same table and topics are peers, and share their wake-ups; see listen.Peer. This file says when a relay can
// answer them for all. A wrong "no" costs only claims, but a wrong "yes" delays an event.

// suspectFor is how long a relay leaves new events to its peers after a failed send. The cause may be its own, such as its network
// or a missing key.
const suspectFor = time.Minute

// A relay leaves new events to its peers while a send has run for longer than promptSend. Its publisher may hang, or send one
// event at a time, and would get every event until all slots are taken.
const promptSend = 100 * time.Millisecond

// Announce is like Wake, for a wake-up that peers may have left to this relay.
func (r *Relay) Announce() {
	r.claimer.announced.Store(true)
	r.Wake()
}

// HasRoom reports whether none of this relay's own limits would delay another event, whatever its topic and endpoint.
func (r *Relay) HasRoom() bool {
	now := time.Now()
	if r.claimer.lagging.Load() || !r.inFlight.hasRoom(now) {
		return false
	}
	return !r.failing.exist(now) && r.endpoints.haveRoom(now)
}

// beginClaim precedes each claim. A relay that answers for its peers may scan early, because they do not scan at all.
// So may one whose events arrive one by one, because it may be answering for a producer in its own process.
func (c *claimer) beginClaim() {
	peer := c.relay.cfg.Peer
	peer.Claiming()

	c.foundAll = true
	c.scanLags = false
	c.headStart = 0
	if c.announced.Swap(false) && (c.quiet || peer.AnswersFor() > 0) {
		c.headStart = maxSearchWait
	}
}

// scanLater notes that this claim may miss due events, and schedules the scan that finds them.
func (c *claimer) scanLater(at time.Time) {
	c.dueAlarm.Set(at)
	c.foundAll = false
	if time.Until(at) > maxSearchWait {
		c.scanLags = true
	}
}

// tellPeers follows each step, even one without a claim, because the relay's room may have changed.
func (c *claimer) tellPeers() {
	c.lagging.Store(c.failures > 0 || c.scanLags)
	c.relay.cfg.Peer.Claimed(c.failures == 0 && c.foundAll)
}

func (f *inFlight) hasRoom(now time.Time) bool {
	f.mu.Lock()
	defer f.mu.Unlock()

	if f.draining || f.moreDue || f.slow || f.pauses > 0 || now.Sub(f.failedAt) < suspectFor {
		return false
	}
	return f.freeSlots() > f.spare && f.bytes < maxRunBytes
}

func (f *inFlight) noteFailedSend(now time.Time) {
	f.mu.Lock()
	f.failedAt = now
	f.mu.Unlock()

	signal(f.kick)
}

// isSlow requires the lock of inFlight.
func (e *Event) isSlow(now time.Time) bool {
	return !e.outcomeKnown && !e.startedAt.IsZero() && now.Sub(e.startedAt) > promptSend
}

// checkSlowSends notes whether any send has run for longer than promptSend.
func (f *inFlight) checkSlowSends(now time.Time) {
	f.mu.Lock()
	defer f.mu.Unlock()

	slow := false
	for e := range f.events {
		if e.isSlow(now) {
			slow = true
			break
		}
	}

	if slow != f.slow {
		f.slow = slow
		signal(f.kick)
	}
}

// watch follows any change that can leave ep without room.
func (p *endpoints) watch(ep *endpoint) {
	p.mu.Lock()
	p.watched[ep.info.Name] = ep
	p.mu.Unlock()

	if limited, _ := ep.load(time.Now()); limited {
		signal(p.relay.inFlight.kick)
	}
}

// haveRoom reports whether every endpoint could start another send. It stops watching idle ones, because tenants may have thousands.
func (p *endpoints) haveRoom(now time.Time) bool {
	p.mu.Lock()
	defer p.mu.Unlock()

	for name, ep := range p.watched {
		limited, active := ep.load(now)
		if limited {
			return false
		}
		if active == 0 {
			delete(p.watched, name)
		}
	}
	return true
}

// load reports whether another event might have to wait, and how many sends are running.
func (e *endpoint) load(now time.Time) (limited bool, active int) {
	e.mu.Lock()
	defer e.mu.Unlock()

	// This relay would park every event, but its peers may already have the endpoint's new address.
	if e.capacity.singleEndpoint && !e.stored.DisabledAt.IsZero() {
		return true, e.active
	}

	rampsUp := e.circuit.concurrencyLimit(e.maxConcurrency(), now) < e.maxConcurrency()
	limited = !e.hasRoom(true, true, now) || e.circuit.open || rampsUp || now.Before(e.lastDueAt)
	return limited, e.active
}
