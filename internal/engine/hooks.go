package engine

import (
	"context"
	"slices"
	"time"

	"github.com/notifyq/notifyq/internal/policy/presend"
	"github.com/notifyq/notifyq/internal/store"
)

// A claim's jobs with a user go to the Resolve hook on a goroutine of their own, pass the pre-send checks there, and then join
// the waiting jobs. They are stored in partitions of their own, which claims skip while a hook is missing, busy or failing.

const (
	maxJobsPerHookCall = 1000 // the most jobs in one call of the hook
	// maxHookCalls bounds the concurrent calls for one channel and priority.
	maxHookCalls = 4
	// quickHook is how long jobs at the hook keep their capacity in the batch. That keeps lower priorities from taking it, but a
	// slow hook must not keep it from other jobs.
	quickHook = 50 * time.Millisecond
	// Each job that a hook stops pauses its partition, so that a backlog does not spin. A failed call pauses all partitions
	// with users.
	pausePerFailure = 10 * time.Millisecond
	maxHookPause    = time.Second
)

// hookState is one channel and priority's use of the hooks.
type hookState struct {
	calls      int
	reserved   int  // jobs at the Resolve hook that have capacity in the batch
	unreserved int  // jobs at the Resolve hook that have none
	slow       bool // the last call took longer than quickHook
	resolveAt  time.Time
}

// hookCall is claimed jobs of one channel and priority on their way through the Resolve hook and the pre-send checks.
type hookCall struct {
	channel  *channelState
	jobs     []*Job
	probe    *probe // set if the jobs were claimed for a probe
	reserved bool
}

func (c *hookCall) state() *hookState { return &c.channel.priorities[c.jobs[0].Priority].hooks }

// Hooks returns the hooks that are set.
func (cfg *Config) Hooks() (h store.Hooks) {
	if cfg.Resolve != nil {
		h |= store.HookResolve
	}
	if cfg.Prepare != nil && !cfg.NoPrepareHook {
		h |= store.HookPrepare
	}
	return h
}

// RegisteredHooks returns the hooks for the worker's row. Health checks tenants' accounts only if some worker looks them up.
func (cfg *Config) RegisteredHooks() store.Hooks {
	for i := range cfg.Channels {
		if route := cfg.Channels[i].Route; route != nil && route.LookUp != nil {
			return cfg.Hooks() | store.HookLookUp
		}
	}
	return cfg.Hooks()
}

// hooksReady reports whether ch can take jobs that need the given hooks now.
func (ch *channelState) hooksReady(need store.Hooks, priority int, now time.Time) bool {
	if !ch.hooks.Has(need) {
		return false
	}
	if !need.Has(store.HookResolve) {
		return true
	}

	state := &ch.priorities[priority].hooks
	return state.calls < maxHookCalls && !now.Before(state.resolveAt)
}

// allowsHooks reports whether the hooks that part needs are ready. It also limits the jobs at a slow hook, because they all
// need capacity when it returns.
func (a *allowance) allowsHooks(part *partition) bool {
	ch := a.channel
	need := part.Hooks()
	if !ch.hooksReady(need, a.priority, a.now) {
		return false
	}
	if !need.Has(store.HookResolve) {
		return true
	}

	atSlowHook := ch.priorities[a.priority].hooks.unreserved
	return 2*atSlowHook <= min(a.want, ch.share.maxClaimed)
}

// resolvingFrom returns how many jobs of at least the given priority are about to return from the hook.
func (ch *channelState) resolvingFrom(priority int) int {
	n := 0
	for p := priority; p <= high; p++ {
		n += ch.priorities[p].hooks.reserved
	}
	return n
}

// atSlowHook returns how many jobs will need capacity in the batch when the hook returns.
func (ch *channelState) atSlowHook() int {
	n := 0
	for p := low; p <= high; p++ {
		n += ch.priorities[p].hooks.unreserved
	}
	return n
}

// noteFailure pauses claims if a hook has just stopped j.
func (ch *channelState) noteFailure(j *Job, now time.Time) {
	if j.verdict.Reason != store.WaitsForResolve && j.verdict.Reason != store.WaitsForTemplate {
		return
	}

	ps := &ch.priorities[j.Priority]
	extend := func(until time.Time) time.Time {
		left := max(until.Sub(now), 0)
		return now.Add(min(left+pausePerFailure, maxHookPause))
	}

	if j.resolution != nil && j.resolution.CallFailed {
		ps.hooks.resolveAt = extend(ps.hooks.resolveAt)
		return
	}

	part := ps.partitions.byName[j.storedPartition()]
	if part != nil && part.Hooks() != 0 {
		part.pausedUntil = extend(part.pausedUntil)
	}
}

func (j *Job) isUnresolved() bool { return j.unresolved }

// moveToHookPartition moves j to the partition for its hooks, if it was stored elsewhere.
func (j *Job) moveToHookPartition() {
	if need := j.Hooks(); need != 0 && j.partition().Hooks() != need {
		scope, _ := store.SplitScope(j.scope())
		j.moveTo = j.routing().Subqueue(need.AppendTo(scope))
	}
}

// hookQueue forms the calls of the Resolve hook, and reserves capacity in the batch for their jobs.
type hookQueue struct {
	batch     *claimBatch
	unstarted []*hookCall // only the claimer uses it
}

// takeUnresolved queues hook calls for a claim's jobs, which are sorted by priority, and returns the others. If the hook is not
// ready, those include its jobs, to be released.
func (q *hookQueue) takeUnresolved(ch *channelState, jobs []*Job, now time.Time) []*Job {
	if !slices.ContainsFunc(jobs, (*Job).isUnresolved) {
		return jobs
	}

	var taken [high + 1][]*Job
	var rest []*Job
	for _, j := range jobs {
		if j.unresolved && ch.hooksReady(j.Hooks(), int(j.Priority), now) {
			taken[j.Priority] = append(taken[j.Priority], j)
			continue
		}

		rest = append(rest, j)
		if j.unresolved {
			j.verdict.Action = presend.Release
		}
	}

	for p := high; p >= low; p-- {
		for chunk := range slices.Chunk(taken[p], maxJobsPerHookCall) {
			q.add(&hookCall{channel: ch, jobs: chunk})
		}
	}
	return rest
}

func (q *hookQueue) add(call *hookCall) {
	h := call.state()
	h.calls++
	h.unreserved += len(call.jobs)
	q.setReserved(call, !h.slow)
	q.unstarted = append(q.unstarted, call)
}

// setReserved reserves capacity for the jobs of call, or gives it back.
func (q *hookQueue) setReserved(call *hookCall, reserved bool) {
	if call.reserved == reserved {
		return
	}

	h := call.state()
	n := len(call.jobs)
	call.reserved = reserved

	if !reserved {
		n = -n
	}

	h.reserved += n
	h.unreserved -= n
	q.batch.reserve(call.channel, n)
}

// startHookCalls starts the calls that the last claim has queued.
func (c *claimer) startHookCalls(ctx context.Context) {
	for _, call := range c.engine.jobs.hookCalls.unstarted {
		c.resolving.Go(func() { c.engine.runHookCall(ctx, call) })
	}
	c.engine.jobs.hookCalls.unstarted = nil
}

func (e *Engine) runHookCall(ctx context.Context, call *hookCall) {
	slowed := make(chan struct{})
	timer := time.AfterFunc(e.cfg.QuickHook, func() {
		defer close(slowed)
		e.jobs.noteSlowHook(call)
	})

	e.resolve(ctx, call.jobs)
	e.runChecks(ctx, call.jobs)

	for _, j := range call.jobs {
		j.checkedAt = j.claimedAt // the pre-send checks knew only the rules that were in use then
	}

	// If the timer has fired, wait for noteSlowHook, so that it cannot run after endHookCall.
	quick := timer.Stop()
	if !quick {
		<-slowed
	}

	e.releaseSurplus(e.jobs.endHookCall(call, quick, time.Now()))
	e.startRunners()
	e.jobs.wakeClaimer()
}

func (cj *claimedJobs) noteSlowHook(call *hookCall) {
	cj.mu.Lock()
	call.state().slow = true
	cj.hookCalls.setReserved(call, false)
	cj.mu.Unlock()
	cj.wakeClaimer()
}

// endHookCall adds the jobs of a call, and returns those to release.
func (cj *claimedJobs) endHookCall(call *hookCall, quick bool, now time.Time) (surplus []*Job) {
	cj.mu.Lock()
	defer cj.mu.Unlock()

	cj.hookCalls.setReserved(call, false)
	h := call.state()
	h.calls--
	h.unreserved -= len(call.jobs)
	h.slow = !quick

	for _, j := range call.jobs {
		call.channel.noteFailure(j, now)
	}

	if call.probe != nil {
		call.probe.assign(call.channel, call.jobs, now)
	}

	return cj.addLocked(call.channel, call.jobs, now)
}

// resolve calls the hook for the unresolved jobs, which have one priority. The age of a result counts from its return, or a slow
// hook would keep its jobs from ever starting.
func (e *Engine) resolve(ctx context.Context, jobs []*Job) {
	jobs = slices.DeleteFunc(slices.Clone(jobs), func(j *Job) bool { return !j.unresolved })
	for chunk := range slices.Chunk(jobs, maxJobsPerHookCall) {
		rows := make([]*store.Claimed, len(chunk))
		for i, j := range chunk {
			rows[i] = j.Claimed
		}

		results := e.cfg.Resolve(ctx, rows)
		now := time.Now()
		for i, j := range chunk {
			j.unresolved = false
			j.resolution = &results[i]
			j.resolvedAt = now
			j.checkedAt = time.Time{}
		}
	}
}

func (j *Job) resolutionOutdated(now time.Time) bool {
	return j.resolution != nil && now.Sub(j.resolvedAt) > presend.MaxAge
}

// withResolved returns the jobs that need no new call of the hook. The others, which are rare, keep their slots and return to
// the starter afterwards. Releasing them would never end if Prepare is slow. The jobs of a batch stay together.
func (s *starter) withResolved(jobs []*Job) []*Job {
	now := time.Now()

	// A job that has just returned from the hook is not sent there again, however long it has queued since.
	var outdated []*Job
	for _, j := range jobs {
		j.unresolved = j.resolutionOutdated(now) && !j.resolvedAgain
		if j.unresolved {
			outdated = append(outdated, j)
		}
		j.resolvedAgain = false
	}

	if outdated == nil {
		return jobs
	}

	var byPriority [high + 1][]*Job
	for _, j := range jobs {
		if slices.ContainsFunc(outdated, j.sharesCallWith) {
			j.resolvedAgain = true
			j.unresolved = j.resolution != nil
			byPriority[j.Priority] = append(byPriority[j.Priority], j)
		}
	}
	jobs = slices.DeleteFunc(jobs, func(j *Job) bool { return j.resolvedAgain })

	for _, chunk := range byPriority {
		if chunk != nil {
			go s.resolveAgain(chunk)
		}
	}
	return jobs
}

//nolint:contextcheck // see Engine.prepare
func (s *starter) resolveAgain(jobs []*Job) {
	s.engine.jobs.setPreparing(jobs, true)
	s.engine.resolve(s.engine.loader.ctx, jobs)
	s.engine.jobs.setPreparing(jobs, false)
	s.enqueue(jobs...)
}
