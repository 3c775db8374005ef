package engine

import (
	"context"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/notifyq/notifyq/internal/lease/orphan"
	"github.com/notifyq/notifyq/internal/store"
)

// startMargin is the lease time that must remain at a delivery's deadline, to allow for cancellation and clock drift.
func startMargin(lease time.Duration, cc ChannelConfig) time.Duration {
	if cc.ExceedsLease {
		return min(time.Second, lease/4)
	}
	return min(time.Second, (lease-cc.Timeout)/4)
}

// leaseToStart returns the lease time needed to start without a renewal: enough for the whole delivery or, if that is
// impossible, for several renewal attempts.
func leaseToStart(lease time.Duration, cc ChannelConfig) time.Duration {
	if cc.ExceedsLease {
		return lease / 2
	}
	return cc.Timeout + startMargin(lease, cc)
}

// leaseLeftLocked returns the remaining time in which no other worker can own the job.
func (j *Job) leaseLeftLocked(now time.Time) time.Duration {
	return j.leaseFor - j.channel.clock.Elapsed(j.leaseFrom, now)
}

// needsRenewalLocked reports whether to renew the lease now. A running delivery needs renewal only if it may exceed the
// lease. On a channel with a long timeout, renewal begins after a quarter of the lease, because cancelling a call leaves
// its outcome unknown. Other deliveries need it only after a suspend or a wall clock jump.
func (j *Job) needsRenewalLocked(now time.Time) bool {
	left := j.leaseLeftLocked(now)
	switch {
	case j.state == running && j.channel.ExceedsLease:
		return left < min(j.leaseFor*3/4, j.deadline.Sub(now)+j.channel.leaseMargin)
	case j.state == running:
		return left < j.deadline.Sub(now)
	}
	outsideCall := j.state == waiting || j.state == ended || j.preparing
	return outsideCall && left < j.leaseFor/2
}

// needsLeaseCheckLocked reports whether the database must check j before it starts, because the lease may not cover a delivery or
// the job may have expired.
func (j *Job) needsLeaseCheckLocked(now time.Time) bool {
	passed := j.channel.clock.Elapsed(j.leaseFrom, now)
	leaseTooShort := j.leaseFor-passed < j.channel.needLease
	mayHaveExpired := j.expiresAfter != 0 && passed >= j.expiresAfter
	return leaseTooShort || mayHaveExpired
}

// needingLeaseCheck returns the jobs whose lease or expiry the database must check before they start.
func (cj *claimedJobs) needingLeaseCheck(jobs []*Job, now time.Time) []*Job {
	return cj.filter(jobs, func(j *Job) bool { return j.needsLeaseCheckLocked(now) })
}

// expiredJobs returns the jobs that have expired according to the database.
func (cj *claimedJobs) expiredJobs(jobs []*Job) []*Job {
	return cj.filter(jobs, func(j *Job) bool { return j.expiresAfter < 0 })
}

// leaseRenewer renews the leases of jobs that are waiting to start or to be recorded, and of deliveries that may exceed
// their leases (see longCall). Other deliveries need a renewal only if the machine was suspended or its wall clock
// jumped. A delivery that lost its lease during a suspend runs until its deadline, and its outcome is discarded.
type leaseRenewer struct {
	engine *Engine
	kick   chan struct{} // capacity 1; signals that recording is failing or leases may have expired
}

func newLeaseRenewer(e *Engine) *leaseRenewer {
	return &leaseRenewer{engine: e, kick: make(chan struct{}, 1)}
}

// renewNow triggers an immediate renewal. It includes all unrecorded jobs, whose leases may be nearly expired.
func (r *leaseRenewer) renewNow() { signal(r.kick) }

// renewBatch bounds one renewal.
const renewBatch = 500

func (r *leaseRenewer) loop(ctx context.Context) {
	const (
		checksPerLease = 8
		minInterval    = 20 * time.Millisecond
		maxInterval    = 10 * time.Second
	)

	interval := min(max(r.engine.cfg.Lease/checksPerLease, minInterval), maxInterval)
	ticker := time.NewTicker(interval)
	defer ticker.Stop()

	for {
		select {
		case <-ctx.Done():
			return
		case <-r.kick:
			r.renewDue(ctx, true)
		case <-ticker.C:
			r.renewDue(ctx, false)
		}
	}
}

// renewDue renews the leases that are running out. If forced, it also renews those of all unrecorded jobs.
func (r *leaseRenewer) renewDue(ctx context.Context, forced bool) {
	now := time.Now()
	due := r.engine.jobs.pick(func(j *Job) bool {
		return j.needsRenewalLocked(now) || (forced && j.state == ended)
	})

	for len(due) > 0 && ctx.Err() == nil {
		n := min(renewBatch, len(due))
		renewed, err := r.renew(ctx, due[:n], r.engine.cfg.Store.Renew)
		if err != nil {
			r.engine.log.Warn("worker.renew_failed", "jobs", len(due), "error", store.Describe(err))
			return
		}

		r.engine.jobs.confirmLeases(due[:n], renewed)
		due = due[n:]
	}
}

type renewFunc func(ctx context.Context, pool *pgxpool.Pool, claims store.Claims, d time.Duration) (store.Renewed, error)

// renew extends leases with the given statement and returns the jobs that were renewed.
func (r *leaseRenewer) renew(ctx context.Context, jobs []*Job, statement renewFunc) (map[*Job]bool, error) {
	byClaim := make(map[store.Claim]*Job, len(jobs))
	var claims store.Claims
	for _, j := range jobs {
		j.rowMoved.Store(true)
		byClaim[store.Claim{ID: j.ID, Token: j.Token}] = j
		claims.Add(j.ID, j.Token)
	}

	ctx, cancel := r.engine.callContext(ctx)
	defer cancel()

	sent := time.Now()
	done, err := statement(ctx, r.engine.cfg.Pool, claims, r.engine.cfg.Lease)
	if err != nil {
		return nil, err
	}

	renewed := make([]*Job, 0, done.Len())
	ok := make(map[*Job]bool, done.Len())
	for i := range done.Len() {
		j := byClaim[store.Claim{ID: done.IDs[i], Token: done.Tokens[i]}]
		renewed = append(renewed, j)
		ok[j] = true
	}

	r.engine.jobs.setRenewed(renewed, done.ExpiresAfter, sent, r.engine.cfg.Lease)
	return ok, nil
}

// setRenewed records the jobs' new leases and the time until each job expires.
func (cj *claimedJobs) setRenewed(jobs []*Job, expireAfter []time.Duration, from time.Time, d time.Duration) {
	cj.mu.Lock()
	for i, j := range jobs {
		j.leaseFrom = from
		j.leaseFor = d
		j.expiresAfter = expireAfter[i]
	}
	cj.mu.Unlock()
}

// longCall is the state of a delivery that may exceed its lease. The lease renewer extends the lease, and the watchdog
// cancels the delivery if renewal fails. It is guarded by claimedJobs.mu.
type longCall struct {
	cancel      context.CancelCauseFunc
	cancelledAt time.Time // zero unless the watchdog cancelled the delivery
	confirmBy   time.Time // deadline to confirm a lease that only the wall clock shows as expired
}

// deliveryParent returns the parent context for the delivery of one job or batch.
func (e *Engine) deliveryParent(jobs ...*Job) context.Context {
	if !jobs[0].channel.ExceedsLease {
		return e.deliveryCtx
	}
	ctx, cancel := context.WithCancelCause(e.deliveryCtx)
	e.jobs.trackLongCall(cancel, jobs...)
	return ctx
}

// release ends the context of a delivery that has returned.
func (call *longCall) release() {
	if call != nil {
		call.cancel(nil)
	}
}

func (cj *claimedJobs) trackLongCall(cancel context.CancelCauseFunc, jobs ...*Job) {
	cj.mu.Lock()
	for _, j := range jobs {
		j.longCall = &longCall{cancel: cancel}
	}
	cj.mu.Unlock()
}

// cancelExpiring cancels deliveries whose leases could not be renewed, before another worker can claim their jobs.
func (e *Engine) cancelExpiring() {
	now := time.Now()
	jobs, confirm := e.jobs.expiringLeases(now)
	if confirm {
		e.renewer.renewNow()
	}

	for _, j := range jobs {
		j.longCall.cancel(e.cfg.CancelCause)
		e.log.Warn("job.cut_off",
			"jobId", j.ID,
			"attempt", j.AttemptCount,
			"channel", j.Channel,
			"durationMs", now.Sub(j.startedAt).Milliseconds(),
		)
	}
}

// expiringLeases returns the deliveries to cancel because their leases are expiring. confirm reports whether the
// database must confirm other leases.
func (cj *claimedJobs) expiringLeases(now time.Time) (jobs []*Job, confirm bool) {
	if !cj.hasLongCalls {
		return nil, false
	}

	jobs = cj.pick(func(j *Job) bool {
		call := j.longCall
		if j.state != running || call == nil || !call.cancelledAt.IsZero() || !now.Before(j.deadline) {
			return false
		}

		expiring, uncertain := j.leaseExpiringLocked(now)
		confirm = confirm || uncertain

		if expiring {
			call.cancelledAt = now
		}
		return expiring
	})

	return jobs, confirm
}

// leaseExpiringLocked reports whether j's lease is about to expire. If only the wall clock indicates this, the result is
// uncertain: either the clock was changed, or the machine was suspended and lost the job. The database must then
// confirm the lease within the margin.
func (j *Job) leaseExpiringLocked(now time.Time) (expiring, uncertain bool) {
	call := j.longCall
	margin := j.channel.leaseMargin
	switch {
	case j.leaseLeftLocked(now) >= margin:
		call.confirmBy = time.Time{}
		return false, false
	case j.leaseFor-now.Sub(j.leaseFrom) < margin:
		// The monotonic clock agrees that the lease is running out.
		return true, false
	case call.confirmBy.IsZero():
		call.confirmBy = now.Add(margin)
		return false, true
	}

	return !now.Before(call.confirmBy), false
}

// confirmLeases records the result of a renewal. An uncertain lease that was not renewed is lost.
func (cj *claimedJobs) confirmLeases(jobs []*Job, renewed map[*Job]bool) {
	cj.mu.Lock()
	defer cj.mu.Unlock()

	for _, j := range jobs {
		if call := j.longCall; call != nil && !call.confirmBy.IsZero() && !renewed[j] {
			call.confirmBy = time.Now()
		}
	}
}

// overranLocked returns the time since j's delivery context ended, or a negative value if it is still active.
func (j *Job) overranLocked(now time.Time) time.Duration {
	over := now.Sub(j.deadline)
	if call := j.longCall; call != nil && !call.cancelledAt.IsZero() {
		over = max(over, now.Sub(call.cancelledAt))
	}
	return over
}

// releaseOrphans releases this worker's orphaned claims.
func (e *Engine) releaseOrphans(ctx context.Context, claims []orphan.Claim) error {
	tokens := make([]uuid.UUID, len(claims))
	for i := range claims {
		tokens[i] = claims[i].Token
	}

	ctx, cancel := e.callContext(ctx)
	defer cancel()

	var ids []uuid.UUID
	err := e.BackgroundCall(ctx, func(ctx context.Context) (err error) {
		ids, err = e.cfg.Store.ReleaseOrphans(ctx, e.cfg.Pool, tokens)
		return err
	})
	if err != nil {
		return err
	}

	if len(ids) > 0 {
		e.log.Info("jobs.disclaimed", "jobs", len(ids))
		e.jobs.requestClaim()
	}
	return nil
}
