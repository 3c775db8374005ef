package engine

import (
	"context"
	"fmt"
	"runtime/debug"
	"time"

	"github.com/notifyq/notifyq/internal/base/timing"
)

// abandonGrace is how long a call may run on after its context has ended before it is given up. It is well inside the
// margin that every start keeps of its lease.
func (e *Engine) abandonGrace(l *lane) time.Duration {
	return l.margin / 2
}

// runFrom delivers j and then whatever comes next, until there is nothing to start.
func (e *Engine) runFrom(j *Job) {
	for j != nil {
		j = e.conclude(j, e.attempt(j))
	}
}

// conclude hands a result on. If somebody else has settled the job meanwhile, the result is late and worth nothing, and
// so is the goroutine: its permit has gone to another.
func (e *Engine) conclude(j *Job, r Result) *Job {
	if !j.settle() {
		e.board.callReturned(j)
		return nil
	}
	j.Payload = nil
	e.decide(j, r)
	return e.next(j)
}

// next gives back j's permit and takes the next job that may start without the starter.
func (e *Engine) next(j *Job) *Job {
	next, direct := e.board.finish(j, time.Now())
	for next != nil && !direct {
		e.starter.add(next)
		next, direct = e.board.next(time.Now())
	}
	return next
}

// attempt calls the provider. A panic becomes a result; a provider that exits the goroutine takes the runner with it, so
// the result is concluded from the deferred call and another runner goes on.
//
//nolint:contextcheck // a delivery outlives whoever starts it: it runs under e.deliveries
func (e *Engine) attempt(j *Job) (r Result) {
	ctx := newDeliveryContext(e.lifetime(j), j.deadline)
	returned := false
	defer func() {
		ctx.end()
		j.extension.release()
		if returned {
			return
		}
		if p := recover(); p != nil {
			e.log.Error("provider.panicked", "jobId", j.ID, "channel", j.Channel, "panicType", fmt.Sprintf("%T", p), "stack", string(debug.Stack()))
			r = Result{Class: ClassPanic, Error: e.cfg.Clean(fmt.Sprintf("the provider panicked: %v", p))}
			return
		}
		e.log.Error("provider.exited", "jobId", j.ID, "channel", j.Channel)
		if next := e.conclude(j, Result{Class: ClassPanic, Error: "the provider ended its goroutine"}); next != nil {
			go e.runFrom(next)
		}
	}()
	r = e.cfg.Deliver(ctx, j)
	returned = true
	return r
}

// decide turns a result into an outcome.
func (e *Engine) decide(j *Job, r Result) {
	now := time.Now()
	v := e.board.judge(j, r, now, e.cfg.Random())
	r.InDoubt = v.doubted
	o := outcome{job: j, result: r, ended: now}
	switch {
	case r.Class == ClassSent:
		o.kind = sent
	case v.doubted && r.refunded():
		o.kind, o.why = released, "provider "+string(r.Class)
		o.decision = Decision{Delay: e.cfg.Decide(j, r, j.Tried(now), e.cfg.Random()).Delay} // so that the provider is tried with others first
	default:
		o.decision = e.cfg.Decide(j, r, j.Tried(now), e.cfg.Random())
		o.kind = finished
		if o.decision.Retry {
			o.kind = retried
		}
		o.result.Class = r.recorded()
	}
	if v.doubted || v.recovered {
		e.tell(j, r, v)
	}
	e.recorder.Add(o)
}

// tell logs what has become of a provider, and hands back what waits for one in doubt. The error is kept with j alone: it may name
// j's recipient.
func (e *Engine) tell(j *Job, r Result, v verdict) {
	log := e.log.With("jobId", j.ID, "channel", j.Channel)
	switch {
	case v.recovered:
		log.Info("provider.recovered")
	case v.pause > 0 && r.Class == ClassMisconfigured:
		log.Error("provider.misconfigured", "pauseMs", v.pause.Milliseconds())
	case v.pause > 0 && v.first:
		log.Warn("provider.doubted", "class", r.Class, "pauseMs", v.pause.Milliseconds())
	}
	why := "provider in doubt"
	if r.refunded() {
		why = "provider " + string(r.Class)
	}
	e.handBack(v.waiting, why)
	if v.pause > 0 || v.recovered {
		e.doubter.wake()
		e.board.nudge()
		e.cfg.Doubted()
	}
}

// handBack releases jobs that waited and hold no permit.
func (e *Engine) handBack(jobs []*Job, why string) {
	for _, j := range jobs {
		e.recorder.Add(outcome{job: j, kind: released, why: why})
	}
}

// watchEvery is how often the watchdog looks.
const watchEvery = 50 * time.Millisecond

// watch gives up calls that run on after their context has ended. Their goroutines can't be stopped, only counted. While
// nothing runs it sleeps.
func (e *Engine) watch(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-e.board.busy:
		}
		for e.board.anyActive() && ctx.Err() == nil {
			timing.Sleep(ctx, watchEvery)
			e.cutOff()
			e.giveUpOverdue()
		}
	}
}

func (e *Engine) giveUpOverdue() {
	now := time.Now()
	for _, j := range e.board.overdue(now, e.abandonGrace) {
		if !j.settle() {
			continue
		}
		e.log.Error("provider.stuck", "jobId", j.ID, "channel", j.Channel, "attempt", j.AttemptCount,
			"durationMs", now.Sub(j.startedAt).Milliseconds())
		e.decide(j, Result{Class: ClassTimeout, Error: "the provider did not return in time"})
		e.handBack(e.board.abandon(j), "provider stuck")
		e.startRunners()
	}
}
