package engine

import (
	"cmp"
	"slices"
	"time"

	"github.com/notifyq/notifyq/internal/policy/breaker"
)

// A free slot goes to the highest priority, then to the channel and the tenant with the fewest running calls, then in turn.
// Three kinds of slot are kept free, because a call that has taken one cannot be interrupted:
//
//   - one for each channel;
//   - one for a HIGH job whose tenant and destination have no HIGH call running;
//   - up to an equal share for fast jobs, while slow ones compete with them.

const (
	// minHighSlotConcurrency is the concurrency from which a slot for HIGH jobs is affordable.
	minHighSlotConcurrency = 5
	// maxCompared bounds the search for the least busy tenant.
	maxCompared = 16
)

// slotPool counts the worker's slots, and decides which waiting job gets a free one. A job has its slot from the moment it
// is chosen until its call ends.
type slotPool struct {
	channels    []*channelState // see claimedJobs.channels
	concurrency int
	lowShare    float64       // see Config.LowShare
	active      int           // slots in use
	busy        chan struct{} // capacity 1; wakes the watchdog when the first slot is taken
}

// freeSlots counts the slots that a channel may take: any of its jobs, and a job that qualifies for the HIGH slot.
type freeSlots struct{ general, high int }

func (s *slotPool) freeFor(ch *channelState, priority int, now time.Time) freeSlots {
	worker, own := s.concurrency-s.active, ch.share.maxRunning-len(ch.slots)
	guaranteed, inUse := min(worker, ch.share.minRunning-len(ch.slots)), false
	for _, o := range s.channels {
		inUse = inUse || o.highInUse(now)
		if o != ch {
			worker -= max(0, o.share.minRunning-len(o.slots))
		}
	}
	forHigh := min(worker, own)
	if ch.highSlot && inUse && s.concurrency >= minHighSlotConcurrency {
		worker--
	}
	if ch.highSlot && ch.share.maxRunning >= minHighSlotConcurrency && ch.highInUse(now) {
		own--
	}
	general := min(worker, own, s.fairShare(ch, priority, now)-len(ch.slots))
	return freeSlots{general: max(general, guaranteed, 0), high: max(forHigh, guaranteed, 0)}
}

func (ch *channelState) highInUse(now time.Time) bool {
	return !ch.highSeenAt.IsZero() && now.Sub(ch.highSeenAt) < keepHighSlotFor
}

// fairShare returns how many slots ch may hold while faster channels have a backlog. Without this limit, it would keep
// every slot that they leave free for a moment between two claims.
func (s *slotPool) fairShare(ch *channelState, priority int, now time.Time) int {
	rivals, need := 0, 0
	for _, o := range s.channels {
		if o == ch || o.backlog < priority || o.stuck() {
			continue
		}
		theirs := o.callTime(now)
		if (ch.slow > 0 && o.slow == 0) || ch.callTime(now) > 4*max(theirs, 10*time.Millisecond) {
			rivals++
			need += min(o.share.maxRunning, o.sendRate.slotsNeeded(theirs))
		}
	}
	return s.concurrency - min(need, s.concurrency*rivals/(rivals+1))
}

// obtainable returns the slots that ch can get for a priority: the free ones, or one that another channel is about
// to free and would otherwise fill again from its own waiting jobs.
func (s *slotPool) obtainable(ch *channelState, priority int, now time.Time) int {
	if free := s.freeFor(ch, priority, now).general; free > 0 {
		return free
	}
	if len(ch.slots) >= min(ch.share.maxRunning, s.fairShare(ch, priority, now)) {
		return 0
	}
	for _, o := range s.channels {
		if top := o.top(); o != ch && top > 0 && cmp.Or(priority-top, len(o.slots)-len(ch.slots)) > 0 && o.turnover(0, now) > 0 {
			return 1
		}
	}
	return 0
}

// slowCapacity returns how many more slow calls ch may have if it gets free more slots.
func (ch *channelState) slowCapacity(priority, free int, now time.Time) int {
	capacity, fast := len(ch.slots)+free, 0
	for p := priority; p <= high; p++ {
		fast += ch.priorities[p].demand.value(now)
	}
	kept := min(fast, (capacity+1)/2, capacity-1)
	if ch.overdraft.owed > 0 && priority < high && ch.backlog >= priority {
		kept = min(fast, capacity)
	}
	return capacity - max(kept, 0) - ch.slow
}

// overdraft is the time for which slow calls have had more than half of a channel's slots. That happens before they are known
// to be slow, through HIGH jobs, and whenever there is only one slot. A backlog of fast jobs then gets as much
// time back.
type overdraft struct {
	owed time.Duration // of all slots
	at   time.Time
}

const maxOverdraft = 20 * time.Second

func (o *overdraft) update(slow, capacity int, now time.Time) {
	passed := min(now.Sub(o.at), maxOverdraft)
	if slow > 0 {
		passed = min(passed, 2*tickEvery) // an idle worker does not tick
	}
	o.owed, o.at = min(max(o.owed+passed*time.Duration(2*slow-capacity)/time.Duration(capacity), 0), maxOverdraft), now
}

// choose returns the job that should start next, or nil if none may.
func (s *slotPool) choose(memory *payloadMemory, now time.Time) (best *Job) {
	if s.active >= s.concurrency {
		return nil
	}
	for _, ch := range s.channels {
		if ch.waiting == 0 || ch.stuck() || !ch.sendRate.ready(now) {
			continue
		}
		var j *Job
		for p := ch.top(); p >= low && j == nil; p-- {
			j = s.chooseIn(ch, p, memory, now)
		}
		if j != nil && (best == nil || cmp.Or(cmp.Compare(best.Priority, j.Priority), len(ch.slots)-len(best.channel.slots)) < 0) {
			best = j
		}
	}
	if best != nil && s.lowShare > 0 {
		best = s.shareWithLower(best, memory, now)
	}
	return best
}

// chooseIn returns the job of one channel and priority that should start next, or nil if none may.
func (s *slotPool) chooseIn(ch *channelState, priority int, memory *payloadMemory, now time.Time) (best *Job) {
	if ch.priorities[priority].waiting == 0 {
		return nil
	}
	free, compared := s.freeFor(ch, priority, now), 0
	if free.high == 0 || (free.general == 0 && priority < high) {
		return nil
	}
	for _, q := range ch.priorities[priority].queues {
		j := q.front()
		target := ch.targetOf(j, now)
		needsHighSlot := free.general == 0 || (target.Slow && ch.slowCapacity(priority, free.general, now) <= 0)
		if target.Open || target.Wait || !memory.admits(j) || (needsHighSlot && !ch.qualifiesForHighSlot(j, target)) {
			continue
		}
		j.slow = target.Slow
		if best == nil || j.load.busy() < best.load.busy() {
			best = j
		}
		if compared++; best.load.busy() == 0 || compared == maxCompared {
			break
		}
	}
	return best
}

// qualifiesForHighSlot reports whether j may take the HIGH slot. A HIGH campaign does not qualify by going to many
// destinations or coming from many tenants.
func (ch *channelState) qualifiesForHighSlot(j *Job, target providerTarget) bool {
	if j.Priority != high {
		return false
	}
	var related *breaker.Traits
	for _, o := range ch.slots {
		tenant := o.traits.Tenant == j.traits.Tenant
		destination := o.traits.Destination == j.traits.Destination
		switch {
		case o.Priority != high || (!tenant && (!destination || j.traits.Destination == "")):
		case tenant && destination, target.Slow:
			return false
		case o.slow && !o.provider.breaker.ConfirmingSlow(): // its scope is known, and j is not in it
		case related == nil:
			related = &o.traits
		case related.Tenant != o.traits.Tenant || related.Destination != o.traits.Destination:
			return false
		}
	}
	return true
}

// shareWithLower returns j, or a job of a lower priority if j's priority owes it a start. Only a priority's own backlog
// runs up such a debt, so a single HIGH job never waits for it.
func (s *slotPool) shareWithLower(j *Job, memory *payloadMemory, now time.Time) *Job {
	ch := j.channel
	if ch.priorities[j.Priority].credit >= 1 {
		for _, p := range ch.lower(int(j.Priority)) {
			if lower := s.chooseIn(ch, p, memory, now); lower != nil {
				j = lower
				break
			}
		}
	}
	for p := int(j.Priority) + 1; p <= high; p++ {
		ch.priorities[p].credit = max(ch.priorities[p].credit-1, -1)
	}
	ps, earned := &ch.priorities[j.Priority], s.lowShare/(1-s.lowShare)
	if ps.waiting > 1 || ps.filled {
		ps.credit = min(ps.credit+earned, 1+earned+s.lowShare*float64(ps.waiting))
	} else {
		ps.credit = 0
	}
	return j
}

// lower lists the priorities below one, in the order in which they get the next share.
func (ch *channelState) lower(priority int) []int {
	switch {
	case priority < high:
		return []int{low}[:priority-low]
	case ch.lowFirst:
		return []int{low, normal}
	}
	return []int{normal, low}
}

// take gives a slot to j, and counts its start against the rates and the breaker.
func (s *slotPool) take(j *Job, now time.Time) {
	ch := j.channel
	if len(ch.slots) == ch.slow {
		ch.latency.progress = now
	}
	j.state = starting
	j.slot = len(ch.slots)
	j.slotAt = now
	ch.slots = append(ch.slots, j)
	j.load.running++
	if j.slow {
		ch.slow++
	}
	if s.active++; s.active == 1 {
		signal(s.busy)
	}
	ch.sync.startsSinceProbe++
	ch.sendRate.take(now)
	j.provider.running++
	j.provider.sendRate.take(now)
	j.provider.breaker.Acquire(j.traits, now)
}

// release frees the slot that j took. If no call was made, the rates get their start back.
func (s *slotPool) release(j *Job, called bool) {
	ch := j.channel
	last := ch.slots[len(ch.slots)-1]
	ch.slots[j.slot] = last
	last.slot = j.slot
	ch.slots = slices.Delete(ch.slots, len(ch.slots)-1, len(ch.slots))
	j.provider.running--
	j.load.running--
	if j.slow {
		ch.slow--
	}
	if !called {
		ch.sendRate.refund()
		j.provider.sendRate.refund()
	}
	j.provider.breaker.Release(j.traits, j.slotAt, called)
	s.active--
}

// next takes the job to start now, if there is one and a slot for it. direct is true if it can skip the starter.
func (cj *claimedJobs) next(now time.Time) (j *Job, direct bool) {
	cj.mu.Lock()
	defer cj.mu.Unlock()
	return cj.takeNextLocked(now)
}

func (cj *claimedJobs) takeNextLocked(now time.Time) (j *Job, direct bool) {
	if cj.draining {
		return nil, false
	}
	if j = cj.slots.choose(&cj.memory, now); j == nil {
		return nil, false
	}
	cj.takeSlotLocked(j, now)
	if direct = !j.needsStarterLocked(now); direct {
		j.beginLocked(now)
	}
	return j, direct
}

// takeSlotLocked gives a waiting job its provider, its memory and a slot. Its channel goes to the end of the round.
func (cj *claimedJobs) takeSlotLocked(j *Job, now time.Time) {
	ch, q := j.channel, j.queue
	j.assign(ch.targetOf(j, now).provider)
	ch.take(j)
	cj.memory.take(j)
	cj.slots.take(j, now)
	if j.provider.Batching.Max > 1 {
		cj.fillBatchLocked(j, q, now)
	}
	moveToEnd(cj.channels, ch)
}

// returnSlotLocked ends j's use of its memory and its slot. A shared slot comes free when its last job returns it.
func (cj *claimedJobs) returnSlotLocked(j *Job) {
	cj.memory.release(j)
	called := j.state == running
	j.state = ended
	if call := j.batch; call != nil {
		call.called = call.called || called
		if call.active--; call.active > 0 {
			return
		}
		j = call.jobs[0]
		called = call.called
	}
	cj.slots.release(j, called)
	if cj.draining && cj.slots.active == 0 {
		close(cj.idle)
	}
}

// busy returns the tenant's running calls relative to its weight.
func (t *tenantLoad) busy() int { return t.running / t.weight }

// endsTurn counts a start and reports whether the next partition's turn begins.
func (t *tenantLoad) endsTurn() bool {
	t.starts++
	return t.starts%t.weight == 0
}

// Batching describes a provider that can send several jobs in one call.
type Batching struct {
	Max     int             // below 2: no batches
	Accepts func(*Job) bool // must not block or panic
}

// batchCall is the jobs of one partition that share a call, a slot and a start. The first stands for all of them in
// channelState.slots. The starter prepares them together, and may drop any.
type batchCall struct {
	jobs    []*Job
	calling []*Job // the jobs that the starter has kept
	called  bool
	active  int // jobs that have not returned the slot
}

// perCall returns the largest number of jobs that one of ch's next calls is expected to carry.
func (ch *channelState) perCall() (n int) {
	for _, p := range ch.providers {
		n = max(n, p.perCall)
	}
	return n
}

// maxPerCall returns the largest number of jobs that a call of ch can carry. Unlike perCall, it does not fall after a job
// that is sent alone.
func (ch *channelState) maxPerCall() int {
	n := 1
	for _, p := range ch.providers {
		n = max(n, p.Batching.Max)
	}
	return n
}

// batchedJobs returns how many of ch's running jobs share another job's slot.
func (ch *channelState) batchedJobs() (n int) {
	for _, j := range ch.slots {
		if j.batch != nil {
			n += len(j.batch.jobs) - 1
		}
	}
	return n
}

// wholeCalls rounds a number of jobs up to full batches, because a partial batch costs a whole call.
func (p *provider) wholeCalls(jobs int) int { return ceilDiv(jobs, p.perCall) * p.perCall }

// fillBatchLocked forms a batch of j, which has just taken a slot, and the jobs behind it in q. It uses at most half of the capacity
// that running jobs and free slots leave, so that batches that hang cannot block the claim of a HIGH job.
func (cj *claimedJobs) fillBatchLocked(j *Job, q *partitionQueue, now time.Time) {
	ch, p := j.channel, j.provider
	// A batch would bypass the limits of a restricted destination or recipient, which count calls.
	restricted := func(j *Job) bool {
		r := p.breaker.Restriction(j.traits, int(j.Priority), now)
		return r.Open || r.Subqueue(j.traits) != ""
	}
	if j.probe || j.newest || restricted(j) {
		return
	}
	// A sensitive job goes alone, because the other jobs would store an error that quotes its payload.
	accepts := func(j *Job) bool {
		return !j.Sensitive && (!j.Packed || j.packed.batchable()) && (j.needsPreparing() || p.Batching.Accepts(j)) // see Engine.batchable
	}
	p.perCall = 1
	if !accepts(j) || now.Before(*p.unbatchedUntil(j)) {
		return
	}
	p.perCall = max(p.Batching.Max*batchBytesPerJob/max(j.packedBytes(), batchBytesPerJob), 1)
	size := min(p.Batching.Max, (cj.batch.capacityFor(ch)+cj.batch.reserved+ch.waiting-(cj.slots.concurrency-cj.slots.active)+1)/2)
	c, bytesLeft := &batchCall{jobs: []*Job{j}}, p.Batching.Max*batchBytesPerJob-j.packedBytes()
	for _, o := range slices.Clone(q.first(2 * size)) {
		if len(c.jobs) < size && !restricted(o) && o.packedBytes() <= bytesLeft && cj.memory.hasSpare(o) && accepts(o) {
			bytesLeft -= o.packedBytes()
			ch.take(o)
			cj.memory.take(o)
			o.assign(p)
			o.state = starting
			o.batch = c
			j.batch = c
			c.jobs = append(c.jobs, o)
		}
	}
	c.active = len(c.jobs)
}

// leadsCall reports whether j is the job that represents its running call.
func (j *Job) leadsCall() bool { return j.batch == nil || j.batch.calling[0] == j }
