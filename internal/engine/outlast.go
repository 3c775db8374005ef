package engine

import (
	"context"
	"time"
)

// startMargin is the lease time that must remain at a delivery's deadline, to allow for cancellation and clock drift.
func startMargin(lease time.Duration, lc LaneConfig) time.Duration {
	if lc.Outlasts {
		return min(time.Second, lease/4)
	}
	return min(time.Second, (lease-lc.Timeout)/4)
}

// leaseToStart returns the lease time needed to start without a renewal: enough for the whole delivery or, if that is
// impossible, for several renewal attempts.
func leaseToStart(lease time.Duration, lc LaneConfig) time.Duration {
	if lc.Outlasts {
		return lease / 2
	}
	return lc.Timeout + startMargin(lease, lc)
}

// extension is the state of a delivery that may outlast its lease. The keeper renews the lease, and the watchdog
// cancels the delivery if renewal fails. It is guarded by the board's lock.
type extension struct {
	end       context.CancelCauseFunc
	endedAt   time.Time // zero unless the watchdog cancelled the delivery
	confirmBy time.Time // deadline to confirm a lease that only the wall clock shows as expired
}

// lifetime returns the parent context for the delivery of one job or batch.
func (e *Engine) lifetime(jobs ...*Job) context.Context {
	if !jobs[0].lane.Outlasts {
		return e.deliveries
	}
	ctx, end := context.WithCancelCause(e.deliveries)
	e.board.extend(end, jobs...)
	return ctx
}

// release ends the context of a delivery that has returned.
func (x *extension) release() {
	if x != nil {
		x.end(nil)
	}
}

func (b *board) extend(end context.CancelCauseFunc, jobs ...*Job) {
	b.mu.Lock()
	for _, j := range jobs {
		j.extension = &extension{end: end}
	}
	b.mu.Unlock()
}

// cutOff cancels deliveries whose leases could not be renewed, before another worker can claim their jobs.
func (e *Engine) cutOff() {
	now := time.Now()
	jobs, ask := e.board.runningOut(now)
	if ask {
		e.keeper.hurry()
	}
	for _, j := range jobs {
		j.extension.end(e.cfg.GivenUp)
		e.log.Warn("job.cut_off", "jobId", j.ID, "attempt", j.AttemptCount, "channel", j.Channel,
			"durationMs", now.Sub(j.startedAt).Milliseconds())
	}
}

// runningOut returns the deliveries to cancel because their leases are expiring. ask reports whether other leases need
// to be confirmed.
func (b *board) runningOut(now time.Time) (jobs []*Job, ask bool) {
	if !b.outlasting {
		return nil, false
	}
	jobs = b.pick(func(j *Job) bool {
		x := j.extension
		if j.state != running || x == nil || !x.endedAt.IsZero() || !now.Before(j.deadline) {
			return false
		}
		over, uncertain := j.runsOut(now)
		if ask = ask || uncertain; over {
			x.endedAt = now
		}
		return over
	})
	return jobs, ask
}

// runsOut reports whether j's lease is about to expire. If only the wall clock indicates this, the result is uncertain:
// either the clock was changed, or the machine was suspended and lost the job. The database must then confirm the lease
// within the margin.
func (j *Job) runsOut(now time.Time) (over, uncertain bool) {
	x, margin := j.extension, j.lane.margin
	switch {
	case j.leaseLeft(now) >= margin:
		x.confirmBy = time.Time{}
		return false, false
	case j.leaseFor-now.Sub(j.leaseFrom) < margin:
		return true, false
	case x.confirmBy.IsZero():
		x.confirmBy = now.Add(margin)
		return false, true
	}
	return !now.Before(x.confirmBy), false
}

// confirmLeases records the result of a renewal. An uncertain lease that was not renewed is lost.
func (b *board) confirmLeases(jobs []*Job, renewed map[*Job]bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, j := range jobs {
		if x := j.extension; x != nil && !x.confirmBy.IsZero() && !renewed[j] {
			x.confirmBy = time.Now()
		}
	}
}

// overran returns the time since j's delivery context ended, or a negative value if it is still active.
func (j *Job) overran(now time.Time) time.Duration {
	over := now.Sub(j.deadline)
	if x := j.extension; x != nil && !x.endedAt.IsZero() {
		over = max(over, now.Sub(x.endedAt))
	}
	return over
}
