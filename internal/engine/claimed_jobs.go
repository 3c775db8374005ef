package engine

import (
	"bytes"
	"cmp"
	"slices"
	"sync"
	"time"

	"github.com/notifyq/notifyq/internal/policy/ratelimit"
)

// claimedJobs holds every job from its claim until its outcome is recorded. Its methods change the state of jobs, and
// leave the decisions about capacity and fairness to its parts.
//
// # Locking
//
// The caller of a method whose name ends in Locked must hold mu, and that includes such methods of Job. The other methods
// of claimedJobs take mu themselves if they need it.
//
// The same lock guards the types that are reachable only through claimedJobs: its parts below, channelState, priorityState,
// partitionSet, provider and whatever they contain. Their methods expect it, and have no suffix. Only atomic fields,
// fields that never change and fields that only the claimer uses are accessed without it.
type claimedJobs struct {
	mu  sync.Mutex
	all map[*Job]struct{}

	// channels begins with the one that started a job longest ago. The parts share this slice, so it is reordered in place.
	channels []*channelState

	byChannel map[string]*channelState

	// The parts.
	batch     claimBatch    // how many jobs each channel may have
	planner   planner       // which jobs to claim
	hookCalls hookQueue     // jobs on their way through the Resolve hook
	slots     slotPool      // which job starts next
	memory    payloadMemory // for packed payloads

	// Settings.
	keepPrefetched bool
	hasLongCalls   bool // some channel's calls may exceed their leases
	random         func() float64

	// Claiming.
	stalled        bool // outcomes can't be written: nothing more is claimed
	hasLowerBounds bool // see lower_bounds.go
	handoffs       int  // how many handoffs are in progress

	// Wake-ups.
	ticking     bool          // the claimer will wake up by itself
	kick        chan struct{} // capacity 1; wakes the claimer
	rateLimited chan struct{} // capacity 1; signals that a job is waiting for a send rate

	// Shutdown.
	draining     bool
	idle         chan struct{} // closed when draining and no job is active
	handoffsDone chan struct{} // closed when draining and no handoff is in progress
}

func newClaimedJobs(cfg Config) *claimedJobs {
	cj := &claimedJobs{
		all:            make(map[*Job]struct{}),
		byChannel:      make(map[string]*channelState),
		memory:         newPayloadMemory(cfg.PayloadMemory),
		keepPrefetched: cfg.KeepPrefetched,
		random:         cfg.Random,
		kick:           make(chan struct{}, 1),
		rateLimited:    make(chan struct{}, 1),
		idle:           make(chan struct{}),
		handoffsDone:   make(chan struct{}),
	}

	for _, cc := range cfg.Channels {
		ch := newChannelState(cfg, cc)
		ch.pool = &cj.slots
		if ch.lookups != nil {
			ch.lookups.wake = cj.wakeClaimer
		}

		cj.channels = append(cj.channels, ch)
		cj.byChannel[cc.Channel] = ch
		cj.hasLongCalls = cj.hasLongCalls || cc.ExceedsLease
	}

	cj.batch = claimBatch{
		channels:    cj.channels,
		concurrency: cfg.Concurrency,
		bounds:      batchBounds{min: cfg.BatchSize, max: cfg.MaxBatchSize},
		size:        cfg.BatchSize,
	}

	cj.slots = slotPool{
		channels:    cj.channels,
		concurrency: cfg.Concurrency,
		lowShare:    cfg.LowShare,
		busy:        make(chan struct{}, 1),
	}

	cj.planner = planner{slots: &cj.slots, poll: cfg.PollInterval, lowShare: cfg.LowShare}
	cj.hookCalls = hookQueue{batch: &cj.batch}
	return cj
}

// requestClaim notes that every channel may have due jobs, and wakes the claimer.
func (cj *claimedJobs) requestClaim() {
	cj.mu.Lock()
	for _, ch := range cj.channels {
		ch.wake()
	}
	cj.mu.Unlock()
	cj.wakeClaimer()
}

// wakeClaimer never blocks, and may be called with or without the lock.
func (cj *claimedJobs) wakeClaimer() { signal(cj.kick) }

// setStalled stops or resumes claiming while outcomes can't be written.
func (cj *claimedJobs) setStalled(on bool) {
	cj.mu.Lock()
	cj.stalled = on
	cj.mu.Unlock()
	if !on {
		cj.wakeClaimer()
	}
}

func (cj *claimedJobs) isStalled() bool {
	cj.mu.Lock()
	defer cj.mu.Unlock()
	return cj.stalled
}

func (cj *claimedJobs) restricted(ch *channelState) bool {
	cj.mu.Lock()
	defer cj.mu.Unlock()
	return ch.restricted()
}

// addLocked queues a channel's claimed jobs, given in start order, and returns the jobs to release.
func (cj *claimedJobs) addLocked(ch *channelState, jobs []*Job, now time.Time) (surplus []*Job) {
	for _, j := range jobs {
		cj.all[j] = struct{}{}
		cj.batch.jobs++
		cj.memory.attach(j)
		j.moveToHookPartition()

		if ch.Route != nil {
			ch.checkRouting(j, now)
			ch.checkRetryAfter(j, now)
		}

		ch.attach(j)
		if j.Priority == high {
			ch.highSeenAt = now
			ch.sync.sawHigh = true
		}
	}

	ch.sync.hadJobs = ch.sync.hadJobs || len(jobs) > 0
	if slices.ContainsFunc(jobs, (*Job).stopped) {
		ch.noteStopped(jobs, now)
	}

	return cj.enqueueLocked(ch, jobs, now)
}

// markRunning marks jobs as running after the starter has prepared them.
func (cj *claimedJobs) markRunning(now time.Time, jobs ...*Job) {
	cj.mu.Lock()
	defer cj.mu.Unlock()
	for _, j := range jobs {
		j.beginLocked(now)
	}
}

func (cj *claimedJobs) setPreparing(jobs []*Job, preparing bool) {
	cj.mu.Lock()
	defer cj.mu.Unlock()
	for _, j := range jobs {
		j.preparing = preparing
	}
}

// finish returns the slot of j and takes the next job. j is kept until its outcome is recorded.
func (cj *claimedJobs) finish(j *Job, now time.Time) (next *Job, direct bool) {
	cj.mu.Lock()
	defer cj.mu.Unlock()
	cj.returnSlotLocked(j)
	j.channel.deliveries.add(now)
	return cj.takeNextLocked(now)
}

func (cj *claimedJobs) finishInBatch(j *Job, now time.Time) {
	cj.mu.Lock()
	defer cj.mu.Unlock()
	cj.returnSlotLocked(j)
	j.channel.deliveries.add(now)
}

// finishStarting returns the slot of a job that has not started. The job is kept until its outcome is recorded.
func (cj *claimedJobs) finishStarting(j *Job) {
	cj.mu.Lock()
	cj.returnSlotLocked(j)
	cj.mu.Unlock()
}

// resumeOn returns the key of the scope in which a success ends j's wait, or "" if there is none.
func (cj *claimedJobs) resumeOn(j *Job, lastCall bool) string {
	cj.mu.Lock()
	defer cj.mu.Unlock()

	failingSince := j.startedAt.Add(-j.TriedFor)
	scope := j.provider.breaker.ResumeOn(j.traits, failingSince, j.Resumed, lastCall)
	return j.provider.resumeKey(scope)
}

// takeIfWaiting takes a job out of its channel. It returns false if it has been started meanwhile.
func (cj *claimedJobs) takeIfWaiting(j *Job) bool {
	cj.mu.Lock()
	defer cj.mu.Unlock()

	if j.state != waiting {
		return false
	}

	j.channel.take(j)
	return true
}

// drop removes a job that never ran.
func (cj *claimedJobs) drop(j *Job) {
	cj.mu.Lock()
	if j.state == starting {
		cj.returnSlotLocked(j)
	}
	cj.forgetLocked(j)
	cj.mu.Unlock()
}

// expectsMore reports whether queued is a few successes whose channels have further calls in progress. They must leave enough
// capacity for the next claim.
func (cj *claimedJobs) expectsMore(queued []outcome) bool {
	cj.mu.Lock()
	defer cj.mu.Unlock()

	endsSoon := func(j *Job) bool { return !j.slow && !j.concluded.Load() }
	for i := range queued {
		if queued[i].kind != sent {
			return false
		}

		ch := queued[i].job.channel
		capacity := min(cj.batch.size-cj.slots.concurrency, ch.share.maxClaimed)
		if len(queued) >= min(maxGathered, capacity/3) || !slices.ContainsFunc(ch.slots, endsSoon) {
			return false
		}
	}
	return true
}

// removeRecorded forgets jobs whose outcomes are written. A job that is due again at once rewinds its partition.
func (cj *claimedJobs) removeRecorded(jobs []outcome) {
	cj.mu.Lock()
	for i := range jobs {
		o := &jobs[i]
		cj.forgetLocked(o.job)
		requeued := o.kind == released || o.kind == retried
		if requeued && o.decision.Delay == 0 {
			o.job.channel.rewind(o.job)
		}
	}
	cj.mu.Unlock()

	cj.wakeClaimer()
}

func (cj *claimedJobs) forgetLocked(j *Job) {
	if _, ok := cj.all[j]; !ok {
		return
	}

	delete(cj.all, j)
	cj.batch.jobs--
	cj.memory.detach(j)
	j.channel.detach(j)

	if j.grant != nil {
		j.channel.sync.keepGrant(j.grant)
	}
}

// overdueJobs lists running jobs that should have returned a while ago.
func (cj *claimedJobs) overdueJobs(now time.Time, grace func(*channelState) time.Duration) []*Job {
	return cj.pick(func(j *Job) bool {
		return j.state == running && j.overranLocked(now) > grace(j.channel)
	})
}

// abandon frees the slot of a hung call; callReturned must follow if the call ever returns. After too many hung calls,
// it removes and returns the channel's waiting jobs, whose leases would otherwise be renewed indefinitely.
func (cj *claimedJobs) abandon(j *Job) (waiting []*Job) {
	cj.mu.Lock()
	defer cj.mu.Unlock()

	cj.returnSlotLocked(j)
	j.countAbandonedCall(1)

	if j.channel.stuck() {
		return j.channel.takeAll()
	}
	return nil
}

func (cj *claimedJobs) callReturned(j *Job) {
	cj.mu.Lock()
	j.countAbandonedCall(-1)
	cj.mu.Unlock()
	cj.wakeClaimer()
}

// countAbandonedCall counts a call against its account if it has one, so that one tenant's server cannot stop the channel.
func (j *Job) countAbandonedCall(n int) {
	switch {
	case !j.leadsCall():
	case j.accountLoad != nil:
		j.accountLoad.abandoned += n
	default:
		j.channel.abandonedCalls += n
	}
}

func (cj *claimedJobs) countAbandoned(ch *channelState, n int) {
	cj.mu.Lock()
	ch.abandonedCalls += n
	cj.mu.Unlock()
	cj.wakeClaimer()
}

// drain prevents further starts and returns the numbers of waiting and active jobs.
func (cj *claimedJobs) drain() (waiting, active int) {
	cj.mu.Lock()
	defer cj.mu.Unlock()

	cj.draining = true
	for _, ch := range cj.channels {
		waiting += ch.waiting
	}

	if cj.slots.active == 0 {
		close(cj.idle)
	}
	if cj.handoffs == 0 {
		close(cj.handoffsDone)
	}
	return waiting, cj.slots.active
}

// takeWaiting removes and returns all waiting jobs.
func (cj *claimedJobs) takeWaiting() []*Job {
	cj.mu.Lock()
	defer cj.mu.Unlock()

	var jobs []*Job
	for _, ch := range cj.channels {
		jobs = append(jobs, ch.takeAll()...)
	}
	return jobs
}

// dropRunning abandons a running job at the end of a drain.
func (cj *claimedJobs) dropRunning(j *Job) {
	cj.mu.Lock()
	cj.returnSlotLocked(j)
	cj.forgetLocked(j)
	cj.mu.Unlock()
}

// pick returns the jobs that match choose, ordered by claim time. It calls choose with the lock held.
func (cj *claimedJobs) pick(choose func(*Job) bool) []*Job {
	cj.mu.Lock()
	defer cj.mu.Unlock()

	var jobs []*Job
	for j := range cj.all {
		if choose(j) {
			jobs = append(jobs, j)
		}
	}

	slices.SortFunc(jobs, func(a, b *Job) int { return a.leaseFrom.Compare(b.leaseFrom) })
	return jobs
}

// filter returns the given jobs that match ok. It calls ok with the lock held.
func (cj *claimedJobs) filter(jobs []*Job, ok func(j *Job) bool) []*Job {
	cj.mu.Lock()
	defer cj.mu.Unlock()

	var found []*Job
	for _, j := range jobs {
		if ok(j) {
			found = append(found, j)
		}
	}
	return found
}

// byPriorityAndDueTime sorts jobs in the order in which they should start.
func byPriorityAndDueTime(x, y *Job) int {
	return cmp.Or(
		cmp.Compare(y.Priority, x.Priority),
		x.NextAttemptAt.Compare(y.NextAttemptAt),
		bytes.Compare(x.ID[:], y.ID[:]),
	)
}

// anyActive reports whether anything runs or is about to.
func (cj *claimedJobs) anyActive() bool {
	cj.mu.Lock()
	defer cj.mu.Unlock()
	return cj.slots.active > 0
}

// runningJobs returns a snapshot of the running jobs.
func (cj *claimedJobs) runningJobs() []*Job {
	return cj.pick(func(j *Job) bool { return j.state == running })
}

// countByState counts the waiting, running and unrecorded jobs. Starting jobs count as waiting.
func (cj *claimedJobs) countByState() (waits, runs, unrecorded int) {
	cj.mu.Lock()
	defer cj.mu.Unlock()

	for j := range cj.all {
		switch j.state {
		case waiting, starting:
			waits++
		case running:
			runs++
		case ended:
			unrecorded++
		}
	}

	return waits, runs, unrecorded
}

// unscreenedJobs returns up to n waiting jobs that have not been checked against the rate limit. They keep waiting.
func (cj *claimedJobs) unscreenedJobs(n int) []*Job {
	if n <= 0 {
		return nil
	}

	var jobs []*Job

	cj.mu.Lock()
	for j := range cj.all {
		if j.state == waiting && !j.screened && j.admittedAt.IsZero() {
			jobs = append(jobs, j)
		}
	}
	cj.mu.Unlock()

	slices.SortFunc(jobs, byPriorityAndDueTime)
	return jobs[:min(n, len(jobs))]
}

// startingSoon returns up to n waiting jobs that can be admitted in advance. When deliveries take a few milliseconds,
// one admission per Concurrency jobs would be the bottleneck. An admission is valid for Job.admissionSlack, so the jobs
// must start within half of it.
func (cj *claimedJobs) startingSoon(n int, now time.Time) []*Job {
	within := func(ch *channelState) time.Duration {
		return cmp.Or(ch.slack, ratelimit.QuotaSlack) / 2
	}
	wanted := func(j *Job) bool {
		return j.admissionSlack() > 0 && j.admittedAt.IsZero() && !j.needsTenantAdmission(now)
	}
	return cj.waitingAhead(n, now, within, wanted)
}

// waitingAhead returns up to n wanted jobs that can be admitted early, and will start within a time at the current throughput.
func (cj *claimedJobs) waitingAhead(
	n int, now time.Time, within func(*channelState) time.Duration, wanted func(*Job) bool,
) []*Job {
	cj.mu.Lock()
	defer cj.mu.Unlock()

	var jobs []*Job
	for _, ch := range cj.channels {
		starts := int(int64(ch.deliveries.perWindow(now)) * int64(within(ch)) / int64(rateWindow))
		if starts < len(ch.slots) {
			continue // a single delivery takes longer
		}

		for p := high; p >= low; p-- {
			queues := ch.priorities[p].queues
			for i, q := range queues {
				if ch.targetOf(q.front(), now).Restricted {
					continue
				}

				perQueue := ceilDiv(starts, len(queues)-i)
				for _, j := range q.first(min(perQueue, n-len(jobs))) {
					starts--
					if wanted(j) && j.canAdmitEarlyLocked(now) {
						jobs = append(jobs, j)
					}
				}
			}
		}
	}

	slices.SortFunc(jobs, byPriorityAndDueTime) // only a recipient's first job across all channels is checked
	return jobs
}

// setAdmitted sets the rate limit slot of jobs, which may be waiting or already starting.
func (cj *claimedJobs) setAdmitted(jobs []*Job, slot time.Time) {
	cj.mu.Lock()
	defer cj.mu.Unlock()
	for _, j := range jobs {
		j.admittedAt = slot
	}
}
