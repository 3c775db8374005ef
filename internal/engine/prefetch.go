package engine

import (
	"cmp"
	"math"
	"slices"
	"time"

	"github.com/notifyq/notifyq/internal/policy/breaker"
)

// A worker holds only the jobs that it will start soon. All others stay in the queue, where they can be paused, cancelled,
// overtaken or claimed by another worker.
const (
	// horizon is how much work a channel claims ahead.
	horizon = 500 * time.Millisecond
	// maxWait is how long a claimed job may wait before it is released.
	maxWait = time.Second
	// tickEvery is how often a busy worker checks for such jobs and for slow calls.
	tickEvery = 200 * time.Millisecond
	// unlimited is more than any batch.
	unlimited = 1 << 20
)

// claimBatch decides how many jobs the worker may have at once, and divides that capacity among its channels.
type claimBatch struct {
	channels    []*channelState // see claimedJobs.channels
	concurrency int
	bounds      batchBounds
	size        int
	jobs        int // claimed and not yet recorded
	reserved    int // capacity for jobs that are on their way: in a claim, a handoff, a hook or the pre-send checks
}

func (b *claimBatch) free() int { return b.size - b.jobs - b.reserved }

// reserve sets capacity aside for jobs of ch. A negative number gives it back.
func (b *claimBatch) reserve(ch *channelState, jobs int) {
	ch.claimed += jobs
	b.reserved += jobs
}

// batchBounds holds the minimum and maximum batch size.
type batchBounds struct{ min, max int }

const (
	// prefetchWindows is how many rate windows of work a channel may hold on top of the minimum batch. That covers the next
	// claim and the recording of outcomes, and bounds how long a HIGH job waits for capacity.
	prefetchWindows = 2
	// shrinkAfter delays shrinking, so that the batch is stable when deliveries finish in bursts.
	shrinkAfter = time.Second
	// fixedPrefetch is how many waiting jobs a fixed batch allows a channel, whatever its throughput.
	fixedPrefetch = 1000
)

// prefetchSize is how many jobs a channel may hold on top of the minimum batch.
type prefetchSize struct {
	jobs   int
	needed time.Time // when throughput last justified this size
}

// adjust grows the size at once. It shrinks the size only after less than half was needed for shrinkAfter.
func (p *prefetchSize) adjust(jobs int, now time.Time) {
	switch {
	case jobs <= p.jobs && jobs >= p.jobs/2:
		p.needed = now
	case jobs > p.jobs || now.Sub(p.needed) >= shrinkAfter:
		p.jobs = jobs
		p.needed = now
	}
}

// resize adapts the batch size to throughput, so that it needs no tuning. Channels are sized separately, or a slow
// one would use a fast one's capacity to hoard jobs that other workers could run.
func (b *claimBatch) resize(now time.Time) {
	if b.bounds.max <= b.bounds.min {
		b.fitShares(now)
		return
	}

	b.size = b.bounds.min
	for _, ch := range b.channels {
		// Calls that hang keep their jobs while throughput falls, and must leave a place for each free slot.
		atLeast := ch.batchedJobs() + ch.accounts.running + b.concurrency - b.bounds.min
		ch.prefetch.adjust(max(ch.recentWork(now), atLeast), now)
		b.size = min(b.size+ch.prefetch.jobs, b.bounds.max)
	}

	for _, ch := range b.channels {
		ch.share.maxClaimed = min(b.bounds.min+ch.prefetch.jobs, b.size)
	}
}

// fitShares limits each channel's use of a large fixed batch. When the database is the bottleneck, the duration of calls
// overestimates throughput, and releasing the excess would slow the database further.
func (b *claimBatch) fitShares(now time.Time) {
	for _, ch := range b.channels {
		ch.prefetch.adjust(ch.recentWork(now)+ch.atSlowHook(), now)
		inCalls := ch.batchedJobs() + (b.concurrency+2)*ch.maxPerCall() // fillBatchLocked needs spare capacity
		ch.share.maxClaimed = min(fixedPrefetch+inCalls+ch.prefetch.jobs, b.size)
	}
}

// recentWork returns how many jobs ch has lately delivered or stopped in prefetchWindows.
func (ch *channelState) recentWork(now time.Time) int {
	return prefetchWindows * (ch.deliveries.perWindow(now) + ch.stops.perWindow(now))
}

// channelShare holds a channel's minimum and maximum share of the worker. The minimum is reserved, so a provider that hangs
// blocks only its own channel. With less capacity than channels, nothing is reserved and they take turns.
type channelShare struct {
	// Claimed jobs.
	minClaimed int
	maxClaimed int

	// Concurrent deliveries.
	minRunning int
	maxRunning int

	// maxAccountCalls leaves a place in a fixed batch for the job of a shared provider.
	maxAccountCalls int
}

func newShare(cfg Config, cc ChannelConfig) channelShare {
	n := len(cfg.Channels)
	s := channelShare{maxClaimed: cfg.BatchSize, maxRunning: min(cc.Concurrency, cfg.Concurrency)}
	if cfg.BatchSize >= n {
		s.minClaimed = min(s.maxClaimed, max(1, cfg.BatchSize/(2*n)))
	}
	if cfg.Concurrency >= n {
		s.minRunning = 1
	}

	s.maxAccountCalls = unlimited
	if cfg.MaxBatchSize <= cfg.BatchSize && cc.Route != nil && len(cc.Route.Failover) > 0 {
		s.maxAccountCalls = max(cfg.BatchSize-(n-1)*s.minClaimed-1, 1)
	}
	return s
}

// unusedShare is the unclaimed part of a channel's share of the batch. Its accounts' calls cannot use up the last place.
func (ch *channelState) unusedShare() int {
	unused := max(0, ch.share.minClaimed-ch.claimed)
	if ch.sharedSlotIsFree() && ch.claimed == ch.accounts.running {
		return max(unused, min(ch.share.minClaimed, 1))
	}
	return unused
}

// divide offers each channel that may have due jobs its own part of the batch. The rest is offered to the channels with a
// backlog, or to all if none has one. use returns how much of an offer it took.
func (b *claimBatch) divide(use func(ch *channelState, limit int) int) {
	spare := b.free()
	var wanting, busy []*channelState
	for _, ch := range b.channels {
		spare -= ch.unusedShare()
		if ch.stuck() || (!ch.mayHaveDue() && len(ch.sync.probes) == 0) {
			continue
		}

		wanting = append(wanting, ch)
		if ch.backlogPriority > 0 || ch.share.minClaimed == 0 {
			busy = append(busy, ch)
		}
	}

	if len(busy) == 0 {
		busy = wanting
	}

	for _, ch := range wanting {
		own := ch.unusedShare()
		if ch.claimed >= ch.share.minClaimed && b.free() <= 0 {
			own = 0 // another channel still has the place that is kept for a shared provider
		}

		limit := own
		if i := slices.Index(busy, ch); i >= 0 {
			limit += ceilDiv(max(spare, 0), len(busy)-i) // the channels that started a job longest ago come first
		} else if own == 0 {
			limit = max(spare, 0) / len(wanting)
		}

		limit = min(limit, ch.share.maxClaimed-ch.claimed)
		if limit > 0 {
			used := use(ch, limit)
			spare -= max(0, used-own)
		}
	}
}

// capacityFor returns how many more jobs ch can hold without using other channels' reserved shares.
func (b *claimBatch) capacityFor(ch *channelState) int {
	capacity := b.free()
	for _, other := range b.channels {
		if other != ch {
			capacity -= other.unusedShare()
		}
	}
	return min(capacity, ch.share.maxClaimed-ch.claimed)
}

// slotTurnover returns how many slots will come free within the horizon, if ch also fills the given free slots.
func (ch *channelState) slotTurnover(free int, now time.Time) int {
	within := horizon
	if now.Before(ch.pool.prefetchAfter) {
		within = handOverTime
	}

	took := max(ch.callTime(now), time.Microsecond)
	if took > within {
		return 0
	}

	fastSlots := len(ch.slots) - ch.slowSlots + free
	calls := time.Duration(fastSlots) * within / took
	return int(min(calls, unlimited))
}

// allowance is how many more jobs of one priority a channel can start within the horizon.
type allowance struct {
	channel  *channelState
	priority int
	now      time.Time
	want     int // all starts within the horizon
	capacity int // want, less the jobs that will start first
	slow     int // how many of the jobs may be slow
	budgets  map[*provider]*breaker.Budget
	accounts accountBudget
}

// newAllowance counts the free slots and those that will come free, and subtracts the jobs of at least the same priority that
// the worker already has.
func newAllowance(slots *slotPool, ch *channelState, priority int, now time.Time) *allowance {
	free := slots.obtainableSlots(ch, priority, now)
	allowed := &allowance{
		channel:  ch,
		priority: priority,
		now:      now,
		slow:     ch.slowCapacity(priority, free, now) * ch.perCall(),
	}

	calls := min(free+ch.slotTurnover(free, now), ch.sendRate.startsWithin(horizon, now))
	allowed.want = calls * ch.perCall()

	allowed.capacity = allowed.want - ch.checkingFrom(priority) - ch.resolvingFrom(priority)
	for p := priority; p <= high; p++ {
		for _, q := range ch.priorities[p].queues {
			target := ch.targetOf(q.front(), now)
			n := target.provider.wholeCalls(q.len())
			allowed.take(q.front().traits, target, n)
			if !target.Wait {
				allowed.capacity -= n
			}
		}
	}

	return allowed
}

func (a *allowance) budget(p *provider) *breaker.Budget {
	if a.budgets == nil {
		a.budgets = make(map[*provider]*breaker.Budget)
	}
	if a.budgets[p] == nil {
		a.budgets[p] = a.channel.budget(p, a.priority, a.now)
	}
	return a.budgets[p]
}

// take grants up to n starts to jobs with the given traits and target.
func (a *allowance) take(traits breaker.Traits, target providerTarget, n int) int {
	if !target.Restricted {
		return n
	}

	n = a.budget(target.provider).Take(traits, a.priority, min(n, a.slotsLeft(traits, target)))
	if target.provider.isAccount {
		a.takeAccountStarts(target.provider, traits.Tenant, n)
	}
	if target.Slow {
		a.slow -= n
	}
	return n
}

// slotsLeft returns how many more starts the slots for slow calls and for accounts allow a restricted job.
func (a *allowance) slotsLeft(traits breaker.Traits, target providerTarget) int {
	n := unlimited
	if target.provider.isAccount {
		n = a.accountStarts(target.provider, traits.Tenant)
	}
	if !target.Slow {
		return n
	}

	// Accounts' slow calls must not use up the only slot of a shared provider that is slow too.
	takesSharedSlot := !target.provider.isAccount && a.channel.sharedSlotIsFree()
	if takesSharedSlot {
		return max(a.slow, 1)
	}
	return min(n, max(a.slow, 0))
}

// enqueueLocked lets jobs of one channel wait, and returns those that cannot start soon. A job in a restricted destination or
// recipient moves to its own subqueue, so that it is released only once.
func (cj *claimedJobs) enqueueLocked(ch *channelState, jobs []*Job, now time.Time) (surplus []*Job) {
	var allowances [high + 1]*allowance
	fast := len(ch.slots) - ch.slowSlots
	for _, j := range jobs {
		target := ch.targetOf(j, now)
		fits := !ch.stuck() && !j.stopped()
		if ch.tenantCapacity(j.Tenant, int(j.Priority), now) == 0 {
			fits = false
			ch.priorities[j.Priority].partitions.add(j.partition()) // so that the next claim skips it
		}

		if target.provider.isAccount {
			ch.accounts.noteUse(now)
		}
		if ch.isPending(target.provider) {
			ch.priorities[j.Priority].partitions.add(j.partition())
		}

		// A restricted job may wait only if its restrictions let it start within the horizon.
		if target.Restricted && !j.stopped() {
			if allowances[j.Priority] == nil {
				allowances[j.Priority] = newAllowance(&cj.slots, ch, int(j.Priority), now)
			}

			j.moveToScope(ch.restrictedScope(j, target, now))
			if fits {
				granted := allowances[j.Priority].take(j.traits, target, 1)
				fits = granted == 1
			}
		}

		if !fits {
			j.state = ended
			surplus = append(surplus, j)
			continue
		}

		ch.push(j)

		// Record the demand of fast jobs, so that slowCapacity keeps slots for them.
		if ch.restricted() && !target.Slow && !j.probe {
			fast++
			ch.priorities[j.Priority].demand.note(fast, now)
		}
	}

	if ch.restricted() {
		ch.noteRestricted(jobs, now)
	}
	return surplus
}

// recheckLocked applies new restrictions to the jobs that already wait.
func (cj *claimedJobs) recheckLocked(ch *channelState, now time.Time) (surplus []*Job) {
	version := 0
	for _, p := range ch.providers {
		version += p.breaker.Version()
	}

	if ch.breakerVersion == version {
		return nil
	}

	ch.breakerVersion = version
	ch.wake()
	jobs := ch.takeAll()
	slices.SortStableFunc(jobs, func(x, y *Job) int {
		return cmp.Or(cmp.Compare(y.Priority, x.Priority), x.claimedAt.Compare(y.claimedAt))
	})

	return cj.enqueueLocked(ch, jobs, now)
}

// tick notes slow calls and returns the jobs to release.
func (cj *claimedJobs) tick(now time.Time) (surplus []*Job) {
	cj.mu.Lock()
	defer cj.mu.Unlock()

	for _, ch := range cj.channels {
		ch.markSlowCalls(now)
		slots := len(ch.slots) + cj.slots.freeFor(ch, low, now).general
		ch.overdraft.update(ch.slowSlots, max(slots, 1), now)

		for _, p := range ch.providers {
			p.breaker.Tick(now)
		}

		ch.accounts.tick(now)
		if ch.lookups != nil {
			ch.lookups.sweep(now)
		}
		surplus = append(surplus, cj.recheckLocked(ch, now)...)

		shouldRelease := func(j *Job) bool {
			waited := now.Sub(cmp.Or(j.resolvedAt, j.claimedAt))
			if waited >= maxWait && !cj.keepPrefetched {
				return true
			}
			if waited >= tickEvery && ch.lookups != nil && ch.isPending(ch.targetOf(j, now).provider) {
				return true // a slow lookup must not keep the batch from other tenants
			}
			return ch.limits.Held(j.Tenant, ch.Channel, j.Priority, now)
		}
		surplus = append(surplus, ch.takeWhile(shouldRelease)...)
	}

	return surplus
}

// markSlowCalls finds the running calls that have become slow, and reports them to their breakers.
func (ch *channelState) markSlowCalls(now time.Time) {
	for _, j := range ch.slots {
		if j.state != running || j.slow || now.Sub(j.startedAt) < j.provider.breaker.SlowAfter() {
			continue
		}

		j.markSlow(now)
		call := j.breakerCall(now)
		j.provider.breaker.RecordLatency(&call, false)
	}
}

// needsTicks reports whether ch has periodic work even if it has no jobs.
func (ch *channelState) needsTicks(now time.Time) bool {
	return ch.mayHaveDue() ||
		ch.sync.hasPendingWork(now) ||
		ch.anyBreaker((*breaker.Breaker).Restricted) ||
		ch.anyBreaker((*breaker.Breaker).Shared)
}

// nextWake returns when a rate next allows a start, or a partition scan or probe is due. It also reports whether the
// claimer must keep ticking.
func (cj *claimedJobs) nextWake(now time.Time) (at time.Time, ticking bool) {
	at = cj.nextStart(now)
	if !at.IsZero() {
		signal(cj.rateLimited)
	}

	cj.mu.Lock()
	defer cj.mu.Unlock()

	cj.ticking = len(cj.all) > 0
	for _, ch := range cj.channels {
		cj.ticking = cj.ticking || ch.needsTicks(now)
		if len(ch.sync.unspentGrants) > 0 {
			at = soonest(now, at, ch.sync.searchAt)
		}

		for p := low; p <= high; p++ {
			if ch.needsPartitionScan(p, now) {
				at = soonest(now, at, ch.priorities[p].partitions.scanAfter)
			}
		}
	}

	return at, cj.ticking
}

// tenantCapacity returns how many more of a tenant's jobs may wait in ch: none while it is held, and otherwise as many as its
// rate allows within the horizon.
func (ch *channelState) tenantCapacity(tenant string, priority int, now time.Time) int {
	limits := ch.limits.Of(tenant)
	switch {
	case ch.limits.Held(tenant, ch.Channel, int16(priority), now):
		ch.skippedTenant.Store(true)
		return 0
	case limits == nil || limits.Rate == 0:
		return unlimited
	}

	capacity := int(math.Ceil(limits.Rate * horizon.Seconds()))
	if load := ch.tenants[tenant]; load != nil {
		for _, waiting := range load.waiting[priority:] {
			capacity -= waiting
		}
	}

	return max(capacity, 0)
}

// hasLimitedTenant reports whether a priority has due jobs that their tenant's limits or a budget may delay.
func (ch *channelState) hasLimitedTenant(priority int) bool {
	for t := range ch.priorities[priority].partitions.tenants {
		limits := ch.limits.Of(t.name)
		mayHold := limits != nil && limits.MayHold(ch.Channel)
		if mayHold || ch.limits.Budgets(ch.Channel) != nil {
			return true
		}
	}
	return false
}
