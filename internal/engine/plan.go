package engine

import (
	"cmp"
	"math"
	"slices"
	"time"

	"github.com/notifyq/notifyq/internal/store"
)

// A plan says which jobs the next claim asks for. Take a worker with 10 slots and a batch of 100 jobs, whose calls take
// 250 ms. Tenants A, B and C each have a backlog of NORMAL emails. The worker is sending 9 of A's, and 3 more are waiting.
// Its tenth slot is kept for its other channel, SMS, which is idle.
//
//  1. Channels (claimBatch.divide). Half of the batch is reserved, 25 jobs for each channel. The other 50 go to the channel
//     with a backlog. SMS may therefore claim 25 jobs, and EMAIL 63, because it already has 12.
//  2. Time (newAllowance). A channel claims only what it can start within the horizon of 500 ms. Each slot makes two calls
//     in that time, so EMAIL wants 18 jobs. SMS wants 3, because its slot is also free now.
//  3. Priorities (planPriorities). EMAIL asks for 18 HIGH jobs, since those would start before the 3 that are waiting. It
//     asks for 15 NORMAL jobs, since those would start after them. It asks for no LOW job while NORMAL has a backlog.
//  4. Tenants (setQuotas). The 15 new and the 3 waiting NORMAL jobs make 6 for each tenant. B and C get 6 each, and A gets 3.
//     A is listed last, because it is the busiest.
//
// EMAIL's plan is thus 18 HIGH jobs, 6 of B, 6 of C and 3 of A, but at most 18 jobs in all. The statement reads these ranges
// in order, so HIGH jobs displace A's first. TestPlanExample checks these numbers.

const (
	// claimSize bounds a claim, because other workers wait for its lock.
	claimSize = 2000
	// maxTenantsPerClaim bounds the index descents of a claim.
	maxTenantsPerClaim = 200
	// highExtra is how many HIGH jobs a full channel may claim in search of one that qualifies for the HIGH slot.
	highExtra = 4
	// unusableGrowth is how many extra jobs a claim takes for each unusable job of the previous one.
	unusableGrowth = 2

	// lookBack is how far a claim overlaps the previous one if that came back short. Transactions commit out of order.
	lookBack = 250 * time.Millisecond
)

// channelPlan is one channel's part of a claim.
type channelPlan struct {
	store.Lane
	channel  *channelState
	fullScan bool   // ignore the cursors, to find jobs that committed late
	probe    *probe // set if it claims only the jobs for a probe
	newest   bool   // it claims only a job from the end of a partition; see findNewest
	serial   bool   // its jobs must pass the pre-send checks before the next claim; see mayCheckInBackground
}

// plan decides what to claim and reserves capacity for it. Every plan must be passed to addClaimed or claimFailed.
func (cj *claimedJobs) plan(now time.Time, fullScan bool) (plans []channelPlan) {
	cj.mu.Lock()
	defer cj.mu.Unlock()

	if cj.draining || cj.stalled {
		return nil
	}

	cj.batch.resize(now)
	cj.batch.divide(func(ch *channelState, limit int) int {
		plan := channelPlan{
			Lane:     store.Lane{Channel: ch.Channel},
			channel:  ch,
			fullScan: fullScan,
			serial:   ch.restricted() || cj.planner.lowShare > 0,
		}

		cj.planner.planChannel(&plan, min(limit, ch.claimLimit(now)), now)
		if plan.Limit == 0 {
			return 0
		}

		plan.Signals = ch.sync.takeSignalsTurn(now)
		ch.lastClaim = now
		cj.batch.reserve(ch, plan.Limit)
		plans = append(plans, plan)
		return plan.Limit
	})

	return plans
}

// planner divides a channel's part of a claim among its priorities, tenants and partitions.
type planner struct {
	slots    *slotPool
	poll     time.Duration
	lowShare float64 // see Config.LowShare
}

// planChannel fills plan with ranges for at most limit jobs. It leaves plan.Limit at 0 if the channel should not claim now.
func (pl *planner) planChannel(plan *channelPlan, limit int, now time.Time) {
	ch := plan.channel

	// A pending probe has the channel's part of the claim to itself.
	if len(ch.sync.probes) > 0 {
		plan.probe = ch.sync.probes[0]
		ch.sync.probes = ch.sync.probes[1:]
		plan.Ranges = []store.Range{plan.probe.Range}
		plan.Limit = min(plan.probe.Limit, limit)
		return
	}

	if pl.tooEarly(ch, limit, now) {
		return
	}
	if pl.lowShare > 0 && pl.planLowShare(plan, limit, now) {
		return
	}

	pl.planPriorities(plan, []int{high, normal, low}, limit, func(priority int) *allowance {
		return newAllowance(pl.slots, ch, priority, now)
	})
}

// tooEarly reports whether ch should wait until it can claim half of the jobs that it wants. That avoids a claim for each job
// that ends. The wait is short, because the next claim may find a HIGH job.
func (pl *planner) tooEarly(ch *channelState, limit int, now time.Time) bool {
	allowed := newAllowance(pl.slots, ch, max(ch.topPriority(), low), now)
	hasJobs := allowed.capacity < allowed.want
	claimedRecently := now.Sub(ch.lastClaim) < min(pl.poll, rateWindow)
	half := min(claimSize, (min(ch.share.maxClaimed, allowed.want)+1)/2)
	return hasJobs && claimedRecently && min(limit, allowed.capacity) < half
}

// planPriorities adds ranges for priorities in the given order. It stops at the first that is claimed by partition. If the
// listed partitions run short, the capacity belongs to that priority's other partitions, and not to a lower priority.
func (pl *planner) planPriorities(plan *channelPlan, priorities []int, limit int, allow func(priority int) *allowance) {
	ch := plan.channel
	expectsJobs := false // whether any range so far is likely to return a job
	for _, priority := range priorities {
		ps := &ch.priorities[priority]
		allowed := allow(priority)

		// A channel without capacity still looks for a job that can take the HIGH slot.
		forHighSlot := allowed.capacity <= 0 && priority == high && pl.highSlotIsFree(allowed)
		if forHighSlot {
			allowed.capacity = 1
			allowed.slow = 0
		}

		allowed.capacity = min(max(allowed.capacity, 0), limit)
		if allowed.capacity > 0 && !expectsJobs && plan.addNewest(ps) {
			return
		}

		if ch.claimsByPartition(priority) {
			if plan.addPartitions(allowed, limit, forHighSlot) {
				expectsJobs = true
				break
			}

			// None of this priority's jobs can start, so it no longer counts as a backlog that needs slots.
			if allowed.capacity > 0 && ch.backlogPriority == priority {
				ch.backlogPriority = 0
			}
		} else if allowed.capacity > 0 && (!forHighSlot || ps.waiting == 0) {
			expectsJobs = expectsJobs || ps.mayHaveDue()
			ps.moreDue = false // before the claim, so that a wake-up during it is not lost
			plan.addWhole(priority, min(allowed.capacity+unusableGrowth*ps.unusableJobs, limit))
		}
	}

	if !expectsJobs {
		plan.Ranges = nil
		plan.Limit = 0
	}
}

// highSlotIsFree reports whether the HIGH slot is free, and few enough HIGH jobs are waiting to look for another.
func (pl *planner) highSlotIsFree(allowed *allowance) bool {
	ch := allowed.channel
	free := pl.slots.freeFor(ch, high, allowed.now)
	if free.high <= free.general {
		return false
	}

	maxWaiting := min(allowed.want+highExtra, ch.sendRate.startsWithin(horizon, allowed.now))
	return ch.priorities[high].waiting < maxWaiting
}

// planLowShare claims for the priorities below a backlog when they will soon be owed a start. It reports whether it
// has planned a claim. See shareWithLower for the debt.
func (pl *planner) planLowShare(plan *channelPlan, limit int, now time.Time) bool {
	ch := plan.channel
	for top := high; top > low; top-- {
		ps := &ch.priorities[top]

		// The debt so far, and what the waiting jobs will add to it.
		owed := int(ps.owedStarts + pl.lowShare/(1-pl.lowShare)*float64(ps.waiting))
		lower := ch.lowerPriorities(top)
		hasWaiting := func(priority int) bool { return ch.priorities[priority].waiting > 0 }
		if !ps.filled || owed < 1 || slices.ContainsFunc(lower, hasWaiting) {
			continue
		}

		if top < high { // a HIGH job must not wait for the next claim
			lower = slices.Insert(lower, 0, high)
		}

		pl.planPriorities(plan, lower, limit, func(priority int) *allowance {
			allowed := newAllowance(pl.slots, ch, priority, now)
			if priority < top {
				allowed.capacity = min(owed, allowed.want)
			}
			return allowed
		})

		if plan.Limit > 0 {
			ch.lowFirst = !ch.lowFirst
			return true
		}
	}

	return false
}

// add appends a range. In a full scan, it starts from the lower bound instead of its cursor.
func (p *channelPlan) add(r store.Range) {
	if p.fullScan {
		r.Low = store.Cursor{}
		r.LowSince = time.Time{}
	}
	r.LowerBound = p.channel.priorities[r.Priority].lowerBound.at
	p.Ranges = append(p.Ranges, r)
}

// addWhole appends a range that covers all partitions of a priority.
func (p *channelPlan) addWhole(priority, jobs int) {
	ps := &p.channel.priorities[priority]
	p.add(store.Range{
		Priority: int16(priority),
		Low:      ps.cursor,
		LowSince: ps.cursorAt,
		Limit:    jobs,
	})
	p.Limit = max(p.Limit, jobs) // not the sum, because all priorities compete for the same slots
}

// tenantTurn is a tenant that may be claimed for.
type tenantTurn struct {
	partitions []*partition // those that may be claimed from
	load       tenantLoad
	weight     int
	quota      int // jobs to ask for; see setQuotas
}

// addPartitions shares the capacity among the next tenants of the round, and each tenant's quota among its partitions. It
// lists more tenants than fit, because other workers may have drained some. The statement stops when it has enough.
func (p *channelPlan) addPartitions(allowed *allowance, limit int, newPartitionsOnly bool) (added bool) {
	turns := allowed.nextTenants(newPartitionsOnly)
	allowed.setQuotas(turns)
	extra := 0 // jobs that are claimed only to reach those behind them
	for _, turn := range turns {
		quota := turn.quota
		for i, part := range turn.partitions {
			// What a restricted partition cannot use goes to the tenant's remaining ones.
			target := allowed.target(part)
			perPartition := ceilDiv(quota, len(turn.partitions)-i)
			jobs := allowed.take(part.traits, target, target.provider.wholeCalls(perPartition))
			quota = max(quota-jobs, 0)

			if jobs+part.unusableJobs > 0 {
				p.add(store.Range{
					Priority:  int16(allowed.priority),
					Partition: &part.Partition,
					Low:       part.cursor,
					Limit:     jobs + unusableGrowth*part.unusableJobs,
				})

				added = true
				extra += unusableGrowth * part.unusableJobs
			}
		}
	}

	if added {
		p.Limit = min(max(p.Limit, allowed.capacity+extra), limit)
	}
	return added
}

// nextTenants returns the next tenants of the round whose partitions may start a job. With equal weights, the least busy
// come first. newPartitionsOnly leaves out the partitions that have waiting jobs, which have not qualified for the HIGH slot.
func (a *allowance) nextTenants(newPartitionsOnly bool) []tenantTurn {
	if a.capacity == 0 && !a.channel.restricted() {
		return nil
	}

	accountsAreFull := a.channel.accounts.inUse && a.accountCallsLeft() <= 0

	var turns []tenantTurn
	for tenant := range a.channel.priorities[a.priority].partitions.tenants {
		if a.awaitsLookupTurn(tenant) || (accountsAreFull && a.usesOnlyAccounts(tenant)) {
			continue
		}

		next, ok := a.turnOf(tenant, newPartitionsOnly)
		if !ok {
			continue
		}

		turns = append(turns, next)
		if len(turns) >= min(2*a.capacity+maxCompared, maxTenantsPerClaim) {
			break
		}
	}

	if !weightsDiffer(turns) {
		jobs := func(t tenantTurn) int { return t.load.running + t.load.waiting[a.priority] }
		slices.SortStableFunc(turns, func(x, y tenantTurn) int { return cmp.Compare(jobs(x), jobs(y)) })
	} else if a.channel.sendRate.limited() && len(turns) < maxCompared {
		return turns // the round is short, and an early turn would take another tenant's part of the rate
	}
	return a.withSharedTurnFirst(turns, newPartitionsOnly)
}

// turnOf returns a tenant's turn, and reports whether any of its partitions may be claimed from.
func (a *allowance) turnOf(tenant *tenantPartitions, newPartitionsOnly bool) (tenantTurn, bool) {
	ch := a.channel
	if ch.tenantCapacity(tenant.name, a.priority, a.now) == 0 {
		return tenantTurn{}, false
	}

	turn := tenantTurn{weight: ch.limits.Weight(tenant.name)}
	for _, part := range tenant.partitions {
		wanted := a.capacity > 0 && (!newPartitionsOnly || ch.priorities[a.priority].byPartition[part.Partition] == nil)
		if (wanted || part.unusableJobs > 0) && a.allows(part) { // getting past unusable jobs needs no slot
			turn.partitions = append(turn.partitions, part)
		}
	}

	if load := ch.tenants[tenant.name]; load != nil {
		turn.load = *load
	}
	return turn, len(turn.partitions) > 0
}

func (a *allowance) target(part *partition) providerTarget {
	return a.channel.partitionTarget(part.traits, part.Partition, a.priority, a.now)
}

// allows reports whether part's jobs could start, as far as its pause, its hooks and its provider's restrictions go.
func (a *allowance) allows(part *partition) bool {
	target := a.target(part)
	if a.now.Before(part.pausedUntil) || a.channel.isPending(target.provider) || !a.allowsHooks(part) {
		return false
	}
	if !target.Restricted {
		return true
	}
	return a.slotsLeft(part.traits, target) > 0 && a.budget(target.provider).Left(part.traits, a.priority) > 0
}

// weightsDiffer reports whether the tenants have different weights.
func weightsDiffer(turns []tenantTurn) bool {
	return slices.ContainsFunc(turns, func(t tenantTurn) bool { return t.weight != turns[0].weight })
}

// setQuotas divides the capacity so that all tenants have equally many jobs waiting.
//
// With different weights, it uses deficit round robin, because a single claim may be too small to divide: a tenant stays
// at the front of the round until it has used up a credit in proportion to its weight.
func (a *allowance) setQuotas(turns []tenantTurn) {
	total := a.capacity // the jobs that will be waiting after the claim
	weights := 0
	byWeight := weightsDiffer(turns)

	for _, turn := range turns {
		total += turn.load.waiting[a.priority]
		weights += turn.weight
	}

	for i := range turns {
		turn := &turns[i]
		tenant := turn.partitions[0].tenant
		quota := ceilDiv(total*turn.weight, weights) - turn.load.waiting[a.priority]
		if byWeight {
			if tenant.credit <= 0 {
				tenant.credit = ceilDiv(a.roundSize(), weights) * turn.weight
			}
			quota = min(tenant.credit, quota+turn.weight)
		} else {
			tenant.credit = 0
		}

		turn.quota = min(max(quota, 0), a.capacity, a.channel.tenantCapacity(tenant.name, a.priority, a.now))

		// A claim has more room than the capacity, for higher priorities. Later tenants must not fill it during this one's turn.
		if turn.quota == a.capacity && tenant.credit > turn.quota {
			return
		}
	}
}

// roundSize returns how many jobs the tenants share in one round. Under a rate limit, the capacity varies too much between turns.
func (a *allowance) roundSize() int {
	if a.channel.sendRate.limited() {
		return max(min(a.want, a.channel.share.maxClaimed, claimSize), a.capacity)
	}
	return a.capacity
}

// addClaimed adds the result of a claim. It returns the jobs to release, and whether the claim may have left due
// jobs behind.
func (cj *claimedJobs) addClaimed(plans []channelPlan, jobs []*Job, lock store.ClaimLock, now time.Time) (surplus []*Job, filled bool) {
	cj.mu.Lock()
	defer cj.mu.Unlock()

	for _, s := range lock.Signals {
		cj.byChannel[s.Channel].applySignals(s, now)
	}

	for i := range plans {
		plan := &plans[i]
		channelJobs := jobsOfChannel(jobs, plan.Channel)
		cj.batch.reserve(plan.channel, -plan.Limit)

		switch {
		case plan.probe != nil && slices.ContainsFunc(channelJobs, (*Job).isUnresolved):
			// Only the pre-send checks can tell which one may probe.
			cj.hookCalls.add(&hookCall{channel: plan.channel, jobs: channelJobs, probe: plan.probe})
			continue
		case plan.probe != nil:
			plan.probe.assign(plan.channel, channelJobs, now)
		case plan.newest:
			for _, j := range channelJobs {
				j.newest = true
			}
		default:
			if plan.advance(channelJobs, lock.At, now) {
				filled = true
			}
		}

		if plan.channel.perCall() > 1 {
			plan.sortByPartition(channelJobs)
		}

		if mayCheckInBackground(plans, jobs) { // addChecked adds them
			plan.channel.checking = channelJobs
			cj.batch.reserve(plan.channel, len(channelJobs))
			continue
		}

		rest := cj.hookCalls.takeUnresolved(plan.channel, channelJobs, now)
		surplus = append(surplus, cj.addLocked(plan.channel, rest, now)...)
	}

	return surplus, filled
}

// claimFailed frees the capacity of a claim that returned an error.
func (cj *claimedJobs) claimFailed(plans []channelPlan) {
	cj.mu.Lock()
	defer cj.mu.Unlock()
	for _, plan := range plans {
		cj.batch.reserve(plan.channel, -plan.Limit)
		plan.channel.wake()
	}
}

// sortByPartition puts jobs in the order of the plan's partitions. A claim that is sized for one batch can return several
// partitions, of which only the first may get a call.
func (p *channelPlan) sortByPartition(jobs []*Job) {
	positions := make(map[store.Partition]int)
	for i, r := range p.Ranges {
		if r.Partition != nil {
			positions[*r.Partition] = i
		}
	}

	slices.SortStableFunc(jobs, func(x, y *Job) int {
		return cmp.Or(
			cmp.Compare(y.Priority, x.Priority),
			cmp.Compare(positions[x.storedPartition()], positions[y.storedPartition()]),
		)
	})
}

// rangeResult is what one range returned.
type rangeResult struct {
	jobs int
	last store.Cursor
}

// rangeResults attributes jobs, which are sorted by due time within each priority, to the plan's ranges.
func (p *channelPlan) rangeResults(jobs []*Job) []rangeResult {
	results := make([]rangeResult, len(p.Ranges))
	var whole [high + 1]*rangeResult
	byPartition := make(map[store.Partition]*rangeResult) // a plan has partitions of one priority only
	for i, r := range p.Ranges {
		if r.Partition == nil {
			whole[r.Priority] = &results[i]
		} else {
			byPartition[*r.Partition] = &results[i]
		}
	}

	for _, j := range jobs {
		got := whole[j.Priority]
		if got == nil {
			got = byPartition[j.storedPartition()]
		}
		if got != nil { // nil only if the queue row was edited to disagree with its notification
			got.jobs++
			got.last = j.cursor()
		}
	}

	return results
}

// advance moves the cursors and drops the partitions that have run out. It reports whether any range returned all that
// it was asked for, and so may have more.
func (p *channelPlan) advance(jobs []*Job, lockedAt, now time.Time) (anyFilled bool) {
	ch := p.channel
	left := p.Limit
	for i, got := range p.rangeResults(jobs) {
		r := &p.Ranges[i]
		priority := int(r.Priority)
		ps := &ch.priorities[priority]
		if left == 0 { // the statement did not get this far
			ps.moreDue = true
			continue
		}

		filled := got.jobs >= min(r.Limit, left)
		left -= got.jobs
		anyFilled = anyFilled || filled
		startable := filled // only jobs that a free slot could start count as a backlog
		if r.Partition == nil {
			ps.advanceWhole(got, filled, p.fullScan, lockedAt)

			// A claim that found nothing proves nothing, because the channel may be paused.
			tookAll := p.fullScan && !filled && got.jobs > 0
			boundUnchanged := !r.LowerBound.IsZero() && r.LowerBound.Equal(ps.lowerBound.at)
			if tookAll && boundUnchanged && !lockedAt.IsZero() {
				ps.lowerBound.at = lockedAt.Add(-lowerBoundMargin) // the claim has left no job above the lower bound
			}
		} else {
			part := ps.partitions.byName[*r.Partition]
			startable = filled && !ch.partitionTarget(part.traits, part.Partition, priority, now).Restricted
			ps.advancePartition(part, got, filled)
		}

		if startable {
			ch.backlogPriority = max(ch.backlogPriority, priority)
		} else if !ps.filled && ch.backlogPriority == priority {
			ch.backlogPriority = 0
		}
	}

	return anyFilled
}

// advanceWhole notes the result of a range that covered all partitions of a priority.
func (ps *priorityState) advanceWhole(got rangeResult, filled, fullScan bool, lockedAt time.Time) {
	if filled && !ps.filled { // a backlog has begun, and may belong to several tenants
		ps.partitions.stale = true
	}

	ps.unusableJobs = 0
	ps.filled = filled
	ps.moreDue = ps.moreDue || filled
	if !filled { // no partition has due jobs left
		ps.partitions.removeUnseen(math.MaxInt)
		ps.newest = nil
		if ps.waiting == 0 {
			ps.owedStarts = 0
		}
	}

	if got.jobs == 0 {
		return // the channel may be paused, so the cursor stays
	}

	switch {
	case !filled && !lockedAt.IsZero():
		// The claim took all due jobs. The next one overlaps it, to find jobs that commit late.
		ps.cursor = store.Cursor{At: lockedAt.Add(-lookBack)}
		ps.cursorAt = lockedAt
	case (filled && fullScan) || got.last.After(ps.cursor):
		// A full scan that reached its limit may have left jobs before the old cursor, so the cursor can move back.
		ps.cursor = got.last
		ps.cursorAt = lockedAt
	}
}

// advancePartition notes the result of a range that covered one partition.
func (ps *priorityState) advancePartition(part *partition, got rangeResult, filled bool) {
	part.cursor = got.last
	part.unusableJobs = 0
	ps.partitions.markServed(part, got.jobs, filled)

	if !filled {
		ps.partitions.remove(part)
	}

	ps.filled = ps.partitions.len() > 0
	ps.moreDue = true // the claim did not look at the other partitions
}

// addChecked adds the jobs that addClaimed held back, and returns the jobs to release.
func (cj *claimedJobs) addChecked(now time.Time) (surplus []*Job) {
	cj.mu.Lock()
	defer cj.mu.Unlock()

	for _, ch := range cj.channels {
		if jobs := ch.checking; len(jobs) > 0 {
			cj.batch.reserve(ch, -len(jobs))
			ch.checking = nil
			surplus = append(surplus, cj.addLocked(ch, jobs, now)...)
		}
	}
	return surplus
}

func ceilDiv(a, b int) int { return (a + b - 1) / b }
