package engine

import (
	"bytes"
	"cmp"
	"slices"
	"sync"
	"time"

	"github.com/google/uuid"

	"github.com/notifyq/notifyq/internal/base/timing"
	"github.com/notifyq/notifyq/internal/store"
)

// board holds every claimed job and decides which may be claimed and started next. How channels share it is in share.go.
type board struct {
	mu          sync.Mutex
	lanes       []*lane
	byChannel   map[string]*lane
	concurrency int
	batch       int
	bounds      bounds // of the batch
	poll        time.Duration
	fifo        bool // run in the order of claims, not of priority: with a share for low priorities that was decided there
	draining    bool
	stalled     bool // outcomes can't be written: nothing more is claimed
	outlasting  bool // a lane's deliveries may outlast their leases
	random      func() float64

	active int // starting and running
	jobs   map[*Job]struct{}
	kick   chan struct{} // holds one signal: the claimer should look
	busy   chan struct{} // holds one signal: something runs
	idle   chan struct{} // closed when the board drains and nothing runs any more

	promised int           // room kept for handoffs and for the claim under way
	handoffs int           // that have not ended
	settled  chan struct{} // closed when the board drains and no handoff is under way
}

// lane is one channel's part of the board.
type lane struct {
	LaneConfig
	share     share
	slack     time.Duration // how much later than it is counted a delivery may start; 0: no rate limit is to be asked
	needLease time.Duration // see leaseToStart
	margin    time.Duration // see startMargin
	clock     *timing.Clock

	ready      [4]fifo // by priority; 0 if the board is fifo
	waiting    int
	active     int
	held       held // where the batch follows the pace
	claimed    int  // on the board, or promised
	abandoned  int  // calls that were given up and have not returned
	more       bool // there may be due jobs
	claiming   int  // room kept for the claim under way
	handedOff  int  // room kept for handoffs
	filled     bool // the last claim got all it asked for
	lastClaim  time.Time
	refilled   bool // jobs were handed to it since
	deliveries rateCounter
	credit     float64 // of LowShare: rows that low priorities may take first
	lowTurn    bool
	pace       pacer
	doubts     doubts
	marks      [4]store.Mark
	markedAt   [4]time.Time // the turns of the claims that made them, by the database's clock
	tallies    tallies      // not guarded by the board's lock
}

// abandonedLimit is how many calls of a channel may be lost in a provider that ignores its context before the channel
// is left alone: each holds a goroutine and whatever the provider holds.
func (l *lane) abandonedLimit() int { return 4 * l.share.runMost }

func newBoard(cfg Config) *board {
	b := &board{
		byChannel:   make(map[string]*lane),
		concurrency: cfg.Concurrency,
		batch:       cfg.BatchSize,
		bounds:      bounds{least: cfg.BatchSize, most: cfg.BatchMost},
		poll:        cfg.PollInterval,
		fifo:        cfg.LowShare > 0,
		random:      cfg.Random,
		jobs:        make(map[*Job]struct{}),
		kick:        make(chan struct{}, 1),
		busy:        make(chan struct{}, 1),
		idle:        make(chan struct{}),
		settled:     make(chan struct{}),
	}
	for _, lc := range cfg.Lanes {
		l := &lane{
			slack:      slackOf(cfg.Limits, lc.Channel),
			LaneConfig: lc,
			share:      newShare(cfg, lc),
			needLease:  leaseToStart(cfg.Lease, lc),
			margin:     startMargin(cfg.Lease, lc),
			clock:      cfg.Clock,
			more:       true,
			pace:       pacer{most: lc.RatePerSecond, shared: lc.RateShared},
			doubts:     doubts{pauses: cfg.Pauses, off: cfg.DisableBreaker},
		}
		b.lanes = append(b.lanes, l)
		b.byChannel[lc.Channel] = l
		b.outlasting = b.outlasting || lc.Outlasts
	}
	return b
}

// wantMore notes that there may be due jobs in every channel.
func (b *board) wantMore() {
	b.mu.Lock()
	for _, l := range b.lanes {
		l.more = true
	}
	b.mu.Unlock()
	b.nudge()
}

func (b *board) nudge() {
	select {
	case b.kick <- struct{}{}:
	default:
	}
}

// add takes over claimed jobs, in the order in which they are to run. It returns those whose channel was shut while they were
// being claimed.
func (b *board) add(jobs []*Job, now time.Time) (shutOut []*Job) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.addLocked(jobs, now)
}

func (b *board) addLocked(jobs []*Job, now time.Time) (shutOut []*Job) {
	for _, j := range jobs {
		l := b.byChannel[j.Channel]
		j.lane = l
		b.jobs[j] = struct{}{}
		l.claimed++
		if l.shut(now) {
			j.state = ended
			shutOut = append(shutOut, j)
			continue
		}
		b.queue(j)
	}
	return shutOut
}

// queue puts j behind what waits in its lane with the same priority.
func (b *board) queue(j *Job) {
	j.state = waiting
	p := int(j.Priority)
	if b.fifo {
		p = 0
	}
	j.lane.ready[p].push(j)
	j.lane.waiting++
}

// next takes the job to start now, if there is one and a permit for it. direct tells that it need not go through the
// starter.
func (b *board) next(now time.Time) (j *Job, direct bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.pop(now)
}

func (b *board) pop(now time.Time) (j *Job, direct bool) {
	if b.draining || b.active >= b.concurrency {
		return nil, false
	}
	var best *lane
	bestPriority := -1
	for _, l := range b.lanes {
		if p := l.top(); p > bestPriority && l.mayStart(now) && b.permitFor(l) {
			best, bestPriority = l, p
		}
	}
	if best == nil {
		return nil, false
	}
	j = best.ready[bestPriority].pop()
	best.waiting--
	best.active++
	if b.active++; b.active == 1 {
		select {
		case b.busy <- struct{}{}:
		default:
		}
	}
	best.pace.take(now)
	best.doubts.began(now, b.random)
	j.state = starting
	if direct = !j.needsStarter(now); direct {
		j.begin(now)
	}
	// Lanes of equal priority take turns.
	if i := slices.Index(b.lanes, best); len(b.lanes) > 1 {
		b.lanes = append(slices.Delete(b.lanes, i, i+1), best)
	}
	return j, direct
}

func (l *lane) mayStart(now time.Time) bool {
	return !l.shut(now) && l.pace.ready(now)
}

// shut tells that nothing is claimed for l or started: its provider has lost too many calls, or is left alone.
func (l *lane) shut(now time.Time) bool {
	return l.abandoned >= l.abandonedLimit() || l.doubts.stopped(now)
}

// top is the highest priority that waits in l, or -1.
func (l *lane) top() int {
	for p := len(l.ready) - 1; p >= 0; p-- {
		if l.ready[p].len() > 0 {
			return p
		}
	}
	return -1
}

// begin lets a job run that the starter has cleared.
func (b *board) begin(j *Job, now time.Time) {
	b.mu.Lock()
	j.begin(now)
	b.mu.Unlock()
}

// finish gives back the permit of j, which stays on the board until it is recorded, and takes the next job.
func (b *board) finish(j *Job, now time.Time) (next *Job, direct bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.returnPermit(j)
	j.lane.deliveries.add(now)
	return b.pop(now)
}

// finishStarting gives back the permit of a job that has not started; it stays on the board until its release is written.
func (b *board) finishStarting(j *Job) {
	b.mu.Lock()
	b.returnPermit(j)
	j.lane.pace.giveBack()
	b.mu.Unlock()
}

// overdue lists running jobs that should have returned a while ago.
func (b *board) overdue(now time.Time, grace func(*lane) time.Duration) []*Job {
	return b.pick(func(j *Job) bool {
		return j.state == running && j.overran(now) > grace(j.lane)
	})
}

// drop takes a job off the board that never ran.
func (b *board) drop(j *Job) {
	b.mu.Lock()
	if j.state == starting {
		b.returnPermit(j)
		j.lane.pace.giveBack()
	}
	b.forget(j)
	b.mu.Unlock()
}

func (b *board) returnPermit(j *Job) {
	j.state = ended
	j.lane.active--
	b.active--
	if b.draining && b.active == 0 {
		close(b.idle)
	}
}

// abandon gives back the permit of a call that does not return; callReturned tells that it did after all. Once too many are lost, the lane is
// emptied: what waits there would wait for as long as they do, with its lease renewed.
func (b *board) abandon(j *Job) (waiting []*Job) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.returnPermit(j)
	j.lane.abandoned++
	if j.lane.abandoned >= j.lane.abandonedLimit() {
		return j.lane.empty()
	}
	return nil
}

func (b *board) callReturned(j *Job) {
	b.mu.Lock()
	j.lane.abandoned--
	b.mu.Unlock()
	b.nudge()
}

// giveUp forgets a running job at the end of a drain.
func (b *board) giveUp(j *Job) {
	b.mu.Lock()
	b.returnPermit(j)
	b.forget(j)
	b.mu.Unlock()
}

// recorded takes jobs off the board.
func (b *board) recorded(jobs []outcome) {
	b.mu.Lock()
	for i := range jobs {
		b.forget(jobs[i].job)
	}
	b.mu.Unlock()
	b.nudge()
}

func (b *board) forget(j *Job) {
	if _, ok := b.jobs[j]; ok {
		delete(b.jobs, j)
		j.lane.claimed--
	}
}

// stall stops or resumes claiming while outcomes can't be written.
func (b *board) stall(on bool) {
	b.mu.Lock()
	b.stalled = on
	b.mu.Unlock()
	if !on {
		b.nudge()
	}
}

// drain stops every start and tells what is on the board.
func (b *board) drain() (waiting, active int) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.draining = true
	for _, l := range b.lanes {
		waiting += l.waiting
	}
	if b.active == 0 {
		close(b.idle)
	}
	if b.handoffs == 0 {
		close(b.settled)
	}
	return waiting, b.active
}

// takeWaiting empties the lanes.
func (b *board) takeWaiting() []*Job {
	b.mu.Lock()
	defer b.mu.Unlock()
	var jobs []*Job
	for _, l := range b.lanes {
		jobs = append(jobs, l.empty()...)
	}
	return jobs
}

func (l *lane) empty() (jobs []*Job) {
	for p := range l.ready {
		for l.ready[p].len() > 0 {
			j := l.ready[p].pop()
			j.state = ended
			l.waiting--
			jobs = append(jobs, j)
		}
	}
	return jobs
}

// anyActive tells whether anything runs or is about to.
func (b *board) anyActive() bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.active > 0
}

// runningJobs is a copy.
func (b *board) runningJobs() []*Job {
	return b.pick(func(j *Job) bool { return j.state == running })
}

// pick copies the jobs that choose wants, by age of their claim.
func (b *board) pick(choose func(*Job) bool) []*Job {
	b.mu.Lock()
	defer b.mu.Unlock()
	var jobs []*Job
	for j := range b.jobs {
		if choose(j) {
			jobs = append(jobs, j)
		}
	}
	slices.SortFunc(jobs, func(a, b *Job) int { return a.leaseFrom.Compare(b.leaseFrom) })
	return jobs
}

// order is how jobs are to run: by priority, then by due time.
func (b *board) order(x, y *Job) int {
	byPriority := cmp.Compare(y.Priority, x.Priority)
	if b.fifo {
		byPriority = 0
	}
	return cmp.Or(byPriority, x.NextAttemptAt.Compare(y.NextAttemptAt), bytes.Compare(x.ID[:], y.ID[:]))
}

// unscreened takes nothing off the board: it lists up to n waiting jobs that the rate limit has not been asked about.
func (b *board) unscreened(n int) []*Job {
	if n <= 0 {
		return nil
	}
	jobs := b.pick(func(j *Job) bool { return j.state == waiting && !j.screened && j.admittedAt.IsZero() })
	slices.SortFunc(jobs, b.order)
	return jobs[:min(n, len(jobs))]
}

// withdraw takes a waiting job out of its lane; it tells false if it has been started meanwhile.
func (b *board) withdraw(j *Job) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	if j.state != waiting {
		return false
	}
	for p := range j.lane.ready {
		if j.lane.ready[p].remove(j) {
			j.lane.waiting--
			j.state = ended
			return true
		}
	}
	return false
}

// renewed notes the new leases of jobs, and after how long each one expires.
func (b *board) renewed(jobs []*Job, expireAfter []time.Duration, from time.Time, d time.Duration) {
	b.mu.Lock()
	for i, j := range jobs {
		j.leaseFrom, j.leaseFor, j.expiresAfter = from, d, expireAfter[i]
	}
	b.mu.Unlock()
}

// uncertain lists those of jobs about which the database has to be asked before they start.
func (b *board) uncertain(jobs []*Job, now time.Time) []*Job {
	return b.filter(jobs, func(j *Job) bool { return j.uncertain(now) })
}

// expired lists those of jobs that have expired, as the database has told.
func (b *board) expired(jobs []*Job) []*Job {
	return b.filter(jobs, func(j *Job) bool { return j.expiresAfter < 0 })
}

func (b *board) filter(jobs []*Job, ok func(j *Job) bool) (found []*Job) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, j := range jobs {
		if ok(j) {
			found = append(found, j)
		}
	}
	return found
}

// verdict is what the end of a call says of the provider.
type verdict struct {
	doubted   bool          // it is to blame, and not the job
	pause     time.Duration // for how long it is left alone, if that is news
	first     bool          // and it was well before
	recovered bool
	waiting   []*Job // to be handed back
}

// judge notes how the call for j ended.
func (b *board) judge(j *Job, r Result, now time.Time, random float64) (v verdict) {
	b.mu.Lock()
	defer b.mu.Unlock()
	l := j.lane
	if r.Class == ClassSent {
		l.pace.accepted(now)
		v.recovered = l.doubts.succeeded(j.startedAt, now, l.active, l.share.runMost)
		l.more = l.more || v.recovered
		return v
	}
	if r.AsksForLess {
		l.pace.refused(now)
	}
	ownFault, pause := l.doubts.failed(j, r, now, random)
	if ownFault {
		return v
	}
	return verdict{doubted: true, pause: pause, first: l.doubts.paused == 1, waiting: l.empty()}
}

// nextPause is when the next pause of a channel ends, and nextPace when the next waiting job may start by its channel's
// pace; zero if there is none.
func (b *board) nextPause(now time.Time) time.Time {
	return b.soonest(now, func(l *lane) time.Time { return l.doubts.until })
}

func (b *board) nextPace(now time.Time) time.Time {
	return b.soonest(now, func(l *lane) time.Time {
		if l.waiting == 0 || l.shut(now) {
			return time.Time{}
		}
		return l.pace.nextStart()
	})
}

func (b *board) soonest(now time.Time, of func(*lane) time.Time) (at time.Time) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, l := range b.lanes {
		if t := of(l); t.After(now) && (at.IsZero() || t.Before(at)) {
			at = t
		}
	}
	return at
}

// ids lists the ids of jobs.
func ids(jobs []*Job) []uuid.UUID {
	out := make([]uuid.UUID, len(jobs))
	for i, j := range jobs {
		out[i] = j.ID
	}
	return out
}
