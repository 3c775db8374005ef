package engine

import (
	"context"
	"fmt"
	"runtime/debug"
	"time"

	"github.com/notifyq/notifyq/internal/base/timing"
)

// abandonGrace returns how long a call may outlive its context before it is abandoned. It is well within the lease
// margin that every start requires.
func (e *Engine) abandonGrace(l *lane) time.Duration {
	return l.margin / 2
}

// runFrom delivers j and then further jobs until none can start.
func (e *Engine) runFrom(j *Job) {
	if j.batch != nil {
		e.runBatch(j.batch.calling)
		return
	}
	for j != nil {
		j = e.conclude(j, e.attempt(j))
	}
}

// conclude processes a result and returns the next job. If the watchdog or the drain has already settled j, it discards
// the result and returns nil, because the runner no longer has a slot.
func (e *Engine) conclude(j *Job, r Result) *Job {
	if !j.settle() {
		e.board.callReturned(j)
		return nil
	}
	j.Payload = nil
	e.decide(j, r)
	return e.next(j)
}

// next gives back j's slot and takes the next job that may start without the starter.
func (e *Engine) next(j *Job) *Job {
	next, direct := e.board.finish(j, time.Now())
	for next != nil && !direct {
		e.starter.add(next)
		next, direct = e.board.next(time.Now())
	}
	return next
}

// attempt calls the provider and converts a panic to a result. If the provider exits the goroutine, a deferred call
// concludes the job and starts a new runner.
//
//nolint:contextcheck // a delivery outlives its caller: it runs under e.deliveries
func (e *Engine) attempt(j *Job) (r Result) {
	ctx := newDeliveryContext(e.lifetime(j), j.deadline)
	returned := false
	defer func() {
		ctx.end()
		j.extension.release()
		if returned {
			return
		}
		p := recover()
		if r = e.crashed(j, p); p != nil {
			return
		}
		if next := e.conclude(j, r); next != nil {
			go e.runFrom(next)
		}
	}()
	r = e.cfg.Deliver(ctx, j)
	returned = true
	return r
}

// crashed logs a call that did not return, and returns its result. panicked is nil if the provider exited the goroutine.
func (e *Engine) crashed(j *Job, panicked any) Result {
	if panicked == nil {
		e.log.Error("provider.exited", "jobId", j.ID, "channel", j.Channel)
		return Result{Class: ClassPanic, Error: "the provider ended its goroutine"}
	}
	e.log.Error("provider.panicked", "jobId", j.ID, "channel", j.Channel, "panicType", fmt.Sprintf("%T", panicked), "stack", string(debug.Stack()))
	return Result{Class: ClassPanic, Error: e.cfg.Clean(fmt.Sprintf("the provider panicked: %v", panicked))}
}

// watchEvery is the watchdog's polling interval.
const watchEvery = 50 * time.Millisecond

// watch abandons calls that outlive their context. Their goroutines cannot be stopped, only counted. It sleeps while no
// job is running.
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
		e.decide(j, Result{Class: ClassTimeout, Unanswered: true, Error: "the provider did not return in time"})
		e.release(e.board.abandon(j), "provider stuck")
		e.startRunners()
	}
}
