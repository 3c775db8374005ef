package engine

import (
	"slices"
	"time"

	"github.com/notifyq/notifyq/internal/policy/breaker"
)

// A slot is the right to make one call. Take a worker with 6 slots and the channels EMAIL and SMS, which has recently seen
// HIGH jobs. Tenants A and B have many NORMAL emails waiting, and tenant C has LOW ones.
//
//  1. Four emails start: A, B, A, B. C gets none, because its priority is lower. Of the two other slots, one is kept for SMS
//     and one for a HIGH job.
//  2. One of B's calls ends. It is A's turn, but B gets the slot, because it has one call running and A has two.
//  3. A sends two login codes, which are HIGH emails. The first starts at once, in the HIGH slot.
//  4. A NORMAL call ends, and its slot becomes the HIGH slot. A's second code may not take it, because A already has a HIGH
//     call running to that domain. Otherwise, one tenant's HIGH campaign would delay everyone's codes.
//  5. B sends a login code, which starts at once in that slot.
//  6. C sends a LOW text message. It starts at once in the slot for SMS, although HIGH and NORMAL emails are waiting.
//
// TestSlotsExample checks these steps.
//
// In general, a free slot goes to the highest priority, then to the channel and the tenant with the fewest running calls,
// then in turn. Three kinds of slot are kept free, because a call that has taken one cannot be interrupted:
//
//   - one for each channel;
//   - one for a HIGH job whose tenant and destination have no HIGH call running;
//   - up to an equal share for fast jobs, while slow ones compete with them.
//
// Tenants' own accounts leave further slots free; see accounts.go.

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

	prefetchAfter time.Time // see suspendPrefetch
}

// freeSlots counts the slots that a channel may take: any of its jobs, and a job that qualifies for the HIGH slot.
type freeSlots struct{ general, high int }

// at returns the most slots that jobs of a priority may take.
func (f freeSlots) at(priority int) int {
	if priority == high {
		return f.high
	}
	return f.general
}

// within returns the slots that both f and limit allow.
func (f freeSlots) within(limit freeSlots) freeSlots {
	return freeSlots{general: max(min(f.general, limit.general), 0), high: max(min(f.high, limit.high), 0)}
}

// freeFor returns the free slots that ch may take for a priority. Both the worker and the channel have a limit, and each
// keeps its last slot for a HIGH job. A channel can always take its own minimum.
func (s *slotPool) freeFor(ch *channelState, priority int, now time.Time) freeSlots {
	inWorker := s.concurrency - s.active
	inChannel := ch.share.maxRunning - len(ch.slots)
	guaranteed := min(inWorker, inChannel, ch.keptSlots())

	for _, other := range s.channels {
		if other != ch {
			inWorker -= other.keptSlots()
		}
	}

	forHigh := min(inWorker, inChannel)
	keptInWorker, keptInChannel := s.highSlots(ch, now)
	general := min(inWorker-keptInWorker, inChannel-keptInChannel, s.fairShare(ch, priority, now)-len(ch.slots))
	return freeSlots{general: max(general, guaranteed, 0), high: max(forHigh, guaranteed, 0)}
}

// highSlots returns how many slots the worker and ch each keep for HIGH jobs: none or one.
func (s *slotPool) highSlots(ch *channelState, now time.Time) (inWorker, inChannel int) {
	if !ch.highSlot {
		return 0, 0
	}

	highInUse := func(other *channelState) bool { return other.highInUse(now) }
	if s.concurrency >= minHighSlotConcurrency && slices.ContainsFunc(s.channels, highInUse) {
		inWorker = 1
	}
	if ch.share.maxRunning >= minHighSlotConcurrency && highInUse(ch) {
		inChannel = 1
	}
	return inWorker, inChannel
}

func (ch *channelState) highInUse(now time.Time) bool {
	return !ch.highSeenAt.IsZero() && now.Sub(ch.highSeenAt) < keepHighSlotFor
}

// A channel is much slower than another if its calls take over muchSlowerFactor times as long. The other's calls count
// as taking at least minComparedCallTime.
const (
	muchSlowerFactor    = 4
	minComparedCallTime = 10 * time.Millisecond
)

// fairShare returns how many slots ch may hold while faster channels have a backlog. Without this limit, it would keep
// every slot that they leave free for a moment between two claims.
func (s *slotPool) fairShare(ch *channelState, priority int, now time.Time) int {
	rivals := 0
	needed := 0
	for _, other := range s.channels {
		if other == ch || other.backlogPriority < priority || other.stuck() {
			continue
		}

		theirCallTime := other.callTime(now)
		muchSlower := ch.callTime(now) > muchSlowerFactor*max(theirCallTime, minComparedCallTime)
		if muchSlower || (ch.slowSlots > 0 && other.slowSlots == 0) {
			rivals++
			needed += min(other.share.maxRunning, other.sendRate.slotsNeeded(theirCallTime))
		}
	}

	// The faster channels get the slots that they can use, but no more than an equal share each.
	return s.concurrency - min(needed, s.concurrency*rivals/(rivals+1))
}

// obtainableSlots returns the slots that ch can get for a priority: the free ones, or one that another channel is about to free
// and would otherwise fill again from its own waiting jobs.
func (s *slotPool) obtainableSlots(ch *channelState, priority int, now time.Time) int {
	if free := s.freeFor(ch, priority, now).general; free > 0 {
		return free
	}
	if ch.sharedSlotIsFree() && len(ch.slots) < ch.share.maxRunning {
		return 1 // another channel has it until its call ends
	}
	return s.obtainableFromOthers(ch, priority, now)
}

// obtainableFromOthers returns 1 if another channel is about to free a slot that ch can get, and otherwise 0.
func (s *slotPool) obtainableFromOthers(ch *channelState, priority int, now time.Time) int {
	if len(ch.slots) >= min(ch.share.maxRunning, s.fairShare(ch, priority, now)) {
		return 0
	}

	for _, other := range s.channels {
		top := other.topPriority()
		if other != ch && top > 0 && ch.rankAt(priority).beats(other.rankAt(top)) && other.slotTurnover(0, now) > 0 {
			return 1
		}
	}
	return 0
}

// rank is a job's claim to a free slot, beside that of another channel's job.
type rank struct {
	priority int
	slots    int // held by its channel
}

// beats reports whether r gets the slot. The higher priority wins, and then the channel with fewer slots.
func (r rank) beats(other rank) bool {
	if r.priority != other.priority {
		return r.priority > other.priority
	}
	return r.slots < other.slots
}

func (ch *channelState) rankAt(priority int) rank {
	return rank{priority: priority, slots: len(ch.slots)}
}

// rankOf does not count the calls of accounts against the first call of a shared provider.
func (ch *channelState) rankOf(j *Job, now time.Time) rank {
	if ch.sharedSlotIsFree() && !ch.targetOf(j, now).provider.isAccount {
		return rank{priority: int(j.Priority)}
	}
	return ch.rankAt(int(j.Priority))
}

// slowCapacity returns how many more slow calls ch may have if it gets free more slots. Fast jobs of the same or a higher
// priority keep the slots that they have lately wanted, up to half. They may keep all while an overdraft is repaid.
func (ch *channelState) slowCapacity(priority, free int, now time.Time) int {
	slots := len(ch.slots) + free
	fastDemand := 0
	for p := priority; p <= high; p++ {
		fastDemand += ch.priorities[p].demand.value(now)
	}

	keptForFast := min(fastDemand, (slots+1)/2, slots-1)
	repaysOverdraft := ch.overdraft.owed > 0 && priority < high && ch.backlogPriority >= priority
	if repaysOverdraft {
		keptForFast = min(fastDemand, slots)
	}

	return slots - max(keptForFast, 0) - ch.slowSlots
}

// overdraft is the time for which slow calls have had more than half of a channel's slots. That happens before they are known
// to be slow, through HIGH jobs, and whenever there is only one slot. A backlog of fast jobs then gets as much
// time back.
type overdraft struct {
	owed time.Duration // the debt, as time in which fast jobs may have every slot
	at   time.Time
}

const maxOverdraft = 20 * time.Second

// update accounts for the time since the last update. The debt grows by all of that time if every slot is slow, stays the
// same at half of them, and shrinks by all of it at none.
func (o *overdraft) update(slow, slots int, now time.Time) {
	passed := min(now.Sub(o.at), maxOverdraft)
	if slow > 0 {
		passed = min(passed, 2*tickEvery) // an idle worker does not tick
	}

	change := passed * time.Duration(2*slow-slots) / time.Duration(slots)
	o.owed = min(max(o.owed+change, 0), maxOverdraft)
	o.at = now
}

// choose returns the job that should start next, or nil if none may.
func (s *slotPool) choose(memory *payloadMemory, now time.Time) *Job {
	if s.active >= s.concurrency {
		return nil
	}

	var best *Job
	for _, ch := range s.channels {
		if ch.waiting == 0 || ch.stuck() || !ch.sendRate.ready(now) {
			continue
		}

		var j *Job
		for p := ch.topPriority(); p >= low && j == nil; p-- {
			j = s.chooseIn(ch, p, memory, now)
		}
		if j == nil {
			continue
		}

		// In a tie, the channel that started a job longest ago wins, because it comes first.
		if best == nil || ch.rankOf(j, now).beats(best.channel.rankOf(best, now)) {
			best = j
		}
	}

	if best != nil && s.lowShare > 0 {
		best = s.shareWithLower(best, memory, now)
	}
	return best
}

// chooseIn returns the job of one channel and priority that should start next, or nil if none may. It compares the
// first jobs of the partitions, and takes that of the least busy tenant. In a tie, the round decides.
func (s *slotPool) chooseIn(ch *channelState, priority int, memory *payloadMemory, now time.Time) *Job {
	if ch.priorities[priority].waiting == 0 {
		return nil
	}

	free := s.freeFor(ch, priority, now)
	if free.high == 0 || (free.general == 0 && priority < high) {
		return nil
	}

	// Thousands of partitions may wait for accounts, and finding each one's provider would cost more than a call.
	accountsAreFull := ch.accounts.running > 0 && ch.freeForAccounts(priority, now).at(priority) == 0

	compared := 0
	var best *Job
	for _, q := range ch.priorities[priority].queues {
		if accountsAreFull && now.Sub(q.onAccountAt) < tickEvery {
			continue
		}

		j := q.front()
		target := ch.targetOf(j, now)
		if target.provider.isAccount {
			q.onAccountAt = now
		}
		if target.Open || target.Wait {
			continue
		}

		// The slot that accounts leave free may exceed the memory, which their calls can fill too.
		takesSharedSlot := !target.provider.isAccount && ch.sharedSlotIsFree()
		if !memory.admits(j) && !takesSharedSlot {
			continue
		}

		lacksSlowSlot := target.Slow && !takesSharedSlot && ch.slowCapacity(priority, free.general, now) <= 0
		needsHighSlot := free.general == 0 || lacksSlowSlot
		if needsHighSlot && !ch.qualifiesForHighSlot(j, target) {
			continue
		}

		j.slow = target.Slow
		if best == nil || j.load.weightedCalls() < best.load.weightedCalls() {
			best = j
		}

		compared++
		if best.load.weightedCalls() == 0 || compared == maxCompared {
			break
		}
	}

	return best
}

// qualifiesForHighSlot reports whether j may take the HIGH slot. A HIGH campaign does not qualify by going to many
// destinations or coming from many tenants. The running HIGH calls that share only j's tenant or only its destination must
// therefore all have one tenant and destination.
func (ch *channelState) qualifiesForHighSlot(j *Job, target providerTarget) bool {
	if j.Priority != high {
		return false
	}

	var related *breaker.Traits
	for _, other := range ch.slots {
		sameTenant := other.traits.Tenant == j.traits.Tenant
		sameDestination := other.traits.Destination == j.traits.Destination
		isRelated := sameTenant || (sameDestination && j.traits.Destination != "")
		if other.Priority != high || !isRelated {
			continue
		}

		if (sameTenant && sameDestination) || target.Slow {
			return false
		}
		if other.slow && !other.provider.breaker.ConfirmingSlow() {
			continue // the breaker knows which scope is slow, and j is not in it
		}

		if related == nil {
			related = &other.traits
		} else if related.Tenant != other.traits.Tenant || related.Destination != other.traits.Destination {
			return false
		}
	}

	return true
}

// shareWithLower returns j, or a job of a lower priority if j's priority owes it a start. Only a priority's own backlog
// runs up such a debt, so a single HIGH job never waits for it.
//
// With a share of 0.2, each start adds 0.25 to the debt, so that every fifth start goes to a lower priority.
func (s *slotPool) shareWithLower(j *Job, memory *payloadMemory, now time.Time) *Job {
	ch := j.channel
	if ch.priorities[j.Priority].owedStarts >= 1 {
		for _, p := range ch.lowerPriorities(int(j.Priority)) {
			if lower := s.chooseIn(ch, p, memory, now); lower != nil {
				j = lower
				break
			}
		}
	}

	for p := int(j.Priority) + 1; p <= high; p++ { // j's start repays the priorities above it
		ch.priorities[p].owedStarts = max(ch.priorities[p].owedStarts-1, -1)
	}

	ps := &ch.priorities[j.Priority]
	earned := s.lowShare / (1 - s.lowShare)

	// Only a backlog adds to the debt. The cap keeps an unused share from building up.
	if ps.waiting > 1 || ps.filled {
		ps.owedStarts = min(ps.owedStarts+earned, 1+earned+s.lowShare*float64(ps.waiting))
	} else {
		ps.owedStarts = 0
	}
	return j
}

// lowerPriorities lists the priorities below one, in the order in which they get the next share.
func (ch *channelState) lowerPriorities(priority int) []int {
	switch {
	case priority == low:
		return nil
	case priority == normal:
		return []int{low}
	case ch.lowFirst:
		return []int{low, normal}
	}
	return []int{normal, low}
}

// take gives a slot to j, and counts its start against the rates and the breaker.
func (s *slotPool) take(j *Job, now time.Time) {
	ch := j.channel

	// No fast call was running, so callTime must not count the time until now as a hanging call.
	if len(ch.slots) == ch.slowSlots {
		ch.latency.progressAt = now
	}

	j.state = starting
	j.slotIndex = len(ch.slots)
	j.slotAt = now
	ch.slots = append(ch.slots, j)
	j.load.running++

	j.accountLoad = ch.loadOf(j.provider, j.Tenant)
	j.countAccountCall(1, 0, now)
	if j.slow {
		j.markSlow(now)
	}

	s.active++
	if s.active == 1 {
		signal(s.busy)
	}

	ch.sync.startsSinceProbe++
	j.provider.running++
	j.provider.breaker.Acquire(j.traits, now)
	if j.callsProvider() {
		ch.sendRate.takeStart(now)
		j.provider.sendRate.takeStart(now)
	}
}

// markSlow counts the slot of j as slow.
func (j *Job) markSlow(now time.Time) {
	j.slow = true
	j.channel.slowSlots++
	j.countAccountCall(0, 1, now)
}

// release frees the slot that j took. If no call was made, the rates get their start back.
func (s *slotPool) release(j *Job, called bool) {
	ch := j.channel

	// The order of ch.slots does not matter, so the last job moves into j's place.
	last := ch.slots[len(ch.slots)-1]
	ch.slots[j.slotIndex] = last
	last.slotIndex = j.slotIndex
	ch.slots = slices.Delete(ch.slots, len(ch.slots)-1, len(ch.slots))
	j.provider.running--
	j.load.running--

	j.countAccountCall(-1, 0, j.slotAt)
	if j.slow {
		ch.slowSlots--
		j.countAccountCall(0, -1, j.slotAt)
	}
	if j.account != nil {
		ch.lookups.release(j.account)
	}
	if !called && j.callsProvider() {
		ch.sendRate.refund()
		j.provider.sendRate.refund()
	}

	j.provider.breaker.Release(j.traits, j.slotAt, called)
	s.active--
}

// takeNext takes the job to start now, if there is one and a slot for it. direct is true if it can skip the starter.
func (cj *claimedJobs) takeNext(now time.Time) (j *Job, direct bool) {
	cj.mu.Lock()
	defer cj.mu.Unlock()
	return cj.takeNextLocked(now)
}

func (cj *claimedJobs) takeNextLocked(now time.Time) (j *Job, direct bool) {
	if cj.draining {
		return nil, false
	}

	j = cj.slots.choose(&cj.memory, now)
	if j == nil {
		return nil, false
	}

	cj.takeSlotLocked(j, now)
	direct = !j.needsStarterLocked(now)
	if direct {
		j.beginLocked(now)
	}
	return j, direct
}

// takeSlotLocked gives a waiting job its provider, its memory and a slot. Its channel goes to the end of the round.
func (cj *claimedJobs) takeSlotLocked(j *Job, now time.Time) {
	ch := j.channel
	q := j.queue
	j.assignProvider(ch.targetOf(j, now).provider)
	ch.takeAccount(j, now)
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
		call.active--

		if call.active > 0 {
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
func (ch *channelState) perCall() int {
	n := 0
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
func (ch *channelState) batchedJobs() int {
	n := 0
	for _, j := range ch.slots {
		if j.batch != nil {
			n += len(j.batch.jobs) - 1
		}
	}
	return n
}

// wholeCalls rounds a number of jobs up to full batches, because a partial batch costs a whole call.
func (p *provider) wholeCalls(jobs int) int { return ceilDiv(jobs, p.perCall) * p.perCall }

// fillBatchLocked forms a batch of j, which has just taken a slot, and the jobs behind it in q. It uses at most half of the
// capacity that running jobs and free slots leave, so that batches that hang cannot block the claim of a HIGH job.
func (cj *claimedJobs) fillBatchLocked(j *Job, q *partitionQueue, now time.Time) {
	ch := j.channel
	p := j.provider
	if j.probe || j.newest || p.limitsCallsOf(j, now) {
		return
	}

	if !p.canBatch(j) || now.Before(*p.unbatchedUntil(j)) {
		p.perCall = 1
		return
	}

	// Large payloads make smaller batches. The next claims assume that other jobs are the size of j.
	maxBytes := p.Batching.Max * batchBytesPerJob
	bytesPerJob := max(j.packedBytes(), batchBytesPerJob)
	p.perCall = max(maxBytes/bytesPerJob, 1)

	free := cj.slots.concurrency - cj.slots.active
	capacity := cj.batch.capacityFor(ch) + cj.batch.reserved + ch.waiting - free
	size := min(p.Batching.Max, (capacity+1)/2)

	call := &batchCall{jobs: []*Job{j}}
	bytesLeft := maxBytes - j.packedBytes()
	for _, other := range slices.Clone(q.first(2 * size)) {
		if len(call.jobs) >= size {
			break
		}

		fits := other.packedBytes() <= bytesLeft && cj.memory.hasSpare(other)
		if p.limitsCallsOf(other, now) || !fits || !p.canBatch(other) {
			continue
		}

		bytesLeft -= other.packedBytes()
		ch.take(other)
		cj.memory.take(other)
		other.assignProvider(p)
		other.state = starting

		other.batch = call
		j.batch = call
		call.jobs = append(call.jobs, other)
	}

	call.active = len(call.jobs)
}

// limitsCallsOf reports whether j is in an open circuit, or has a restricted destination or recipient. A batch would bypass
// those limits, because they count calls.
func (p *provider) limitsCallsOf(j *Job, now time.Time) bool {
	r := p.breaker.Restriction(j.traits, int(j.Priority), now)
	return r.Open || r.Subqueue(j.traits) != ""
}

// canBatch reports whether j's payload may share a call.
func (p *provider) canBatch(j *Job) bool {
	if j.Sensitive {
		return false // the other jobs would store an error that quotes its payload
	}
	if j.Packed && !j.packed.batchable() {
		return false
	}
	if j.needsPreparing() {
		return true // Engine.keepBatchable asks the provider once the payload is known
	}
	return p.Batching.Accepts(j)
}

// leadsCall reports whether j is the job that represents its running call.
func (j *Job) leadsCall() bool { return j.batch == nil || j.batch.calling[0] == j }
