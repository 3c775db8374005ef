package engine

import (
	"context"
	"errors"
	"fmt"
	"runtime/debug"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/notifyq/notifyq/internal/policy/gate"
	"github.com/notifyq/notifyq/internal/policy/suppression"
	"github.com/notifyq/notifyq/internal/store"
	"github.com/notifyq/notifyq/internal/wire/content"
)

// Prepared is the result of the Prepare hook. At most one of Payload, Verdict and Failure is set.
type Prepared struct {
	Payload   []byte
	Warning   string // about Payload, which it never quotes
	Rendering string // of Payload; see store.Sent
	Verdict   gate.Verdict
	Failure   *Result
}

// unbatchedFor is how long a provider gets single jobs after Prepare has produced one that it cannot batch.
const unbatchedFor = 10 * time.Second

// UnsubscribeURL returns the link that the gate attached to j, if any.
func (j *Job) UnsubscribeURL() string { return j.verdict.UnsubscribeURL }

// Essential reports whether the gate found j's category to be essential.
func (j *Job) Essential() bool { return j.verdict.Essential }

// sentRendering is set for every digest, because a missing record means that an earlier release may have rendered it.
func (j *Job) sentRendering() string {
	if j.DigestSize > 0 && !j.prepares {
		return store.SentAsStored
	}
	return j.rendering
}

func (cfg *Config) prepares(job *store.Claimed) bool {
	return cfg.Prepare != nil && (cfg.NeedsPrepare == nil || cfg.NeedsPrepare(job))
}

// needsPreparing reports whether j's payload must be loaded or rendered.
func (j *Job) needsPreparing() bool { return j.Packed || j.prepares }

// prepare loads and renders the payloads of one call, which holds a slot, and passes the remaining jobs to the starter. The
// rate limit, started_at and the provider's timeout all apply afterwards.
//
//nolint:contextcheck // it outlives its caller, and ends when shutdown begins
func (e *Engine) prepare(jobs []*Job) {
	e.jobs.setPreparing(jobs, true)
	var ready []*Job
	began := time.Now()
	for _, j := range jobs {
		if j.Packed {
			e.load(j)
		}
		switch {
		case !j.prepares || (j.Packed && j.packed.err != nil):
			ready = append(ready, j)
		case j != jobs[0] && time.Since(began) > horizon: // a batch does not wait to fill
			e.starter.abort([]*Job{j}, whySurplus)
		case e.runHook(j):
			ready = append(ready, j)
		}
	}
	for _, j := range ready {
		j.prepared = true
		if j.Rules.Has(store.RuleSuppressions|store.RuleOptOuts) && suppression.MayHaveAddresses(j.Payload) ||
			e.cfg.Refuses != nil && e.cfg.Refuses(j.Claimed) {
			j.checkedAt = time.Time{} // the gate has not seen this payload
		}
	}
	e.jobs.setPreparing(jobs, false)
	e.starter.enqueue(e.batchable(ready)...)
	e.startRunners()
}

// runHook reports whether j is to be sent. Otherwise it ends the claim.
func (e *Engine) runHook(j *Job) bool {
	began := time.Now()
	p := e.awaitHook(j)
	if p.Failure == nil && p.Verdict.Action == gate.Pass {
		if j.Payload, j.rendering = p.Payload, p.Rendering; !strings.Contains(j.Warning, p.Warning) {
			j.Warning = strings.TrimPrefix(j.Warning+"; "+p.Warning, "; ")
		}
		return true
	}
	e.jobs.finishStarting(j)
	switch now := time.Now(); {
	case p.Failure == nil:
		j.verdict = p.Verdict
		e.jobs.mu.Lock()
		j.channel.noteFailure(j, now)
		e.jobs.mu.Unlock()
		e.stop(j)
	case e.loader.ctx.Err() != nil:
		e.release([]*Job{j}, "shutdown")
	default:
		j.startedAt, p.Failure.SinceClaim, p.Failure.NotAccepted = began, now.Sub(j.claimedAt), true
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
	e.jobs.countAbandoned(j.channel, 1)
	go func() {
		<-done
		e.jobs.countAbandoned(j.channel, -1)
	}()
	return failed("prepare: the hook did not return in time")
}

// batchable releases the jobs that cannot share a call with the first, now that their payloads are known.
func (e *Engine) batchable(jobs []*Job) []*Job {
	if len(jobs) < 2 {
		return jobs
	}
	first, p := jobs[0], jobs[0].provider
	alone := !p.Batching.Accepts(first)
	if alone {
		e.jobs.mu.Lock()
		p.unbatchedUntil = time.Now().Add(unbatchedFor)
		e.jobs.mu.Unlock()
	}
	return slices.DeleteFunc(jobs, func(j *Job) bool {
		surplus := j != first && (alone || !p.Batching.Accepts(j))
		if surplus {
			e.starter.abort([]*Job{j}, whySurplus)
		}
		return surplus
	})
}

// A packed job is claimed with only its manifest. It takes a slot when there is memory for its payload, which is loaded
// on the way to the starter. The provider's timeout, the rate limit and started_at therefore all apply after the load.

// Each size class has its own memory and connection, so that a login code with a logo never waits behind large mail.
const (
	smallPayloads = iota
	largePayloads
	// LoadConnections is the size of Config.LoadPool.
	LoadConnections
)

const (
	maxSmallPayload = 1 << 20
	loadTimeout     = time.Minute
	// A job whose load failed is due again after one of these delays.
	loadRetry    = 2 * time.Second
	missingRetry = 5 * time.Minute
)

// packed is the state of a packed job's payload.
type packed struct {
	manifest content.Manifest
	class    int
	err      error
}

// newPacked returns nil for a plain job.
func newPacked(row *store.Claimed) *packed {
	if !row.Packed {
		return nil
	}
	p := new(packed)
	if p.manifest, p.err = content.Decode(row.Payload); p.manifest.Bytes > maxSmallPayload {
		p.class = largePayloads
	}
	return p
}

// subqueue separates the waiting jobs of a size class, so that others can pass them while they wait for memory.
func (p *packed) subqueue(of string) string {
	return of + [...]string{smallPayloads: "#small", largePayloads: "#large"}[p.class]
}

// payloadMemory holds the free bytes of each size class. It is guarded by claimedJobs.mu.
type payloadMemory [LoadConnections]int

func newPayloadMemory(budget int) payloadMemory {
	return payloadMemory{smallPayloads: budget / 4, largePayloads: budget - budget/4}
}

// admits lets the last job exceed the budget, so that smaller payloads cannot starve a larger one.
func (m *payloadMemory) admits(j *Job) bool { return j.packed == nil || m[j.packed.class] > 0 }

func (m *payloadMemory) take(j *Job) {
	if j.packed != nil {
		m[j.packed.class] -= j.packed.manifest.Bytes
	}
}

func (m *payloadMemory) release(j *Job) {
	if j.packed == nil {
		return
	}
	m[j.packed.class] += j.packed.manifest.Bytes
	if j.state == starting { // a runner drops the payload itself
		j.Payload = nil
	}
}

// loader loads payloads, one at a time in each size class.
type loader struct {
	ctx   context.Context // done when shutdown begins
	locks [LoadConnections]sync.Mutex
}

// load gives j its complete payload or an error.
func (e *Engine) load(j *Job) {
	p := j.packed
	if p.err != nil {
		return
	}
	e.loader.locks[p.class].Lock()
	ctx, cancel := context.WithTimeout(e.loader.ctx, loadTimeout)
	if j.Sensitive {
		j.Payload, p.err = e.cfg.Store.LoadSensitive(ctx, e.cfg.LoadPool, j.Claimed, p.manifest.Bytes)
	} else {
		j.Payload, p.err = e.cfg.Store.LoadPayload(ctx, e.cfg.LoadPool, j.Tenant, &p.manifest)
	}
	cancel()
	e.loader.locks[p.class].Unlock()
}

// withPayload releases the jobs whose load failed and returns the rest. A release uses no attempt, and the circuit
// breaker does not see it.
func (s *starter) withPayload(jobs []*Job) []*Job {
	return slices.DeleteFunc(jobs, func(j *Job) bool {
		if j.packed == nil || j.packed.err == nil {
			return false
		}
		o := outcome{job: j, kind: released, why: "payload not loaded", decision: Decision{Delay: loadRetry}}
		if errors.Is(j.packed.err, content.ErrMissing) {
			o.result.Error, o.decision.Delay = content.ErrMissing.Error(), missingRetry
		}
		s.e.log.Warn("job.load_failed", "jobId", j.ID, "channel", j.Channel, "error", store.Describe(j.packed.err))
		s.e.jobs.finishStarting(j)
		s.e.record(o)
		return true
	})
}
