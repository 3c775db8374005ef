package engine

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/notifyq/notifyq/internal/base/timing"
	"github.com/notifyq/notifyq/internal/policy/fallback"
	"github.com/notifyq/notifyq/internal/policy/ratelimit"
	"github.com/notifyq/notifyq/internal/store"
)

// starter prepares jobs that need a database call before they start: a rate limit check (admission.go), a lease
// renewal or a write of started_at. Each job already holds a slot, so it can start as soon as it is prepared.
type starter struct {
	e      *Engine
	limits *ratelimit.Limits // never nil, because category limits need no worker limits

	mu     sync.Mutex // guards queue and closed
	queue  []*Job
	closed bool
	signal chan struct{}

	deferred        map[*Job]error // queued here while being deferred, with the deferral's error, if any
	admissionSentAt time.Time      // when the last admission was sent
	startLatency    time.Duration  // recent peak time from admissionSentAt to the start
	ordinary        []string       // the channels of the jobs below HIGH that were checked against the limits
	warnedOfReserve bool

	rules   cachedRules
	fast    fastAdmissions
	tenants tenantAdmissions
	batches []*batchCall // started at the end of prepare
}

// startBatch is how many jobs are prepared together. The fast path admits them in one call, and the full check in
// groups of ratelimit.MaxRequests.
const startBatch = 1000

func newStarter(e *Engine) *starter {
	s := &starter{
		e:        e,
		limits:   cmp.Or(e.cfg.Limits, &ratelimit.Limits{}),
		signal:   make(chan struct{}, 1),
		deferred: make(map[*Job]error),
	}

	s.fast.s = s
	s.tenants.s = s
	return s
}

// add queues a job that has taken a slot, with the rest of its batch.
func (s *starter) add(j *Job) {
	jobs := []*Job{j}
	if j.batch != nil {
		jobs = j.batch.jobs
	}

	if slices.ContainsFunc(jobs, (*Job).needsPreparing) {
		s.e.spawn(func() { s.e.prepare(jobs) })
	} else {
		s.enqueue(jobs...)
	}
}

// enqueue queues jobs, or releases them if the starter is closed.
func (s *starter) enqueue(jobs ...*Job) {
	s.mu.Lock()
	closed := s.closed
	if !closed {
		s.queue = append(s.queue, jobs...)
	}
	s.mu.Unlock()

	if closed {
		s.abort(jobs, "shutdown")
		return
	}

	signal(s.signal)
}

func (s *starter) loop(ctx context.Context) {
	defer s.close()

	failures := 0
	for {
		select {
		case <-ctx.Done():
			return
		case <-s.signal:
		}

		for jobs := s.take(startBatch); len(jobs) > 0; jobs = s.take(startBatch) {
			jobs = s.withoutDeferred(jobs)
			if ctx.Err() != nil {
				s.abort(jobs, "shutdown")
				return
			}
			if s.prepare(ctx, jobs) {
				failures = 0
				continue
			}

			failures++
			timing.Sleep(ctx, timing.Backoff(failures, s.e.cfg.Random()))
		}
	}
}

// take removes up to n jobs from the queue, or more if that keeps a batch together.
func (s *starter) take(n int) []*Job {
	s.mu.Lock()
	defer s.mu.Unlock()

	n = min(n, len(s.queue))
	for n > 0 && n < len(s.queue) && s.queue[n].batch != nil && s.queue[n].batch == s.queue[n-1].batch {
		n++
	}

	jobs := slices.Clone(s.queue[:n])
	s.queue = slices.Delete(s.queue, 0, n)
	return jobs
}

// close releases the queued jobs and makes add release later ones.
func (s *starter) close() {
	s.mu.Lock()
	s.closed = true
	jobs := s.queue
	s.queue = nil
	s.mu.Unlock()
	s.abort(s.withoutDeferred(jobs), "shutdown")
}

// withoutDeferred removes jobs that the rate limit deferred while they were being queued.
func (s *starter) withoutDeferred(jobs []*Job) []*Job {
	return slices.DeleteFunc(jobs, func(j *Job) bool {
		err, deferred := s.deferred[j]
		if !deferred {
			return false
		}

		delete(s.deferred, j)
		if err != nil {
			s.abort([]*Job{j}, "error before the provider call")
		} else {
			s.e.jobs.drop(j)
		}
		return true
	})
}

// prepare starts jobs or returns them to the queue. Their attempts are refunded, because no provider was called. It
// returns false after a database error.
func (s *starter) prepare(ctx context.Context, jobs []*Job) bool {
	defer s.e.jobs.wakeClaimer() // returned jobs free up capacity
	defer s.tenants.storeRefunds(ctx)
	defer s.e.startRunners()
	defer s.startBatches()

	// Each step returns the jobs that still hold slots, even with an error.
	jobs = s.withPayload(jobs)
	jobs = s.withPassed(ctx, jobs)
	jobs, err := s.withLease(ctx, jobs)
	if err != nil {
		return s.failed(jobs, err)
	}

	jobs, err = s.tenants.admit(ctx, jobs)
	if err != nil {
		return s.failed(jobs, err)
	}

	free, limited := s.splitByAdmission(jobs)
	free, err = s.storeStarts(ctx, free)
	if err != nil {
		return s.failed(append(free, limited...), err)
	}
	s.start(free)

	admitted, limited, err := s.fast.admit(ctx, limited)
	if err != nil {
		return s.failed(limited, err)
	}

	admitted, err = s.storeStarts(ctx, admitted)
	if err != nil {
		return s.failed(append(admitted, limited...), err)
	}

	s.startAdmitted(admitted)
	return s.startLimited(ctx, limited)
}

// startLimited starts the jobs that the rate limit admits.
func (s *starter) startLimited(ctx context.Context, limited []*Job) (ok bool) {
	for len(limited) > 0 {
		if ctx.Err() != nil {
			s.abort(limited, "shutdown")
			return true
		}

		n := min(len(limited), ratelimit.MaxRequests)
		chunk := slices.Clone(limited[:n])
		limited = limited[n:]

		admitted, err := s.admit(ctx, chunk)
		if err != nil {
			return s.failed(append(admitted, limited...), err)
		}

		admitted, err = s.storeStarts(ctx, admitted)
		if err != nil {
			return s.failed(append(admitted, limited...), err)
		}

		s.startAdmitted(admitted)
	}

	return true
}

func (s *starter) failed(jobs []*Job, err error) (ok bool) {
	s.e.log.Warn("worker.start_failed", "jobs", len(jobs), "error", store.Describe(err))
	s.abort(jobs, "error before the provider call")
	return false
}

// withLease renews uncertain leases and returns the jobs that can start. It releases jobs that were not renewed, and
// fails jobs that have expired by the database's clock.
func (s *starter) withLease(ctx context.Context, jobs []*Job) ([]*Job, error) {
	uncertain := s.e.jobs.needingLeaseCheck(jobs, time.Now())
	if len(uncertain) == 0 {
		return jobs, nil
	}

	renewed, err := s.e.renewer.renew(ctx, uncertain, s.e.cfg.Store.Renew)
	if err != nil {
		return jobs, err
	}

	jobs = s.withoutFailed(jobs, uncertain, renewed)
	expired := s.e.jobs.expired(jobs)
	for _, j := range expired {
		s.e.jobs.finishStarting(j)
		s.e.record(outcome{job: j, kind: expiredUnsent})
	}

	return slices.DeleteFunc(jobs, func(j *Job) bool { return slices.Contains(expired, j) }), nil
}

// splitByAdmission separates the jobs that need a rate limit check, including jobs whose admission has expired.
func (s *starter) splitByAdmission(jobs []*Job) (free, limited []*Job) {
	now := time.Now()
	for _, j := range jobs {
		if j.slack() == 0 || j.admitted(now) {
			free = append(free, j)
			continue
		}

		j.admissionExpired = j.admissionExpired || !j.admittedAt.IsZero()
		j.admittedAt = time.Time{}
		limited = append(limited, j)
	}

	return free, limited
}

// takeOver lets fallbacks replace their primaries, now that every limit has admitted them. It returns the jobs that can start.
func (s *starter) takeOver(ctx context.Context, jobs []*Job) ([]*Job, error) {
	if !slices.ContainsFunc(jobs, (*Job).needsTakeover) {
		return jobs, nil
	}

	fallbacks := slices.DeleteFunc(slices.Clone(jobs), func(j *Job) bool { return !j.needsTakeover() })

	ctx, cancel := s.e.call(ctx)
	defer cancel()

	takeovers, err := s.e.cfg.Store.StartFallbacks(ctx, s.e.cfg.AdmitPool, ids(fallbacks))
	if err != nil {
		return jobs, err
	}

	var lost []*Job
	for _, j := range fallbacks {
		j.FallbackStarted = takeovers[j.ID].MayStart
		if !j.FallbackStarted {
			j.verdict = fallback.Stop(takeovers[j.ID], s.e.databaseTime(time.Now()))
			lost = append(lost, j)
			s.tenants.refund(j)
			s.e.jobs.finishStarting(j)
			s.e.stop(j)
		}
	}

	return slices.DeleteFunc(jobs, func(j *Job) bool { return slices.Contains(lost, j) }), nil
}

// storeStarts stores the start of fallbacks, and of calls that must not be repeated, or not with another provider.
func (s *starter) storeStarts(ctx context.Context, jobs []*Job) ([]*Job, error) {
	jobs, err := s.takeOver(ctx, jobs)
	if err != nil {
		return jobs, err
	}

	var pending []*Job
	var starts []store.Assignment
	for _, j := range jobs {
		if j.needsStoredStart() {
			pending = append(pending, j)
			starts = append(starts, store.Assignment{
				ID:       j.ID,
				Token:    j.Token,
				Provider: j.Provider(),
				Scope:    j.scope(),
			})
		}
	}

	if len(pending) == 0 {
		return jobs, nil
	}

	// The statement also renews the leases.
	statement := func(ctx context.Context, pool *pgxpool.Pool, _ store.Claims, lease time.Duration) (store.Renewed, error) {
		return s.e.claimer.queue.Start(ctx, pool, starts, lease)
	}
	stored, err := s.e.renewer.renew(ctx, pending, statement)
	if err != nil {
		return jobs, err
	}

	for _, j := range pending {
		j.startStored = stored[j]
	}

	return s.withoutFailed(jobs, pending, stored), nil
}

// start launches deliveries, or prepares them again if they are no longer ready.
func (s *starter) start(jobs []*Job) {
	now := time.Now()
	unready := s.unready(jobs, now)
	for _, j := range jobs {
		switch {
		case j.batch != nil:
			j.batch.calling = append(j.batch.calling, j)
			if len(j.batch.calling) == 1 {
				s.batches = append(s.batches, j.batch)
			}
		case slices.Contains(unready, j):
			s.enqueue(j)
		default:
			s.e.jobs.begin(now, j)
			s.e.launch(j)
		}
	}
}

// startBatches starts the batches whose jobs the starter has prepared, without the jobs that are no longer ready.
func (s *starter) startBatches() {
	for _, c := range s.batches {
		now := time.Now()
		unready := s.unready(c.calling, now)
		c.calling = slices.DeleteFunc(c.calling, func(j *Job) bool { return slices.Contains(unready, j) })
		if len(c.calling) == 0 {
			s.enqueue(unready...)
			continue
		}

		s.abort(unready, whySurplus)
		s.e.jobs.begin(now, c.calling...)
		s.e.launch(c.calling[0])
	}

	s.batches = nil
}

// unready returns the jobs whose admission, lease or verdict ran short during a slow database call.
func (s *starter) unready(jobs []*Job, now time.Time) []*Job {
	return s.e.jobs.filter(jobs, func(j *Job) bool {
		return j.needsLeaseCheckLocked(now) || (!j.admittedAt.IsZero() && !j.admitted(now)) || j.takeRecheck(now)
	})
}

// startAdmitted starts jobs that the rate limit has just admitted, and notes how long that took.
func (s *starter) startAdmitted(jobs []*Job) {
	if slices.ContainsFunc(jobs, func(j *Job) bool { return !j.admittedAt.IsZero() }) {
		s.startLatency = max(time.Since(s.admissionSentAt), s.startLatency-s.startLatency/8)
	}
	s.start(jobs)
}

// minStartsIn is the lower bound of startsIn.
const minStartsIn = 10 * time.Millisecond

// startsIn estimates the time from a rate limit check to the start of delivery.
func (s *starter) startsIn() time.Duration {
	return max(minStartsIn, s.startLatency+s.startLatency/2)
}

// abort releases starting jobs and frees their slots.
func (s *starter) abort(jobs []*Job, why string) {
	for _, j := range jobs {
		s.e.jobs.finishStarting(j)
		s.e.record(outcome{job: j, kind: released, why: why})
	}
}

// withoutFailed releases the jobs in tried that are not in ok, and returns the remaining jobs. Recording the release
// reveals whether the claim was lost or its row was only locked.
func (s *starter) withoutFailed(jobs, tried []*Job, ok map[*Job]bool) []*Job {
	var failed []*Job
	for _, j := range tried {
		if !ok[j] {
			failed = append(failed, j)
		}
	}

	s.abort(failed, "not renewed")
	return slices.DeleteFunc(jobs, func(j *Job) bool { return slices.Contains(failed, j) })
}
