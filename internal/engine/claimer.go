package engine

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/notifyq/notifyq/internal/base/timing"
	"github.com/notifyq/notifyq/internal/lease/orphan"
	"github.com/notifyq/notifyq/internal/store"
)

// claimer moves due jobs from the queue to claimedJobs.
//
// Each claim continues from a cursor, because before it lie the dead index entries of earlier claims, which cannot be removed
// while any snapshot is older than them. A job that commits late lands before the cursor, so a claim also starts from the
// beginning after one that came back short and at least every second, but for at most a tenth of the time.
// If that is slow, it starts from a lower bound instead; see lower_bounds.go.
type claimer struct {
	engine   *Engine
	queue    queue
	channels []*channelState
	alarm    timing.Alarm   // when jobs become due
	dueTimes chan time.Time // when deferred jobs become due; dropped when full, since polling finds them too
	woken    chan struct{}  // capacity 1; see Engine.Wake
	checking sync.WaitGroup // see checkInBackground

	resolving  sync.WaitGroup // see startHookCalls
	lookupWork sync.WaitGroup // see runLookups

	hasClaimed    bool
	cameBackShort bool      // the last claim returned fewer jobs than it asked for
	arrivedJobs   int       // the jobs that this round's claim found, if it came back short
	claimedAt     time.Time // when that claim began
	fullScan      timing.FullLook
	poll          pollState
	quiet         bool // the last claim found at most one job, and the last full scan was quick
	slowFullScan  bool
	nextTick      time.Time
	failures      int
	lagging       atomic.Bool // its claims fail, or cannot look behind the cursor soon
	retryAfter    time.Time
	skipLockUntil time.Time // until then, claims do not take the channel's lock
	dbTime        time.Time // the time of the last claim, by the database's clock
	localTime     time.Time // the same moment by this machine's clock
}

// queue is the part of the store that scheduling depends on. The simulator implements it in memory.
type queue interface {
	ClaimWithLock(
		ctx context.Context, pool *pgxpool.Pool, by store.Claimant, lanes ...store.Lane,
	) ([]store.Claimed, store.ClaimLock, error)
	Record(ctx context.Context, pool *pgxpool.Pool, batch *store.Batch) ([]uuid.UUID, error)
	ScanPartitions(
		ctx context.Context, pool *pgxpool.Pool, channel string, priority int16, lowerBound time.Time, from *store.Partition,
	) (store.PartitionScan, error)
	Candidates(ctx context.Context, pool *pgxpool.Pool, channel string, ranges []store.Range) ([]store.Candidate, error)
	SyncHolds(ctx context.Context, pool *pgxpool.Pool, channel string, c store.HoldChanges) ([]store.Hold, []store.ProbeGrant, error)
	ResumeJobs(ctx context.Context, pool *pgxpool.Pool, channel string, successes []store.Success) (int, error)
	Start(ctx context.Context, pool *pgxpool.Pool, jobs []store.Assignment, lease time.Duration) (store.Renewed, error)
	MarkHighInUse(ctx context.Context, pool *pgxpool.Pool, channel string) error
	ReserveStarts(ctx context.Context, pool *pgxpool.Pool, want store.Starts) (time.Duration, bool, error)
}

// skipLockFor is how long claims skip the channel's lock after a wait for it timed out. A worker that is frozen in the
// middle of a claim tends to stay frozen.
const skipLockFor = 30 * time.Second

// maxQueuedDueTimes is the capacity of claimer.dueTimes.
const maxQueuedDueTimes = 64

func newClaimer(e *Engine) *claimer {
	return &claimer{
		engine:        e,
		queue:         e.cfg.Store,
		channels:      slices.Clone(e.jobs.channels),
		cameBackShort: true,
		dueTimes:      make(chan time.Time, maxQueuedDueTimes),
		woken:         make(chan struct{}, 1),
	}
}

func (c *claimer) loop(ctx context.Context) {
	poll := poller{timer: time.NewTimer(0), at: time.Now()}
	wake := time.NewTimer(time.Hour)
	defer poll.timer.Stop()
	defer wake.Stop()
	defer c.checking.Wait()
	defer c.resolving.Wait()

	for {
		select {
		case <-ctx.Done():
		case <-c.engine.jobs.kick:
		case <-wake.C:
		case t := <-c.dueTimes:
			c.alarm.Set(t)
			continue
		case <-c.woken:
			poll.wake(time.Now(), c.engine.peer.AnswersFor())
			continue
		case <-poll.timer.C:
			c.beginPoll(poll.woken)
			poll.notePoll(timing.Jitter(c.engine.cfg.PollInterval, c.engine.cfg.Random()))
		case <-c.alarm.Ring():
			c.alarm.Rang(time.Now())
			c.engine.jobs.requestClaim()
		}

		if ctx.Err() != nil {
			return
		}

		at := c.runRound(ctx)
		c.tellPeers()

		at = c.engine.jobs.orWhenRateAllows(at, time.Now())
		if at.IsZero() {
			wake.Stop()
		} else {
			wake.Reset(time.Until(at))
		}

		// A lone job that was announced is no sign of a stream, and an empty claim costs most of a full one.
		lone := c.arrivedJobs == 1 && c.poll.announced && c.poll.sawBeginning
		if c.arrivedJobs > 0 && !lone {
			poll.expectMore(c.claimedAt, c.arrivedJobs)
		}
		c.arrivedJobs = 0
	}
}

// poller decides when to look for new jobs. Wake-ups only advance the next poll, so a stream of jobs is claimed in batches.
type poller struct {
	timer *time.Timer
	at    time.Time // when the timer fires
	pace  timing.Pace
	last  time.Time
	woken bool // since the last poll
}

// wake advances the next poll for a wake-up. A worker that answers for peers may poll as often as all of them together.
func (p *poller) wake(now time.Time, peers int) {
	p.woken = true
	p.advance(now)
	if peers > 0 {
		p.pollBy(p.last.Add(timing.PaceGap / time.Duration(peers+1)))
	}
}

// advance moves the next poll to t, or as close to it as the pace allows.
func (p *poller) advance(t time.Time) {
	if t.Before(p.pace.Next()) {
		t = p.pace.Next()
	}
	p.pollBy(t)
}

func (p *poller) pollBy(t time.Time) {
	if t.Before(p.at) {
		p.at = t
		p.timer.Reset(time.Until(t))
	}
}

// expectMore polls again soon after a claim has found new jobs, because SQL callers do not announce theirs. Above 1,000 jobs
// a second, it doubles the interval, which leaves more of a busy database to the producers.
func (p *poller) expectMore(claimed time.Time, jobs int) {
	gap := min(time.Duration(jobs)*time.Millisecond, 2*timing.PaceGap)
	if gap > timing.PaceGap {
		p.pace.Pause(claimed.Add(gap))
	}
	p.advance(claimed.Add(timing.PaceGap))
}

func (p *poller) notePoll(next time.Duration) {
	now := time.Now()
	p.last = now
	p.woken = false
	p.pace.Take(now)
	p.at = now.Add(next)
	p.timer.Reset(next)
}

// runRound does the work that is due, with at most one claim. It returns when it has more to do, or zero if only a wake-up
// can bring new work.
func (c *claimer) runRound(ctx context.Context) time.Time {
	now := time.Now()
	tick := !now.Before(c.nextTick)
	if tick {
		c.nextTick = now.Add(timing.Jitter(tickEvery, c.engine.cfg.Random()))
		c.engine.releaseSurplus(c.engine.jobs.tick(now))
	}

	c.engine.startRunners()
	if now.Before(c.retryAfter) {
		c.alarm.Set(c.retryAfter)
	} else if err := c.step(ctx, tick); err != nil {
		c.noteFailure(err)
	}

	now = time.Now()
	c.engine.startRunners()
	c.runLookups(ctx)

	if c.failures == 0 {
		c.engine.counts.polledAt.Store(&now)
	}

	at, ticking := c.engine.jobs.nextWake(now)
	if ticking && (at.IsZero() || c.nextTick.Before(at)) {
		return c.nextTick
	}
	return at
}

// step brings the channels' state up to date, and then makes at most one claim.
func (c *claimer) step(ctx context.Context, tick bool) error {
	for _, scan := range c.engine.jobs.partitionScansDue(time.Now()) {
		if err := c.scanPartitions(ctx, scan); err != nil {
			return err
		}
	}

	for _, ch := range c.channels {
		if tick && ctx.Err() == nil {
			c.syncChannel(ctx, ch)
		}
		if (tick || c.poll.beginsForPeers()) && ctx.Err() == nil {
			if err := c.refreshLimits(ctx, ch); err != nil {
				c.engine.log.Warn("worker.gate_failed", "jobs", 0, "error", store.Describe(err))
			}
		}

		if err := c.probeAgain(ctx, ch); err != nil {
			return err
		}
		if err := c.reserveStarts(ctx, ch); err != nil {
			return err
		}
	}

	return c.claimDue(ctx)
}

// claimDue plans and makes one claim, and passes its jobs through the pre-send checks to their channels.
func (c *claimer) claimDue(ctx context.Context) error {
	now := time.Now()
	fullScan := c.fullScan.Due(now, c.cameBackShort) || c.scansEarly(now)
	plans := c.engine.jobs.plan(now, fullScan)
	c.planNotices(plans, fullScan)
	if len(plans) == 0 {
		return nil
	}

	jobs, lock, err := c.claim(ctx, plans, fullScan)
	if err != nil {
		c.quiet = false
		c.engine.jobs.claimFailed(plans)
		return err
	}
	c.noteSuccess()

	if lock.NoticesDue {
		c.engine.cfg.Notices(true)
	}

	c.checking.Wait() // the jobs of the previous claim go first

	// The background check is deferred, because addClaimed must first set the jobs aside for it.
	if mayCheckInBackground(plans, jobs) {
		defer c.checkInBackground(ctx, jobs)
	} else {
		c.engine.runChecks(ctx, jobs)
	}

	surplus, filled := c.engine.jobs.addClaimed(plans, jobs, lock, time.Now())
	c.startHookCalls(ctx)

	c.poll.claimed = true
	c.poll.sawBeginning = c.poll.sawBeginning || fullScan
	c.quiet = !filled && len(jobs) <= 1 && !c.slowFullScan
	c.cameBackShort = !filled
	if c.cameBackShort && len(jobs) > 0 {
		c.arrivedJobs = len(jobs)
		c.claimedAt = now
	} else if c.cameBackShort && !fullScan {
		c.alarm.Set(c.fullScan.Next()) // a full scan finds jobs that were committed behind the cursor
	}

	c.engine.releaseSurplus(surplus)
	c.engine.jobs.wakeClaimer()
	return nil
}

// planNotices makes a full scan look for notice requests too, so that an idle worker needs no further round trip. Other claims do
// not, because the look can be as slow as a full scan. A poll that begins without one leaves the look to Config.Notices.
func (c *claimer) planNotices(plans []channelPlan, fullScan bool) {
	switch {
	case c.engine.cfg.Notices == nil:
	case fullScan && len(plans) > 0:
		plans[0].Notices = true
	case c.poll.rounds == 0:
		c.engine.cfg.Notices(false)
	}
}

func (c *claimer) scanPartitions(ctx context.Context, scan partitionScan) error {
	ctx, cancel := c.engine.callContext(ctx)
	defer cancel()

	sent := time.Now()
	found, err := c.queue.ScanPartitions(ctx, c.engine.cfg.Pool, scan.channel.Channel, int16(scan.priority), scan.lowerBound, scan.from)
	if err != nil {
		// Claim in order of due time instead, so that a scan that always times out does not stop all claims.
		found = store.PartitionScan{}
	} else if len(found.Partitions) > 0 && c.engine.jobs.restricted(scan.channel) {
		c.noteSuccess() // there may be nothing to claim for a long time
	}

	if !scan.lowerBound.IsZero() {
		signal(c.engine.searchLowerBounds)
	}

	c.engine.jobs.applyPartitionScan(scan, found, sent, time.Now())
	return err
}

func (c *claimer) noteSuccess() {
	if c.failures > 0 {
		c.failures = 0
		c.engine.log.Info("worker.poll_recovered")
	}
}

func (c *claimer) noteFailure(err error) {
	c.failures++
	wait := timing.Backoff(c.failures, c.engine.cfg.Random())
	c.retryAfter = time.Now().Add(wait)
	c.alarm.Set(c.retryAfter)
	c.engine.failures.add(time.Now(), wait)
	c.engine.log.Warn("worker.poll_failed", "error", store.Describe(err), "retryInMs", wait.Milliseconds())
}

func (c *claimer) claim(ctx context.Context, plans []channelPlan, fullScan bool) ([]*Job, store.ClaimLock, error) {
	lanes := make([]store.Lane, len(plans))
	for i := range plans {
		lanes[i] = plans[i].Lane
	}

	ctx, cancel := c.engine.callContext(ctx)
	defer cancel()

	claimant := store.Claimant{Worker: c.engine.cfg.ID, Token: uuid.New(), Lease: c.engine.cfg.Lease}
	sent := time.Now()
	rows, lock, err := c.claimWithLock(ctx, claimant, lanes)
	c.recordScan(sent.Add(lock.Waited), fullScan, err)
	if err != nil {
		c.engine.orphans.Failed(orphan.Claim{Token: claimant.Token, Sent: sent}, err)
		return nil, lock, err
	}

	if lock.MetDangling {
		signal(c.engine.metDangling)
	}

	c.noteScan(fullScan, time.Since(sent)-lock.Waited, len(rows))
	c.engine.counts.claimed.Add(int64(len(rows)))
	jobs := newJobs(rows, claimant, sent)

	// The lock was granted at a time that both clocks know, which gives the offset between them.
	if !lock.At.IsZero() {
		c.dbTime = lock.At
		c.localTime = sent.Add(lock.Waited)
		c.engine.clockOffset.Store(int64(c.dbTime.Sub(c.localTime)))
	}

	for _, j := range jobs {
		j.unresolved = j.User != "" && c.engine.cfg.Hooks().Has(j.Hooks())
		j.dueFor = startDelay(c.dbTime.Sub(j.NextAttemptAt), j.claimedAt.Sub(c.localTime))
	}

	slices.SortFunc(jobs, byPriorityAndDueTime)
	return jobs, lock, nil
}

// recordScan does not count the duration of the first claim, which also connects and prepares statements. When many replicas start
// together, that would keep each from a full scan for seconds.
func (c *claimer) recordScan(began time.Time, fullScan bool, err error) {
	if err == nil && !c.hasClaimed {
		c.hasClaimed = true
		began = time.Now()
	}
	c.fullScan.Record(began, fullScan, err)
}

// claimWithLock claims under the channels' locks, or without them if they stay taken.
func (c *claimer) claimWithLock(ctx context.Context, by store.Claimant, lanes []store.Lane) ([]store.Claimed, store.ClaimLock, error) {
	began := time.Now()
	if !began.Before(c.skipLockUntil) {
		rows, lock, err := c.queue.ClaimWithLock(ctx, c.engine.cfg.Pool, by, lanes...)
		if !store.IsBusy(err) {
			return rows, lock, err
		}
		c.skipLockUntil = time.Now().Add(skipLockFor)
		c.engine.log.Warn("worker.claim_turn_timeout", "turnlessMs", skipLockFor.Milliseconds())
	}

	lock := store.ClaimLock{Waited: time.Since(began)}
	rows, metDangling, err := c.engine.cfg.Store.Claim(ctx, c.engine.cfg.Pool, by, lanes...)
	lock.MetDangling = metDangling
	return rows, lock, err
}
