package category

import (
	"context"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5/pgxpool"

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
	spareJobs  = 8 // in a batch
	// skipBatch replaces a small batch after a job left without a slot, because its neighbors may be stopped too.
	skipBatch = 250
	// A waitlist is checked less often while the jobs ahead of it stay due, for example in a paused channel.
	minCheckGap, maxCheckGap = scanEvery / 2, 10 * time.Second
	// minWaitlistLife also spreads the ends of waitlists, so that few share one.
	minWaitlistLife, maxWaitlistLife = time.Hour, 365 * 24 * time.Hour

	waitlistsPerStep = 50
	// maxNoted bounds the memory of refusals. A forgotten job is noted again at the next opening.
	maxNoted = 100_000
)

// refusals collects the jobs that limits have refused in this worker.
type refusals struct {
	mu        sync.Mutex
	byOpening map[opening]*refused
	noted     int
}

type opening struct {
	waitlist uuid.UUID
	at       int64 // in microseconds
}

// refused is the jobs that wait for one opening.
type refused struct {
	store.WaitlistJobs             // IDs are the jobs behind front
	front              []uuid.UUID // the oldest two batches, in order
	total              int
	quota              *ratelimit.Quota
	notedAt            time.Time
}

// note implements ratelimit.Quota.Refused.
func (r *refusals) note(q *ratelimit.Quota, j *store.Claimed, until time.Time) {
	key := opening{store.WaitlistKey(j), until.UnixMicro()}
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.noted++; r.byOpening == nil || r.noted > maxNoted {
		r.byOpening, r.noted = make(map[opening]*refused), 1
	}
	jobs := r.byOpening[key]
	if jobs == nil {
		jobs = &refused{quota: q}
		jobs.Waitlist = store.Waitlist{Key: key.waitlist, Channel: j.Channel, Priority: j.Priority, Batch: q.MostWithin(refillLead) + spareJobs}
		r.byOpening[key] = jobs
	}
	jobs.WaitsFor, jobs.notedAt, jobs.total = q.WaitsFor, time.Now(), jobs.total+1
	if i, known := slices.BinarySearchFunc(jobs.front, j.ID, compareIDs); !known {
		jobs.front = slices.Insert(jobs.front, i, j.ID)
	}
	if size := 2 * jobs.Batch; len(jobs.front) > size {
		jobs.front, jobs.IDs = jobs.front[:size], append(jobs.IDs, jobs.front[size])
	}
}

func compareIDs(a, b uuid.UUID) int { return slices.Compare(a[:], b[:]) }

// take returns jobs that belong on waitlists, sorted by key, and forgets the openings without recent refusals.
func (r *refusals) take() (all []store.WaitlistJobs) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.noted = 0
	for key, jobs := range r.byOpening {
		switch {
		case len(jobs.IDs) > 0 && len(all) < waitlistsPerStep:
			jobs.First, jobs.Last = jobs.front[jobs.Batch], jobs.front[len(jobs.front)-1]
			// The remaining jobs are claimed once more at the end. By then as many have been sent, so the cost of each is constant.
			life := jobs.quota.TimeFor(jobs.total, maxWaitlistLife) + minWaitlistLife + rand.N(minWaitlistLife)
			jobs.End = time.UnixMicro(key.at).Add(life)
			all, jobs.IDs = append(all, jobs.WaitlistJobs), nil
		case len(jobs.IDs) == 0 && time.Since(jobs.notedAt) > idleEvery:
			delete(r.byOpening, key)
			continue
		}
		r.noted += len(jobs.front) + len(jobs.IDs)
	}
	slices.SortFunc(all, func(a, b store.WaitlistJobs) int { return compareIDs(a.Key, b.Key) })
	return all
}

// updateWaitlists adds the noted jobs to their waitlists, and checks the waitlists that are due. It returns the number of
// released jobs, and whether more work is left.
func (r *refusals) updateWaitlists(ctx context.Context, s *store.Store, pool *pgxpool.Pool) (released int, more bool, err error) {
	joining := r.take()
	if len(joining) > 0 {
		if err := s.AddToWaitlists(ctx, pool, joining); err != nil {
			return 0, false, err
		}
	}
	due, err := s.DueWaitlists(ctx, pool, waitlistsPerStep)
	if err == nil && len(due) > 0 {
		refills := make([]store.Refill, len(due))
		for i := range due {
			refills[i] = refillOf(&due[i])
		}
		released, err = s.RefillFromWaitlists(ctx, pool, refills)
	}
	return released, max(len(joining), len(due)) == waitlistsPerStep, err
}

// refillOf decides how many jobs a waitlist releases, and when it is checked again.
func refillOf(w *store.DueWaitlist) store.Refill {
	r := store.Refill{DueWaitlist: w, Due: w.Now, NextCheck: w.Now.Add(minCheckGap)}
	switch {
	case !w.End.After(w.Now): // its jobs are due anyway
		r.NextCheck = w.Now.Add(maxCheckGap)
	case !w.FirstDue.IsZero():
		gap := min(max(w.Now.Sub(w.FirstDue)/10, minCheckGap), maxCheckGap)
		r.NextCheck = w.Now.Add(max(gap, w.FirstDue.Sub(w.Now)-refillLead))
	case w.FirstUsedSlot:
		r.Jobs = w.Batch
	default:
		r.Jobs = max(w.Batch, skipBatch)
	}
	if w.LastDue.After(w.Now) {
		r.Due = w.LastDue // jobs with the same due time are claimed in ID order
	}
	return r
}
