package engine

import (
	"time"

	"github.com/notifyq/notifyq/internal/policy/breaker"
	"github.com/notifyq/notifyq/internal/store"
)

// verdict is what the end of a call changed on the board.
type verdict struct {
	breaker.Verdict
	events  []breaker.Event
	surplus []*Job
}

// judge reports a call to the breaker.
func (b *board) judge(j *Job, r *Result, now time.Time) (v verdict) {
	b.mu.Lock()
	defer b.mu.Unlock()
	l, call := j.lane, j.call(now)
	if !j.slow {
		l.speed.add(now.Sub(j.startedAt), now)
	}
	j.provider.breaker.Timed(&call, r.Class == ClassSent)
	switch r.Class {
	case ClassSent:
		if scope := j.scope(); scope == "" || store.IsGroupSubqueue(scope) {
			l.sync.healthyAt = now
		}
		j.provider.breaker.Succeeded(&call)
	case ClassPermanent:
	default:
		f := breaker.Failure{Cause: r.cause(), Scope: r.Scope, Wait: r.RetryAfter, Cost: l.costOf(j, now)}
		if j.RefusedFor != 0 {
			f.RefusedAt = j.claimedAt.Add(-j.RefusedFor)
		}
		v.Verdict = j.provider.breaker.Failed(&call, f)
	}
	v.events, v.surplus = l.events(j.provider), b.recheck(l, now)
	return v
}

// costOf returns by how long j's call delayed a backlog, or 0 if there is none.
func (l *lane) costOf(j *Job, now time.Time) time.Duration {
	if l.backlog == 0 {
		return 0
	}
	return max(now.Sub(j.startedAt)/time.Duration(l.share.runMost), l.pace.meanGap)
}

func (r *Result) cause() breaker.Cause {
	switch {
	case r.Throttled:
		return breaker.Throttled
	case r.Unanswered:
		return breaker.Unanswered
	case r.Class == ClassMisconfigured:
		return breaker.Misconfigured
	case r.Class == ClassUnavailable:
		return breaker.Unavailable
	}
	return breaker.Failing
}

// decide turns the result of a call into an outcome.
func (e *Engine) decide(j *Job, r Result) {
	now := time.Now()
	e.record(e.outcomeOf(j, r, e.judge(j, &r, now), now))
}

func (e *Engine) judge(j *Job, r *Result, now time.Time) breaker.Verdict {
	v := e.board.judge(j, r, now)
	e.report(j.lane, j.provider, v.events)
	e.releaseSurplus(v.surplus)
	return v.Verdict
}

func (e *Engine) outcomeOf(j *Job, r Result, v breaker.Verdict, now time.Time) outcome {
	if j.Sensitive {
		r.withholdTexts(j.Warning)
	}
	if r.Class == ClassSent {
		return outcome{job: j, kind: sent, result: r, ended: now}
	}
	r.CircuitOpen, r.SinceClaim = v.Held, now.Sub(j.claimedAt)
	e.board.mu.Lock()
	failover := j.Provider() != "" && j.lane.reroute(j, &r, now)
	e.board.mu.Unlock()
	r.Refunded = (r.Class == ClassMisconfigured && (!v.Blamed || failover)) || (r.Class == ClassUnavailable && v.Outage) ||
		(failover && r.NotAccepted && j.AttemptCount >= j.MaxAttempts) // the last attempt is kept for the next provider
	o := outcome{job: j, kind: retried, result: r, ended: now, decision: e.cfg.Decide(j, r, j.Tried(now), e.cfg.Random())}
	switch {
	case !o.decision.Retry:
		o.kind = finished
	case r.Refunded:
		o.kind, o.why = released, "provider "+string(r.Class)
	}
	switch {
	case failover:
		o.decision.Delay = 0
	case o.decision.Resumable:
		e.board.mu.Lock()
		defer e.board.mu.Unlock()
		o.resumeOn = j.provider.resumeKey(j.provider.breaker.ResumeOn(j.traits, j.startedAt.Add(-j.TriedFor), j.Resumed, o.decision.LastCall))
	}
	return o
}

// events returns the changes of p's circuits. They decide whether the other providers can fail over to p.
func (l *lane) events(p *provider) []breaker.Event {
	events := p.breaker.Events()
	for _, other := range l.failover {
		if len(events) > 0 && other != p {
			other.breaker.Republish()
		}
	}
	return events
}

// report logs changes of circuits. It names no tenant, destination or error text, which may be personal; the job does.
func (e *Engine) report(l *lane, p *provider, events []breaker.Event) {
	for _, ev := range events {
		log := e.log.With("jobId", ev.Job, "channel", l.Channel, "scope", breaker.KindName(ev.Kind))
		if p.Name != "" {
			log = log.With("provider", p.Name)
		}
		switch {
		case ev.Change == breaker.Closed && ev.Wide:
			log.Info("provider.recovered")
		case ev.Change == breaker.Closed:
			log.Info("circuit.closed")
		case ev.Change == breaker.Confirmed:
			log.Warn("provider.stopped")
		case ev.Cause == breaker.Misconfigured:
			log.Error("provider.misconfigured", "pauseMs", ev.Cooldown.Milliseconds())
		case ev.Change == breaker.Opened && ev.Wide:
			log.Warn("provider.doubted", "class", classOf(ev.Cause), "pauseMs", ev.Cooldown.Milliseconds())
		case ev.Change == breaker.Opened:
			log.Warn("circuit.opened", "cause", ev.Cause)
		}
	}
	if len(events) > 0 {
		e.board.nudge()
		e.cfg.CircuitChanged()
	}
}

func classOf(cause breaker.Cause) Class {
	switch cause {
	case breaker.Unanswered:
		return ClassTimeout
	case breaker.Unavailable:
		return ClassUnavailable
	default:
		return ClassTransient
	}
}

// whySurplus is the reason of routine releases, which are logged only at debug level.
const whySurplus = "not starting soon"

// releaseSurplus releases jobs that will not start soon.
func (e *Engine) releaseSurplus(jobs []*Job) { e.release(jobs, whySurplus) }

// release returns jobs that hold no slot to their places in the queue, unless the gate has decided otherwise.
func (e *Engine) release(jobs []*Job, why string) {
	for _, j := range jobs {
		if j.stopped() {
			e.stop(j)
		} else {
			e.record(outcome{job: j, kind: released, why: why})
		}
	}
}
