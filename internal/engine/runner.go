package engine

import (
	"context"
	"fmt"
	"runtime/debug"
	"slices"
	"sync"
	"time"

	"github.com/notifyq/notifyq/internal/base/timing"
	"github.com/notifyq/notifyq/internal/policy/breaker"
)

// startRunners starts a runner for each job that gets a slot.
func (e *Engine) startRunners() {
	for {
		j, direct := e.jobs.takeNext(time.Now())
		switch {
		case j == nil:
			return
		case direct:
			e.launch(j)
		default:
			e.starter.add(j)
		}
	}
}

// runFrom delivers j and then further jobs until none can start.
func (e *Engine) runFrom(j *Job) {
	if j.batch != nil {
		e.runBatch(j.batch.calling)
		return
	}

	for j != nil {
		result := e.attempt(j)
		j = e.conclude(j, result)
	}
}

// attempt calls the provider and converts a panic to a result. If the provider exits the goroutine, a deferred call
// concludes the job and starts a new runner.
//
//nolint:contextcheck // a delivery outlives its caller: it runs under e.deliveryCtx
func (e *Engine) attempt(j *Job) (result Result) {
	ctx := newDeliveryContext(e.deliveryParent(j), j.deadline)
	returned := false
	defer func() {
		ctx.end()
		j.longCall.release()

		if returned {
			return
		}

		panicked := recover()
		result = e.reportCrash(j, panicked)
		if panicked != nil {
			return
		}

		// The goroutine is exiting, so the caller will not get the result.
		if next := e.conclude(j, result); next != nil {
			go e.runFrom(next)
		}
	}()

	result = e.deliver(ctx, j)
	returned = true
	return result
}

// reportCrash logs a call that did not return, and returns its result. panicked is nil if the provider exited the goroutine.
func (e *Engine) reportCrash(j *Job, panicked any) Result {
	if panicked == nil {
		e.log.Error("provider.exited", "jobId", j.ID, "channel", j.Channel)
		return Result{Class: ClassPanic, Error: "the provider ended its goroutine"}
	}

	e.log.Error("provider.panicked",
		"jobId", j.ID,
		"channel", j.Channel,
		"panicType", fmt.Sprintf("%T", panicked),
		"stack", string(debug.Stack()),
	)
	return Result{Class: ClassPanic, Error: e.cfg.Clean(fmt.Sprintf("the provider panicked: %v", panicked))}
}

// conclude processes a result and returns the next job. If the watchdog or the drain has already concluded j, it discards
// the result and returns nil, because the runner no longer has a slot.
func (e *Engine) conclude(j *Job, result Result) *Job {
	if !j.tryConclude() {
		e.jobs.callReturned(j)
		return nil
	}

	j.Payload = nil
	e.recordResult(j, result)
	return e.finishAndTakeNext(j)
}

// finishAndTakeNext gives back j's slot and takes the next job that may start without the starter.
func (e *Engine) finishAndTakeNext(j *Job) *Job {
	next, direct := e.jobs.finish(j, time.Now())
	for next != nil && !direct {
		e.starter.add(next)
		next, direct = e.jobs.takeNext(time.Now())
	}
	return next
}

// runBatch makes one call for several jobs. It concludes them even if the provider panics or exits the goroutine.
//
//nolint:contextcheck // see attempt
func (e *Engine) runBatch(jobs []*Job) {
	ctx := newDeliveryContext(e.deliveryParent(jobs...), jobs[0].deadline)
	var results []Result
	defer func() {
		ctx.end()
		jobs[0].longCall.release()
		if results == nil {
			result := e.reportCrash(jobs[0], recover())
			results = slices.Repeat([]Result{result}, len(jobs))
		}
		e.concludeBatch(jobs, results)
	}()

	results = e.cfg.DeliverBatch(ctx, jobs)
}

// concludeBatch is like conclude. The breaker counts calls, so it sees a run of equal results only once.
func (e *Engine) concludeBatch(jobs []*Job, results []Result) {
	var observed Result
	var consequence breaker.Consequence
	for i, j := range jobs {
		if !j.tryConclude() {
			e.jobs.callReturned(j)
			continue
		}

		result := results[i]
		now := time.Now()
		differs := result.Class != observed.Class || result.Error != observed.Error
		if differs || result.hasNarrowScope() {
			observed = result
			consequence = e.observeCall(j, &result, now)
		}

		j.Payload = nil
		e.record(e.outcomeOf(j, result, consequence, now))
		e.jobs.finishInBatch(j, now)
	}

	e.startRunners()
}

// recordResult turns the result of a call into an outcome.
func (e *Engine) recordResult(j *Job, r Result) {
	now := time.Now()
	consequence := e.observeCall(j, &r, now)
	e.record(e.outcomeOf(j, r, consequence, now))
}

func (e *Engine) outcomeOf(j *Job, result Result, consequence breaker.Consequence, now time.Time) outcome {
	if j.Sensitive {
		result.withholdTexts(j.Warning)
	}

	if result.Class == ClassSent {
		return outcome{job: j, kind: sent, result: result, endedAt: now}
	}

	result.CircuitOpen = consequence.CircuitOpen
	result.SinceClaim = now.Sub(j.claimedAt)

	e.jobs.mu.Lock()
	failover := j.Provider() != "" && j.channel.reroute(j, &result, now)
	e.jobs.mu.Unlock()

	// A failure that is the provider's fault uses no attempt.
	misconfigured := result.Class == ClassMisconfigured && (!consequence.Blamed || failover)
	outage := result.Class == ClassUnavailable && consequence.Outage
	blameless := misconfigured || outage || result.Postponed

	// The exception is a call that may have been accepted. A refund stores no attempt, and would lose that fact.
	if blameless && !result.NotAccepted {
		result.Class = ClassTransient
	}

	// A job that fails over on its last attempt keeps that attempt for the next provider.
	keepsLastAttempt := failover && j.AttemptCount >= j.MaxAttempts
	freeProbe := j.isFreeProbe(&result, consequence)
	result.Refunded = result.NotAccepted && (blameless || keepsLastAttempt || freeProbe)

	o := outcome{
		job:      j,
		kind:     retried,
		result:   result,
		endedAt:  now,
		decision: e.cfg.Decide(j, result, j.Tried(now), e.cfg.Random()),
	}

	switch {
	case !o.decision.Retry:
		o.kind = finished
	case result.Refunded:
		o.kind = released
		o.why = "provider " + string(result.Class)
	}

	switch {
	case failover:
		o.decision.Delay = 0
	case o.decision.Retry && j.retriesEarly(&result, consequence, o.decision.Delay):
		o.decision.Delay = breaker.AccountProbeEvery
	case o.decision.Resumable:
		o.resumeOn = e.jobs.resumeOn(j, o.decision.LastCall)
	}
	return o
}

// watchEvery is the watchdog's polling interval.
const watchEvery = 50 * time.Millisecond

// abandonGrace returns how long a call may outlive its context before it is abandoned. It is well within the lease
// margin that every start requires.
func (e *Engine) abandonGrace(ch *channelState) time.Duration {
	return ch.leaseMargin / 2
}

// watchdogLoop abandons calls that outlive their context. Their goroutines cannot be stopped, only counted. It sleeps while no
// job is running.
func (e *Engine) watchdogLoop(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-e.jobs.slots.busy:
		}

		for e.jobs.anyActive() && ctx.Err() == nil {
			since := time.Now()
			timing.Sleep(ctx, watchEvery)
			e.jobs.sampleSlotWaits(since, time.Now())
			e.cancelExpiring()
			e.abandonOverdue()
		}
	}
}

func (e *Engine) abandonOverdue() {
	now := time.Now()
	for _, j := range e.jobs.overdueJobs(now, e.abandonGrace) {
		if !j.tryConclude() {
			continue
		}

		e.log.Error("provider.stuck",
			"jobId", j.ID,
			"channel", j.Channel,
			"attempt", j.AttemptCount,
			"durationMs", now.Sub(j.startedAt).Milliseconds(),
		)
		e.recordResult(j, Result{Class: ClassTimeout, Unanswered: true, Error: "the provider did not return in time"})
		e.release(e.jobs.abandon(j), "provider stuck")
		e.startRunners()
	}
}

// deliveryContext is a lazy context.WithDeadline. Most calls never use Done, so the timer and the registration with the
// parent are created on first use. This saves a tenth of a job's CPU time in Go.
type deliveryContext struct {
	parent   context.Context
	deadline time.Time

	mu     sync.Mutex
	inner  context.Context // nil until Done is called
	cancel context.CancelFunc
	ended  bool
}

func newDeliveryContext(parent context.Context, deadline time.Time) *deliveryContext {
	return &deliveryContext{parent: parent, deadline: deadline}
}

func (c *deliveryContext) Deadline() (time.Time, bool) { return c.deadline, true }

func (c *deliveryContext) Done() <-chan struct{} { return c.innerContext().Done() }

func (c *deliveryContext) Err() error { return c.innerContext().Err() }

// Value delegates to the inner context once it exists, so that package context can attach children without a goroutine.
func (c *deliveryContext) Value(key any) any {
	c.mu.Lock()
	inner := c.inner
	c.mu.Unlock()

	if inner != nil {
		return inner.Value(key)
	}

	return c.parent.Value(key)
}

func (c *deliveryContext) innerContext() context.Context {
	c.mu.Lock()
	defer c.mu.Unlock()

	if c.inner == nil {
		c.inner, c.cancel = context.WithDeadline(c.parent, c.deadline)
		if c.ended {
			c.cancel()
		}
	}
	return c.inner
}

// end cancels the context.
func (c *deliveryContext) end() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.ended = true
	if c.cancel != nil {
		c.cancel()
	}
}
