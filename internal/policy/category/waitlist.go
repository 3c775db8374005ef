package category

import (
	"context"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/google/uuid"

	"github.com/notifyq/notifyq/internal/maintenance"
	"github.com/notifyq/notifyq/internal/policy/presend"
	"github.com/notifyq/notifyq/internal/policy/ratelimit"
	"github.com/notifyq/notifyq/internal/store"
)

// A job that a limit refuses is due at the limit's next opening. If 5,000 jobs waited like that, each opening would claim
// them all. Only the oldest two batches therefore stay due, and the others move to a waitlist. When the first job of the
// latest batch has gone, the next batch is released.
//
// A waitlist only decides when jobs are claimed. Admission alone enforces the limit.

const (
	// refillLead is how long before an opening the jobs ahead of a waitlist are checked, in case they were cancelled. A batch
	// also fills the openings of that long.
	refillLead = 2 * time.Second
	spareJobs  = 8 // added to the size of each batch
	// skipBatch replaces a small batch after a job left without a slot, because its neighbors may be stopped too.
	skipBatch = 250
	// A waitlist is checked less often while the jobs ahead of it stay due, for example in a paused channel.
	minCheckGap = 100 * time.Millisecond
	maxCheckGap = 10 * time.Second
	// joinWithin is the delay of a job that must not overtake a waitlist. The task moves it to the waitlist meanwhile.
	joinWithin = 2 * scanEvery
	// minWaitlistLife also spreads the ends of waitlists, so that few share one.
	minWaitlistLife = time.Hour
	maxWaitlistLife = 365 * 24 * time.Hour

	waitlistsPerStep = 50
	// maxNoted bounds the memory of refusals. A forgotten job is noted again at the next opening.
	maxNoted = 100_000
)

// refusals collects the jobs that limits have refused in this worker. A job is noted only after its wait is stored, because a
// claimed job cannot join a waitlist.
type refusals struct {
	mu        sync.Mutex
	byOpening map[openingKey]*refusedJobs
	latest    map[uuid.UUID]openingKey // the latest opening of each waitlist
	noted     int
}

type openingKey struct {
	waitlist  uuid.UUID
	at        int64 // in microseconds
	fromCheck bool  // keepOrder noted it, so it has no front
}

// refusedJobs is the jobs that wait for one opening.
type refusedJobs struct {
	store.WaitlistJobs             // IDs are the jobs behind front
	front              []uuid.UUID // the oldest two batches, in order
	total              int
	quota              *ratelimit.Quota
	notedAt            time.Time
	changed            bool // the entry has changed since the last call of take
}

func (r *refusedJobs) inFront(job uuid.UUID) bool {
	_, found := slices.BinarySearchFunc(r.front, job, compareIDs)
	return found
}

// canWaitlist excludes the jobs that must be checked at every opening. A fallback derives its due time from its primary's. A
// job with an assigned provider can be held while its neighbors are not, or the reverse.
func canWaitlist(j *store.Claimed) bool {
	_, routing := store.SplitSubqueue(j.Subqueue)
	return j.FallbackID == uuid.Nil && j.FallbackFor == uuid.Nil && routing.Provider == ""
}

// note implements ratelimit.Quota.Refused.
func (r *refusals) note(quota *ratelimit.Quota, j *store.Claimed, now, until time.Time) {
	if !canWaitlist(j) {
		return
	}

	key := openingKey{waitlist: store.WaitlistKey(j), at: until.UnixMicro()}

	r.mu.Lock()
	defer r.mu.Unlock()

	// An opening moves when a slot is taken again, for example after a slow admission. The jobs that wait for its earlier time
	// are still ahead of j, unless that time has come or they are being refused again.
	last := r.latest[key.waitlist]
	ahead := r.byOpening[last]
	stillWaiting := ahead != nil && last.at > now.UnixMicro() && ahead.WaitsFor == quota.WaitsFor
	if stillWaiting && !ahead.inFront(j.ID) {
		key = last
	}

	jobs := r.countJob(key, quota, j)
	r.latest[key.waitlist] = key

	if i, known := slices.BinarySearchFunc(jobs.front, j.ID, compareIDs); !known {
		jobs.front = slices.Insert(jobs.front, i, j.ID)
	}

	// Only the oldest two batches stay due. If the front is now too long, its newest job joins the waitlist.
	if size := 2 * jobs.Batch; len(jobs.front) > size {
		jobs.IDs = append(jobs.IDs, jobs.front[size])
		jobs.front = jobs.front[:size]
		jobs.First = jobs.front[jobs.Batch]
		jobs.Last = jobs.front[size-1]
		jobs.changed = true
	}
}

// checkSoon makes the next step check a job's waitlist, and add the jobs in joining to it.
func (r *refusals) checkSoon(waitlist uuid.UUID, now time.Time, j *presend.Job, joining ...uuid.UUID) {
	r.mu.Lock()
	defer r.mu.Unlock()

	key := openingKey{
		waitlist:  waitlist,
		at:        now.Truncate(idleEvery).UnixMicro(),
		fromCheck: true,
	}

	jobs := r.countJob(key, j.Quota, j.Claimed)
	jobs.First = uuid.Max
	jobs.IDs = append(jobs.IDs, joining...)
	jobs.changed = true
}

// countJob counts a job under its opening. The caller holds r.mu.
func (r *refusals) countJob(key openingKey, quota *ratelimit.Quota, j *store.Claimed) *refusedJobs {
	r.noted++
	if r.byOpening == nil || r.noted > maxNoted {
		r.byOpening = make(map[openingKey]*refusedJobs)
		r.latest = make(map[uuid.UUID]openingKey)
		r.noted = 1
	}

	jobs := r.byOpening[key]
	if jobs == nil {
		jobs = &refusedJobs{quota: quota}
		jobs.Waitlist = store.Waitlist{
			Key:      key.waitlist,
			Channel:  j.Channel,
			Priority: j.Priority,
			Batch:    quota.MostWithin(refillLead) + spareJobs,
		}
		r.byOpening[key] = jobs
	}

	jobs.WaitsFor = quota.WaitsFor
	jobs.notedAt = time.Now()
	jobs.total++
	return jobs
}

func compareIDs(a, b uuid.UUID) int { return slices.Compare(a[:], b[:]) }

// take returns jobs that belong on waitlists, sorted by key, and forgets the openings without recent refusals.
func (r *refusals) take() []store.WaitlistJobs {
	r.mu.Lock()
	defer r.mu.Unlock()

	r.noted = 0
	var all []store.WaitlistJobs
	for key, jobs := range r.byOpening {
		switch {
		case jobs.changed && len(all) < waitlistsPerStep:
			// The remaining jobs are claimed once more at the end. By then as many have been sent, so the cost of each is constant.
			life := jobs.quota.TimeFor(jobs.total, maxWaitlistLife) + minWaitlistLife + rand.N(minWaitlistLife)
			jobs.End = time.UnixMicro(key.at).Add(life)
			all = append(all, jobs.WaitlistJobs)
			jobs.IDs = nil
			jobs.changed = false
		case !jobs.changed && time.Since(jobs.notedAt) > idleEvery:
			delete(r.byOpening, key)
			if r.latest[key.waitlist] == key {
				delete(r.latest, key.waitlist)
			}
			continue
		}

		r.noted += len(jobs.front) + len(jobs.IDs)
	}

	slices.SortFunc(all, func(a, b store.WaitlistJobs) int { return compareIDs(a.Key, b.Key) })
	return all
}

// keepOrder defers the jobs that would overtake an older job on their waitlist. A slot is free for them if the jobs ahead of the
// waitlist have just been cancelled or stopped.
func (c *Check) keepOrder(ctx context.Context, now time.Time, jobs []*presend.Job) error {
	if c.DisableWaitlists || !c.waitlistDueSoon.Load() {
		return nil
	}

	var candidates []*presend.Job
	var keys []uuid.UUID
	for _, j := range jobs {
		// A retry or a digest already has a slot, and a digest's item collects the older items.
		if j.AttemptCount > 1 || j.DigestSize != 0 || j.DigestWindow != 0 {
			continue
		}

		if j.Action == presend.Pass && j.Quota != nil && canWaitlist(j.Claimed) {
			candidates = append(candidates, j)
			keys = append(keys, store.WaitlistKey(j.Claimed))
		}
	}

	if len(keys) == 0 {
		return nil
	}

	oldest, err := c.Store.OldestWaitlisted(ctx, c.Pool, slices.Compact(slices.Clone(keys)), maxCheckGap)
	if err != nil {
		return err
	}

	for i, j := range candidates {
		id, ok := oldest[keys[i]]
		if !ok {
			continue
		}

		switch {
		case compareIDs(id, j.ID) < 0:
			passed := *j
			join := func() { c.refusals.checkSoon(keys[i], now, &passed, passed.ID) }
			j.Verdict = presend.Verdict{
				Action:   presend.Wait,
				Reason:   j.Quota.WaitsFor,
				Delay:    joinWithin,
				Recorded: join,
			}
		case now.Sub(j.NextAttemptAt) > refillLead: // a pause has ended, during which the checks became rare
			c.refusals.checkSoon(keys[i], now, j)
		}
	}

	return nil
}

// updateWaitlists adds the noted jobs to their waitlists, and checks the waitlists that are due. It returns the number of
// released jobs, and the time until it has more work.
func (c *Check) updateWaitlists(ctx context.Context, db maintenance.Database) (released int, next time.Duration, err error) {
	joining := c.refusals.take()
	if len(joining) > 0 {
		if err := db.Store.AddToWaitlists(ctx, db.Pool, joining); err != nil {
			return 0, 0, err
		}
	}

	next, exists, err := db.Store.NextWaitlistCheck(ctx, db.Pool)
	if err != nil {
		return 0, 0, err
	}

	c.waitlistDueSoon.Store(exists && next <= maxCheckGap)
	if !exists {
		return 0, maintenance.Idle, nil
	}

	var due []store.DueWaitlist
	if next <= 0 {
		due, err = db.Store.DueWaitlists(ctx, db.Pool, waitlistsPerStep)
		if err != nil {
			return 0, 0, err
		}
	}

	if len(due) > 0 {
		refills := make([]store.Refill, len(due))
		for i := range due {
			refills[i] = refillOf(&due[i])
		}

		released, err = db.Store.RefillFromWaitlists(ctx, db.Pool, refills)
		if err != nil {
			return released, 0, err
		}

		next, _, err = db.Store.NextWaitlistCheck(ctx, db.Pool)
		if err != nil {
			return released, 0, err
		}
	}

	switch {
	case max(len(joining), len(due)) == waitlistsPerStep:
		next = scanEvery / 100
	case next <= 0: // another check is due already, or none is left
		next = minCheckGap
	}
	return released, next, nil
}

// refillOf decides how many jobs a waitlist releases, and when it is checked again.
func refillOf(waitlist *store.DueWaitlist) store.Refill {
	refill := store.Refill{DueWaitlist: waitlist, Due: waitlist.Now}
	switch {
	case !waitlist.End.After(waitlist.Now): // its jobs are due anyway
		refill.NextCheck = waitlist.Now.Add(maxCheckGap)
	case waitlist.FirstDue.Sub(waitlist.Now) > refillLead+scanEvery:
		refill.NextCheck = waitlist.FirstDue.Add(-refillLead)
	case waitlist.FirstDue.Sub(waitlist.Now) > refillLead*3/4: // the jobs ahead can be cancelled until the opening
		refill.NextCheck = waitlist.FirstDue
	case waitlist.FirstDue.After(waitlist.Now): // the limit opens too often to check at every opening
		refill.NextCheck = waitlist.Now.Add(scanEvery)
	case !waitlist.FirstDue.IsZero():
		// The jobs ahead are due but have not left. The longer that lasts, the less often they are checked.
		overdue := waitlist.Now.Sub(waitlist.FirstDue)
		gap := min(max(overdue/4, minCheckGap), maxCheckGap)
		refill.NextCheck = waitlist.Now.Add(gap)
	case waitlist.FirstUsedSlot:
		// The latest batch has begun to use the limit, so release the next.
		refill.Jobs = waitlist.Batch
		refill.NextCheck = waitlist.Now.Add(scanEvery)
	default:
		// The first job left without using the limit; see skipBatch.
		refill.Jobs = max(waitlist.Batch, skipBatch)
		refill.NextCheck = waitlist.Now.Add(minCheckGap)
	}

	if waitlist.LastDue.After(waitlist.Now) {
		refill.Due = waitlist.LastDue // jobs with the same due time are claimed in ID order
	}
	return refill
}
