package engine

import (
	"context"
	"slices"
	"time"

	"github.com/notifyq/notifyq/internal/policy/breaker"
	"github.com/notifyq/notifyq/internal/store"
)

// breakerUpdate is the breaker's assessment of a call, with the circuits that changed and the waiting jobs to release.
type breakerUpdate struct {
	breaker.Consequence
	events  []breaker.Event
	surplus []*Job
}

// observeCall reports a call to the breaker.
func (cj *claimedJobs) observeCall(j *Job, result *Result, now time.Time) breakerUpdate {
	cj.mu.Lock()
	defer cj.mu.Unlock()

	ch := j.channel
	if !j.slow {
		ch.latency.add(now.Sub(j.startedAt), now)
		j.noteAccountLatency(now)
	}

	// A probe that gave evidence has spent its grant. Otherwise forgetLocked keeps the grant for another job.
	if result.givesEvidence() {
		j.grant = nil
	}

	call := j.breakerCall(now)
	j.provider.breaker.RecordLatency(&call, result.Class == ClassSent)

	var update breakerUpdate
	switch result.Class {
	case ClassSent:
		if scope := j.scope(); scope == "" || store.IsGroupSubqueue(scope) {
			ch.sync.healthyAt = now
		}
		j.provider.breaker.Succeeded(&call)
	case ClassPermanent:
		// The failure says nothing about other jobs.
	default:
		failure := breaker.Failure{
			Cause: result.cause(),
			Scope: result.Scope,
			Wait:  result.RetryAfter,
			Cost:  ch.costOf(j, now),
			Retry: j.AttemptCount > 1 || j.RefusedFor > 0,
		}
		if result.Postponed { // the provider holds back one server, and still makes the tenant's other calls
			failure.Scope = store.ScopeRecipient
		}
		if j.RefusedFor != 0 {
			failure.RefusedAt = j.claimedAt.Add(-j.RefusedFor)
		}
		update.Consequence = j.provider.breaker.Failed(&call, failure)
	}

	update.events = ch.circuitEvents(j.provider)
	update.surplus = cj.recheckLocked(ch, now)
	return update
}

// costOf returns by how long j's call delayed a backlog, or 0 if there is none.
func (ch *channelState) costOf(j *Job, now time.Time) time.Duration {
	if ch.backlogPriority == 0 {
		return 0
	}
	return max(now.Sub(j.startedAt)/time.Duration(ch.share.maxRunning), ch.sendRate.meanGap)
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

func (e *Engine) observeCall(j *Job, r *Result, now time.Time) breaker.Consequence {
	update := e.jobs.observeCall(j, r, now)
	e.logCircuitEvents(j.channel, j.provider, update.events)
	e.releaseSurplus(update.surplus)
	return update.Consequence
}

// circuitEvents returns the changes of p's circuits. They decide whether the other providers can fail over to p.
func (ch *channelState) circuitEvents(p *provider) []breaker.Event {
	events := p.breaker.Events()
	for _, other := range ch.failover {
		if len(events) > 0 && other != p {
			other.breaker.Republish()
		}
	}
	return events
}

// logCircuitEvents logs changes of circuits. It logs a job ID instead of the tenant, destination or error text, which
// may be personal.
func (e *Engine) logCircuitEvents(ch *channelState, p *provider, events []breaker.Event) {
	for _, ev := range events {
		log := e.log.With("jobId", ev.Job, "channel", ch.Channel, "scope", breaker.KindName(ev.Kind))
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
		case ev.Cause == breaker.Misconfigured && !ch.isLookedUp(p): // only its tenant can fix such an account
			log.Error("provider.misconfigured", "pauseMs", ev.Cooldown.Milliseconds())
		case ev.Change == breaker.Opened && ev.Wide:
			log.Warn("provider.doubted", "class", classOf(ev.Cause), "pauseMs", ev.Cooldown.Milliseconds())
		case ev.Change == breaker.Opened:
			log.Warn("circuit.opened", "cause", ev.Cause)
		}
	}

	if len(events) > 0 {
		e.jobs.wakeClaimer()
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

// Outages lists the channels that fail as a whole for this worker.
func (e *Engine) Outages() []store.OpenCircuit {
	e.jobs.mu.Lock()
	defer e.jobs.mu.Unlock()

	works := func(p *provider) bool {
		_, _, down := p.breaker.Outage()
		return !down
	}

	var outages []store.OpenCircuit
	for _, ch := range e.claimer.channels {
		if len(ch.failover) == 0 {
			continue
		}

		probeAt, job, down := ch.failover[0].breaker.Outage()
		if down && !slices.ContainsFunc(ch.failover, works) {
			outages = append(outages, store.OpenCircuit{Channel: ch.Channel, Until: probeAt, Job: job})
		}
	}
	return outages
}

const (
	// signalsEvery is how often a claim also reads store.Signals.
	signalsEvery     = 500 * time.Millisecond
	idleSignalsEvery = 5 * time.Second
	// keepHighSlotFor is how long a worker keeps the HIGH slot without a new sign of HIGH jobs, and how often it
	// reports them.
	keepHighSlotFor = time.Hour
)

// channelSync is what a channel has to exchange with the other workers.
type channelSync struct {
	hadJobs          bool // jobs were claimed since signalsAt
	signalsAt        time.Time
	heldProviders    []string // the providers that have stored holds; see store.Signals
	resumable        bool
	healthyAt        time.Time // when a call last succeeded outside any restriction
	sawHigh          bool
	highReportedAt   time.Time // when this worker last reported that HIGH jobs are in use
	retryAt          time.Time // the earliest next sync after an error
	probedAt         time.Time
	startsSinceProbe int
	bypassAt         time.Time
	probes           []*probe // probes whose jobs the next claims take
	unspentGrants    []*grant
	searchAt         time.Time // the earliest next use of an unspent grant
}

func (s *channelSync) hasPendingWork(now time.Time) bool {
	mayResumeJobs := s.resumable && now.Sub(s.healthyAt) < time.Second
	return len(s.heldProviders) > 0 || s.highReportDue(now) || mayResumeJobs
}

func (s *channelSync) highReportDue(now time.Time) bool {
	return s.sawHigh && now.Sub(s.highReportedAt) >= keepHighSlotFor
}

// takeSignalsTurn reports whether the claim that is being planned should read store.Signals.
// If so, it counts them as read.
func (s *channelSync) takeSignalsTurn(now time.Time) bool {
	interval := idleSignalsEvery
	if s.hadJobs {
		interval = signalsEvery
	}
	if now.Sub(s.signalsAt) < interval {
		return false
	}
	s.signalsAt = now
	s.hadJobs = false
	return true
}

func (ch *channelState) applySignals(s store.Signals, now time.Time) {
	ch.sync.heldProviders = s.Held
	ch.sync.resumable = s.Resumable
	if s.HighInUse {
		ch.highSeenAt = now
	}
}

// syncRetry is the pause after a failed sync.
const syncRetry = time.Second

// syncChannel exchanges circuits, successes and the use of HIGH jobs with the other workers. A healthy channel has nothing to
// exchange.
func (c *claimer) syncChannel(ctx context.Context, ch *channelState) {
	if time.Now().Before(ch.sync.retryAt) {
		return
	}

	ctx, cancel := c.engine.callContext(ctx)
	defer cancel()

	if err := c.syncOnce(ctx, ch); err != nil {
		ch.sync.retryAt = time.Now().Add(syncRetry)
		c.engine.log.Warn("provider.doubt_failed", "channel", ch.Channel, "error", store.Describe(err))
	}
}

func (c *claimer) syncOnce(ctx context.Context, ch *channelState) error {
	if err := c.syncHolds(ctx, ch); err != nil {
		return err
	}
	if err := c.findNewest(ctx, ch); err != nil {
		return err
	}
	if err := c.resumeJobs(ctx, ch); err != nil {
		return err
	}
	return c.reportHigh(ctx, ch)
}

func (c *claimer) syncHolds(ctx context.Context, ch *channelState) error {
	held := ch.sync.heldProviders
	ch.sync.heldProviders = nil
	for _, p := range ch.providers {
		if err := c.syncProvider(ctx, ch, p, slices.Contains(held, p.Name)); err != nil {
			return err
		}
	}
	return nil
}

// syncProvider stores the changes to p's circuits, applies those of other workers, and starts the probes that were
// granted. held says whether the database has holds for p.
func (c *claimer) syncProvider(ctx context.Context, ch *channelState, p *provider, held bool) error {
	cj := c.engine.jobs
	sent := time.Now()

	cj.mu.Lock()
	heldPartitions := ch.heldPartitions(p, sent)
	demand := cj.probeDemandLocked(ch, p, heldPartitions, sent)
	changes, needed := p.breaker.Changes(demand, sent)
	changes.Provider = p.Name
	ch.markFailedOver(p, changes.Opened, sent)
	ch.markFailedOver(p, changes.Renewed, sent)
	changes.Opened = ch.withBoundTenants(p, changes, heldPartitions, sent)
	cj.mu.Unlock()

	if !needed && !held {
		return nil
	}

	rows, grants, err := c.queue.SyncHolds(ctx, c.engine.cfg.Pool, ch.Channel, changes)
	if err != nil {
		return err
	}

	cj.mu.Lock()
	grants = append(grants, p.breaker.Synced(changes, rows, sent, time.Now())...)
	events := ch.circuitEvents(p)
	cj.mu.Unlock()

	c.engine.logCircuitEvents(ch, p, events)
	for _, g := range grants {
		if err := c.startProbe(ctx, ch, p, g, heldPartitions[g.Scope]); err != nil {
			return err
		}
	}
	return nil
}

// resumeJobs ends the long waits after unanswered calls in the scopes where calls succeed again.
func (c *claimer) resumeJobs(ctx context.Context, ch *channelState) error {
	if !ch.sync.resumable {
		return nil
	}

	cj := c.engine.jobs
	var successes []store.Success
	totals := make([]int, len(ch.providers))

	cj.mu.Lock()
	for i, p := range ch.providers {
		var own []store.Success
		own, totals[i] = p.breaker.Successes(p.resumed, time.Now())
		for _, s := range own {
			successes = append(successes, store.Success{Scope: p.resumeKey(s.Scope), StartedAgo: s.StartedAgo})
		}
	}
	cj.mu.Unlock()

	if len(successes) == 0 {
		return nil
	}

	resumed, err := c.queue.ResumeJobs(ctx, c.engine.cfg.Pool, ch.Channel, successes)

	// Claim even after an error, because the update may have committed.
	if resumed > 0 {
		cj.requestClaim()
	}
	if err != nil {
		return err
	}

	// After a full batch, the same successes may resume more jobs.
	if resumed < store.ResumeBatch {
		for i, p := range ch.providers {
			p.resumed = totals[i]
		}
	}
	return nil
}

func (c *claimer) reportHigh(ctx context.Context, ch *channelState) error {
	cj := c.engine.jobs
	now := time.Now()

	cj.mu.Lock()
	due := ch.sync.highReportDue(now)
	ch.sync.sawHigh = false
	cj.mu.Unlock()

	if !due {
		return nil
	}

	if err := c.queue.MarkHighInUse(ctx, c.engine.cfg.Pool, ch.Channel); err != nil {
		return err
	}
	ch.sync.highReportedAt = now
	return nil
}
