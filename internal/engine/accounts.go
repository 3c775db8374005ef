package engine

import (
	"slices"
	"time"
)

// An account is a provider that serves only some tenants: one of Route.Accounts, or a result of Route.LookUp. Its calls may
// hang for minutes, and cancelling one risks a duplicate. Accounts therefore leave slots free. Take a worker with 10 slots and one
// channel, which keeps a slot for HIGH jobs.
//
//  1. Tenant A's server does not answer. A gets 7 slots: it leaves one for the shared providers, and one for another account.
//  2. A's calls become slow, so its login code waits. It would probably hang in the HIGH slot too.
//  3. Tenant B's account starts one call. A second would take the slot of the shared providers.
//  4. Tenant C's account starts a login code in the HIGH slot.
//  5. The last slot goes only to a shared provider, for a job of any priority.
//
// TestAccountsExample checks these steps. A channel's accounts always get at least one slot.

// accountLoad counts the calls of one account, or of all accounts of a channel.
type accountLoad struct {
	running   int
	slow      int
	abandoned int // see channelState.stuck
	latency   callLatency
}

// starts returns how many calls can start within the horizon, given the free slots. It assumes nothing about an account that
// has not answered yet, whose jobs would otherwise fill the batch.
func (l *accountLoad) starts(free int, now time.Time) int {
	if l.latency.mean == 0 {
		return free
	}

	fast := l.running - l.slow
	took := max(l.latency.mean, time.Millisecond)
	if fast > 0 {
		took = max(took, now.Sub(l.latency.progressAt))
	}
	return free + int(horizon/took)*(free+fast)
}

// channelAccounts is the state that a channel's accounts share.
type channelAccounts struct {
	accountLoad
	inUse  bool      // they have had jobs lately, so claims must choose their partitions
	usedAt time.Time // when they last had one
}

func (a *channelAccounts) noteUse(now time.Time) {
	a.inUse = true
	a.usedAt = now
}

func (a *channelAccounts) tick(now time.Time) {
	if a.running > 0 {
		a.usedAt = now
	}
	a.inUse = a.inUse && now.Sub(a.usedAt) < peakFor
}

// loadOf returns the load of a tenant's account, or nil if p is not an account.
func (ch *channelState) loadOf(p *provider, tenant string) *accountLoad {
	switch {
	case !p.isAccount:
		return nil
	case ch.isLookedUp(p):
		return &ch.lookups.entry(tenant).load
	}
	return &p.load
}

// countAccountCall adds to the running and the slow calls of j's account, if it has one.
func (j *Job) countAccountCall(running, slow int, now time.Time) {
	if j.accountLoad == nil {
		return
	}

	for _, load := range []*accountLoad{j.accountLoad, &j.channel.accounts.accountLoad} {
		if running > 0 && load.running == load.slow {
			load.latency.progressAt = now
		}
		load.running += running
		load.slow += slow
	}
}

// noteAccountLatency records the duration of a call that was not slow.
func (j *Job) noteAccountLatency(now time.Time) {
	if j.accountLoad != nil {
		j.accountLoad.latency.add(now.Sub(j.startedAt), now)
		j.channel.accounts.latency.add(now.Sub(j.startedAt), now)
	}
}

// keptSlots returns how many free slots ch needs to reach its minimum. If it has shared providers, only their calls count.
func (ch *channelState) keptSlots() int {
	calls := len(ch.slots)
	if len(ch.failover) > 0 {
		calls -= ch.accounts.running
	}
	return max(ch.share.minRunning-calls, 0)
}

// sharedSlotIsFree reports whether ch has shared providers, and only its accounts have running calls.
func (ch *channelState) sharedSlotIsFree() bool {
	return len(ch.failover) > 0 && ch.accounts.running > 0 && ch.accounts.running == len(ch.slots)
}

// freeForAccounts is like freeFor, without the slot of the shared providers.
func (ch *channelState) freeForAccounts(priority int, now time.Time) freeSlots {
	free := ch.pool.freeFor(ch, priority, now)
	if ch.sharedSlotIsFree() {
		free.general--
		free.high--
	}

	inBatch := ch.share.maxAccountCalls - ch.accounts.running
	return free.within(freeSlots{general: inBatch, high: inBatch})
}

// accountSlots returns how many of the slots that are free for accounts may go to one with the given load.
func (ch *channelState) accountSlots(load *accountLoad, free freeSlots, now time.Time) freeSlots {
	if load.running > 0 {
		reserve := 1 + min(len(ch.failover), 1)
		free.general = max(min(free.general, ch.pool.usableSlots(ch, now)-reserve-ch.accounts.running), 0)
	}
	if load.slow > 0 {
		free.high = free.general
	}
	return free
}

// startsForAccounts returns how many calls all of ch's accounts can start within the horizon. Beside a backlog no slot is ever
// free, so it also counts one that a shared provider or another channel is about to free.
func (ch *channelState) startsForAccounts(priority int, now time.Time) int {
	free := ch.freeForAccounts(priority, now).at(priority)
	if free > 0 || ch.accounts.running >= ch.share.maxAccountCalls {
		return ch.accounts.starts(free, now)
	}

	shared := len(ch.slots) - ch.accounts.running
	hasFastCall := shared > ch.slowSlots-ch.accounts.slow
	keepsItsSlot := shared == 1 && ch.accounts.running > 0
	if hasFastCall && !keepsItsSlot && ch.slotTurnover(0, now) > 0 {
		return ch.accounts.starts(1, now)
	}
	return ch.accounts.starts(ch.pool.obtainableFromOthers(ch, priority, now), now)
}

// startsForAccount returns how many calls a tenant's account can start within the horizon, if a slot comes free for accounts.
func (ch *channelState) startsForAccount(p *provider, tenant string, priority int, now time.Time) int {
	free := ch.freeForAccounts(priority, now)
	free = freeSlots{general: max(free.general, 1), high: max(free.high, 1)}

	load := ch.loadOf(p, tenant)
	free = ch.freeProviderSlots(p, tenant, now).within(ch.accountSlots(load, free, now))
	return load.starts(free.at(priority), now)
}

// usableSlots returns how many slots ch could hold, apart from the HIGH slot. That includes those of other channels' fast
// calls, or an account would never see enough free slots beside a busy channel.
func (s *slotPool) usableSlots(ch *channelState, now time.Time) int {
	keptInWorker, keptInChannel := s.highSlots(ch, now)

	inWorker := s.concurrency - keptInWorker
	for _, other := range s.channels {
		if other == ch {
			continue
		}

		forAccounts := other.accounts.running + other.share.minRunning*min(len(other.failover), 1)
		inWorker -= max(other.share.minRunning, forAccounts, other.slowSlots)
	}
	return min(inWorker, ch.share.maxRunning-keptInChannel)
}

// accountBudget counts the starts that an allowance has granted to accounts.
type accountBudget struct {
	callsLeft int // for all accounts together
	jobs      map[*accountLoad]int
}

// accountCallsLeft returns how many more calls all accounts together can start within the horizon.
func (a *allowance) accountCallsLeft() int {
	if a.accounts.jobs == nil {
		a.accounts = accountBudget{
			callsLeft: a.channel.startsForAccounts(a.priority, a.now),
			jobs:      make(map[*accountLoad]int),
		}
	}
	return a.accounts.callsLeft
}

// accountStarts returns how many more jobs a tenant's account can start within the horizon.
func (a *allowance) accountStarts(p *provider, tenant string) int {
	ch := a.channel
	callsLeft := a.accountCallsLeft()

	load := ch.loadOf(p, tenant)
	granted := a.accounts.jobs[load]
	calls := callsLeft + ceilDiv(granted, p.perCall)
	if calls > 0 {
		calls = min(calls, ch.startsForAccount(p, tenant, a.priority, a.now))
	}
	return max(calls*p.perCall-granted, 0)
}

// takeAccountStarts counts jobs that accountStarts has allowed.
func (a *allowance) takeAccountStarts(p *provider, tenant string, jobs int) {
	load := a.channel.loadOf(p, tenant)
	before := a.accounts.jobs[load]
	a.accounts.jobs[load] += jobs
	a.accounts.callsLeft -= ceilDiv(before+jobs, p.perCall) - ceilDiv(before, p.perCall)
}

// usesOnlyAccounts reports whether all of a tenant's partitions go to accounts.
func (a *allowance) usesOnlyAccounts(tenant *tenantPartitions) bool {
	return a.allGoTo(tenant, &tenant.onAccountsAt, func(p *provider) bool { return p.isAccount })
}

// awaitsLookupTurn reports whether a tenant needs a lookup, and there is no room to start one.
func (a *allowance) awaitsLookupTurn(tenant *tenantPartitions) bool {
	ch := a.channel
	full := ch.lookups != nil && ch.lookups.quick >= lookupLimit(a.priority)
	return full && a.allGoTo(tenant, &tenant.pendingAt, ch.isPending)
}

// allGoTo reports whether all of a tenant's partitions go to providers that match. It notes in matchedAt when they did, and relies
// on that for a moment, because each claim may have to pass over thousands of such tenants.
func (a *allowance) allGoTo(tenant *tenantPartitions, matchedAt *time.Time, match func(*provider) bool) bool {
	if a.now.Sub(*matchedAt) < tickEvery {
		return true
	}

	for _, part := range tenant.partitions {
		if !match(a.channel.route(part.traits, part.Partition, a.priority, a.now)) {
			return false
		}
	}

	*matchedAt = a.now
	return true
}

// withSharedTurnFirst puts the next tenant that uses a shared provider at the front of turns, if the slot for those providers is free.
// It would otherwise stay free for a whole round of tenants with accounts.
func (a *allowance) withSharedTurnFirst(turns []tenantTurn, newPartitionsOnly bool) []tenantTurn {
	if !a.channel.sharedSlotIsFree() {
		return turns
	}

	isShared := func(part *partition) bool {
		return slices.Contains(a.channel.failover, a.channel.route(part.traits, part.Partition, a.priority, a.now))
	}
	for tenant := range a.channel.priorities[a.priority].partitions.tenants {
		if a.awaitsLookupTurn(tenant) || a.usesOnlyAccounts(tenant) || !slices.ContainsFunc(tenant.partitions, isShared) {
			continue
		}

		if turn, ok := a.turnOf(tenant, newPartitionsOnly); ok {
			turns = slices.DeleteFunc(turns, func(t tenantTurn) bool { return t.partitions[0].tenant == tenant })
			return slices.Insert(turns, 0, turn)
		}
	}
	return turns
}
