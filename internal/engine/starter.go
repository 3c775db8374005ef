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
	engine *Engine
	limits *ratelimit.Limits // never nil, because category limits need no worker limits

	mu     sync.Mutex // guards queue and closed
	queue  []*Job
	closed bool
	signal chan struct{}

	deferred         map[*Job]error // queued jobs that an admission has deferred, with its error, if any
	admissionSentAt  time.Time      // when the last admission was sent
	startLatency     time.Duration  // recent peak time from admissionSentAt to the start
	ordinaryChannels []string       // the channels of the jobs below HIGH that were checked against the limits
	warnedOfReserve  bool

	rules    cachedRules
	fastPath fastAdmissions
	tenants  tenantAdmissions
	batches  []*batchCall // started at the end of prepare
}

// startBatch is how many jobs are prepared together. The fast path admits them in one call, and the full check in
// groups of ratelimit.MaxRequests.
const startBatch = 1000

func newStarter(e *Engine) *starter {
	s := &starter{
		engine:   e,
		limits:   cmp.Or(e.cfg.Limits, &ratelimit.Limits{}),
		signal:   make(chan struct{}, 1),
		deferred: make(map[*Job]error),
	}

	s.fastPath.starter = s
	s.tenants.starter = s
	return s
}

// add queues a job that has taken a slot, with the rest of its batch.
func (s *starter) add(j *Job) {
	jobs := []*Job{j}
	if j.batch != nil {
		jobs = j.batch.jobs
	}

	if slices.ContainsFunc(jobs, (*Job).needsPreparing) {
		s.engine.goroutines.Go(func() { s.engine.prepare(jobs) })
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

		for jobs := s.dequeue(startBatch); len(jobs) > 0; jobs = s.dequeue(startBatch) {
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
			timing.Sleep(ctx, timing.Backoff(failures, s.engine.cfg.Random()))
		}
	}
}

// dequeue removes up to n jobs from the queue, or more if that keeps a batch together.
func (s *starter) dequeue(n int) []*Job {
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
			s.engine.jobs.drop(j)
		}
		return true
	})
}

// prepare starts jobs or returns them to the queue. Their attempts are refunded, because no provider was called. It
// returns false after a database error.
func (s *starter) prepare(ctx context.Context, jobs []*Job) bool {
	defer s.engine.jobs.wakeClaimer() // returned jobs free up capacity
	defer s.tenants.storeRefunds(ctx)
	defer s.engine.startRunners()
	defer s.startBatches()

	// Each step returns the jobs that still hold slots, even with an error.
	jobs = s.withPayload(jobs)
	jobs = s.withPassed(ctx, jobs)
	jobs, err := s.withLease(ctx, jobs)
	if err != nil {
		return s.abortAfterError(jobs, err)
	}

	jobs, err = s.tenants.admit(ctx, jobs)
	if err != nil {
		return s.abortAfterError(jobs, err)
	}

	// Start the jobs that need no rate limit check first, so that they do not wait for the others.
	free, limited := s.splitByAdmission(jobs)
	free, err = s.storeStarts(ctx, free)
	if err != nil {
		return s.abortAfterError(append(free, limited...), err)
	}
	s.start(free)

	// Try the fast path for the rest. Only the jobs that it does not admit get the full check.
	admitted, limited, err := s.fastPath.admit(ctx, limited)
	if err != nil {
		return s.abortAfterError(limited, err)
	}

	admitted, err = s.storeStarts(ctx, admitted)
	if err != nil {
		return s.abortAfterError(append(admitted, limited...), err)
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
			return s.abortAfterError(append(admitted, limited...), err)
		}

		admitted, err = s.storeStarts(ctx, admitted)
		if err != nil {
			return s.abortAfterError(append(admitted, limited...), err)
		}

		s.startAdmitted(admitted)
	}

	return true
}

func (s *starter) abortAfterError(jobs []*Job, err error) (ok bool) {
	s.engine.log.Warn("worker.start_failed", "jobs", len(jobs), "error", store.Describe(err))
	s.abort(jobs, "error before the provider call")
	return false
}

// withLease renews uncertain leases and returns the jobs that can start. It releases jobs that were not renewed, and
// fails jobs that have expired by the database's clock.
func (s *starter) withLease(ctx context.Context, jobs []*Job) ([]*Job, error) {
	uncertain := s.engine.jobs.needingLeaseCheck(jobs, time.Now())
	if len(uncertain) == 0 {
		return jobs, nil
	}

	renewed, err := s.engine.renewer.renew(ctx, uncertain, s.engine.cfg.Store.Renew)
	if err != nil {
		return jobs, err
	}

	jobs = s.withoutFailed(jobs, uncertain, renewed)
	expired := s.engine.jobs.expiredJobs(jobs)
	for _, j := range expired {
		s.engine.jobs.finishStarting(j)
		s.engine.record(outcome{job: j, kind: expiredUnsent})
	}

	return slices.DeleteFunc(jobs, func(j *Job) bool { return slices.Contains(expired, j) }), nil
}

// splitByAdmission separates the jobs that need a rate limit check, including jobs whose admission has expired.
func (s *starter) splitByAdmission(jobs []*Job) (free, limited []*Job) {
	now := time.Now()
	for _, j := range jobs {
		if j.admissionSlack() == 0 || j.hasValidAdmission(now) {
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

	ctx, cancel := s.engine.callContext(ctx)
	defer cancel()

	takeovers, err := s.engine.cfg.Store.StartFallbacks(ctx, s.engine.cfg.AdmitPool, jobIDs(fallbacks))
	if err != nil {
		return jobs, err
	}

	var lost []*Job
	for _, j := range fallbacks {
		j.FallbackStarted = takeovers[j.ID].MayStart
		if !j.FallbackStarted {
			j.verdict = fallback.Stop(takeovers[j.ID], s.engine.databaseTime(time.Now()))
			lost = append(lost, j)
			s.tenants.refund(j)
			s.engine.jobs.finishStarting(j)
			s.engine.stopJob(j)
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
		return s.engine.claimer.queue.Start(ctx, pool, starts, lease)
	}
	stored, err := s.engine.renewer.renew(ctx, pending, statement)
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
	unready := s.unreadyJobs(jobs, now)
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
			s.engine.jobs.markRunning(now, j)
			s.engine.launch(j)
		}
	}
}

// startBatches starts the batches whose jobs the starter has prepared, without the jobs that are no longer ready.
func (s *starter) startBatches() {
	for _, batch := range s.batches {
		now := time.Now()
		unready := s.unreadyJobs(batch.calling, now)
		batch.calling = slices.DeleteFunc(batch.calling, func(j *Job) bool { return slices.Contains(unready, j) })
		if len(batch.calling) == 0 {
			s.enqueue(unready...)
			continue
		}

		s.abort(unready, whySurplus)
		s.engine.jobs.markRunning(now, batch.calling...)
		s.engine.launch(batch.calling[0])
	}

	s.batches = nil
}

// unreadyJobs returns the jobs whose admission, lease or verdict ran short during a slow database call.
func (s *starter) unreadyJobs(jobs []*Job, now time.Time) []*Job {
	return s.engine.jobs.filter(jobs, func(j *Job) bool {
		return j.needsLeaseCheckLocked(now) || j.admissionLapsed(now) || j.takeRecheck(now)
	})
}

// Each admission lowers starter.startLatency by at most one part in startLatencyDecay.
const startLatencyDecay = 8

// startAdmitted starts jobs that the rate limit has just admitted, and notes how long that took.
func (s *starter) startAdmitted(jobs []*Job) {
	if slices.ContainsFunc(jobs, func(j *Job) bool { return !j.admittedAt.IsZero() }) {
		// The estimate rises at once, and decays gradually.
		s.startLatency = max(time.Since(s.admissionSentAt), s.startLatency-s.startLatency/startLatencyDecay)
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
		s.engine.jobs.finishStarting(j)
		s.engine.record(outcome{job: j, kind: released, why: why})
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
