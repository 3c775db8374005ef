package engine

import (
	"context"
	"fmt"
	"runtime/debug"
	"slices"
	"time"

	"github.com/notifyq/notifyq/internal/policy/gate"
	"github.com/notifyq/notifyq/internal/policy/suppression"
	"github.com/notifyq/notifyq/internal/store"
)

// Prepared is the result of the Prepare hook. At most one of its fields is set.
type Prepared struct {
	Payload []byte
	Verdict gate.Verdict
	Failure *Result
}

// unbatchedFor is how long a provider gets single jobs after Prepare has produced one that it cannot batch.
const unbatchedFor = 10 * time.Second

// UnsubscribeURL returns the link that the gate attached to j, if any.
func (j *Job) UnsubscribeURL() string { return j.verdict.UnsubscribeURL }

// needsPreparing reports whether j's payload must be loaded or rendered.
func (j *Job) needsPreparing() bool { return j.Packed || j.lane.prepares }

// prepare loads and renders the payloads of one call, which holds a slot, and passes the remaining jobs to the starter. The
// rate limit, started_at and the provider's timeout all apply afterwards.
//
//nolint:contextcheck // it outlives its caller, and ends when shutdown begins
func (e *Engine) prepare(jobs []*Job) {
	e.board.setPreparing(jobs, true)
	var ready []*Job
	began := time.Now()
	for _, j := range jobs {
		if j.Packed {
			e.load(j)
		}
		switch {
		case !j.lane.prepares || (j.Packed && j.packed.err != nil):
			ready = append(ready, j)
		case j != jobs[0] && time.Since(began) > horizon: // a batch does not wait to fill
			e.starter.abort([]*Job{j}, whySurplus)
		case e.runHook(j):
			ready = append(ready, j)
		}
	}
	for _, j := range ready {
		if j.Rules.Has(store.RuleSuppressions) && suppression.MayHaveAddresses(j.Payload) {
			j.checkedAt = time.Time{} // the gate has not seen this payload
		}
	}
	e.board.setPreparing(jobs, false)
	e.starter.enqueue(e.batchable(ready)...)
	e.startRunners()
}

func (b *board) setPreparing(jobs []*Job, preparing bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, j := range jobs {
		j.preparing = preparing
	}
}

// runHook reports whether j is to be sent. Otherwise it ends the claim.
func (e *Engine) runHook(j *Job) bool {
	began := time.Now()
	p := e.awaitHook(j)
	if p.Failure == nil && p.Verdict.Action == gate.Pass {
		j.Payload = p.Payload
		return true
	}
	e.board.finishStarting(j)
	switch now := time.Now(); {
	case p.Failure == nil:
		j.verdict = p.Verdict
		e.stop(j)
	case e.loader.ctx.Err() != nil:
		e.release([]*Job{j}, "shutdown")
	default:
		j.startedAt, p.Failure.SinceClaim = began, now.Sub(j.claimedAt)
		o := outcome{job: j, kind: finished, result: *p.Failure, ended: now, decision: e.cfg.Decide(j, *p.Failure, j.Tried(now), e.cfg.Random())}
		if o.decision.Retry {
			o.kind = retried
		}
		e.record(o)
	}
	return false
}

// awaitHook gives the hook a goroutine and a job of its own, so that one that ignores its context can be abandoned.
func (e *Engine) awaitHook(j *Job) Prepared {
	ctx, cancel := context.WithTimeout(e.loader.ctx, j.provider.Timeout)
	defer cancel()
	failed := func(text string) Prepared { return Prepared{Failure: &Result{Class: ClassTransient, Error: text}} }
	own, done := &Job{Claimed: new(*j.Claimed), claimedAt: j.claimedAt, verdict: j.verdict}, make(chan Prepared, 1)
	go func() {
		p := failed("prepare: the hook panicked or ended its goroutine")
		defer func() {
			if panicked := recover(); panicked != nil {
				e.log.Error("provider.hook_panicked", "jobId", own.ID, "channel", own.Channel, "hook", "Prepare",
					"panicType", fmt.Sprintf("%T", panicked), "stack", string(debug.Stack()))
			}
			done <- p
		}()
		p = e.cfg.Prepare(ctx, own)
	}()
	select {
	case p := <-done:
		return p
	case <-ctx.Done():
	}
	e.board.countAbandoned(j.lane, 1)
	go func() {
		<-done
		e.board.countAbandoned(j.lane, -1)
	}()
	return failed("prepare: the hook did not return in time")
}

func (b *board) countAbandoned(l *lane, n int) {
	b.mu.Lock()
	l.abandoned += n
	b.mu.Unlock()
	b.nudge()
}

// batchable releases the jobs that cannot share a call with the first, now that their payloads are known.
func (e *Engine) batchable(jobs []*Job) []*Job {
	if len(jobs) < 2 {
		return jobs
	}
	first, p := jobs[0], jobs[0].provider
	alone := !p.Batching.Accepts(first)
	if alone {
		e.board.mu.Lock()
		p.unbatchedUntil = time.Now().Add(unbatchedFor)
		e.board.mu.Unlock()
	}
	return slices.DeleteFunc(jobs, func(j *Job) bool {
		surplus := j != first && (alone || !p.Batching.Accepts(j))
		if surplus {
			e.starter.abort([]*Job{j}, whySurplus)
		}
		return surplus
	})
}
