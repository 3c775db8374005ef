package breaker

import (
	"math/bits"
	"slices"
	"time"

	"github.com/google/uuid"

	"github.com/notifyq/notifyq/internal/store"
)

// Cause is why a call failed, and why a scope is held back. The values are stored and reported.
type Cause string

// The causes.
const (
	Failing       Cause = "failing"
	Unanswered    Cause = "unanswered"
	Misconfigured Cause = "misconfigured"
	Unavailable   Cause = "unavailable"
	Throttled     Cause = "throttled"
)

// ScopeMessage is the stated scope of a failure that concerns only one job.
const ScopeMessage store.ScopeKind = -1

// Failure describes a failed call.
type Failure struct {
	Cause     Cause
	Scope     store.ScopeKind // the scope that the provider stated; 0: unknown
	Wait      time.Duration   // the pause that the provider asked for
	Cost      time.Duration   // by how long the call delayed a backlog
	RefusedAt time.Time       // when the job's run of account errors began; zero if this is not part of one
	Retry     bool            // the job has failed before
}

// concernsAccount reports whether the failure by its nature concerns more than one destination.
func (f *Failure) concernsAccount() bool { return f.Cause == Misconfigured || f.Cause == Unavailable }

// Consequence is what a failure means for its job.
type Consequence struct {
	CircuitOpen bool // the job is in an open circuit
	Outage      bool // that circuit covers the tenant, or nothing has succeeded since it opened
	Blamed      bool // an account error is the job's own fault
	Paused      bool // only HIGH jobs may probe that circuit; see AccountProbeEvery
	DuringPause bool // the call was such a probe
}

const (
	// openAfter is how many consecutive failures open a circuit. With three, a list with 30 % bad recipients would open
	// it every 50 calls.
	openAfter = 10
	// In a large fleet each worker sees few calls, so fewer failures suffice if they last while other scopes succeed.
	sparseOpenAfter = 4
	sparseRun       = 4 * time.Second
	// Calls that fail at the same moment may share one broken connection, so a run must also last.
	minFailing   = time.Second
	minThrottled = 10 * time.Second
	// briefWaitFactor multiplies openAfter for a brief run of RetryAfter, which is usually about single jobs.
	briefWaitFactor = 10

	// maxFalseAlarms bounds how often openAfter is doubled.
	maxFalseAlarms = 7
	// A provider's wait applies to the whole scope up to these limits. They are short where the scope is a guess.
	maxStatedWait   = time.Hour
	maxInferredWait = time.Minute
	maxJobWait      = 2 * time.Second // probably meant for one job
	// AccountProbeEvery is how often a HIGH job probes a tenant's own account that has asked for a longer pause. The tenant may
	// have switched to another server.
	AccountProbeEvery = time.Minute
	// MaxHeldBackoff caps the backoff of a job in an open circuit, so that it is due soon after the circuit closes.
	MaxHeldBackoff = 2 * time.Minute
	// idleAfter is how long a circuit stays open when it has no jobs left to hold back.
	idleAfter = 10 * time.Second
)

type circuit struct {
	failures    evidence
	succeededAt time.Time // start of the latest successful call

	// falseAlarms counts openings that ended within the first cooldown. Such failures have no scope in common, and holding
	// back only delays the good jobs among them.
	falseAlarms int

	ramp ramp

	open     bool
	wide     bool // see store.Hold
	strict   bool // every priority is held
	cause    Cause
	job      uuid.UUID
	openedAt time.Time
	closedAt time.Time // see clearSlowDebt
	waitEnd  time.Time // the earliest time at which a probe is allowed
	pauseEnd time.Time // until then, only HIGH jobs may probe; see AccountProbeEvery
	idleAt   time.Time // when the circuit closes if it holds back no jobs
	sharing

	// deferring means that retries share one probe per AccountProbeEvery. Untried jobs probe as usual, because the account may
	// defer only some recipients.
	deferring bool
}

// holds reports whether the circuit stops jobs of a priority. A higher priority passes until it has failed too, because
// a campaign's failures say little about invoices or login codes.
func (c *circuit) holds(priority int) bool {
	return c.open && (c.strict || priority <= c.failures.priority)
}

// probeAllowedAt returns when the wait that the provider has imposed ends for a job.
func (c *circuit) probeAllowedAt(isHigh bool) time.Time {
	if isHigh {
		return c.waitEnd
	}
	return latest(c.waitEnd, c.pauseEnd)
}

// retryIn returns the time until the next grant for a retry.
func (c *circuit) retryIn(cooldown time.Duration) time.Duration {
	if c.deferring {
		return AccountProbeEvery
	}
	return cooldown
}

// pausedAt reports whether t is within an account's long pause.
func (c *circuit) pausedAt(t time.Time) bool { return !t.Before(c.openedAt) && t.Before(c.pauseEnd) }

// Succeeded records a successful call.
func (b *Breaker) Succeeded(call *Call) {
	b.successes.add(call)
	b.failStreak = 0
	b.answers.add(false, call.Ended)
	b.fleet.recordSuccess(call)

	throttled := false
	for scope := range b.statesOf(call.Traits) {
		throttled = throttled || scope.throttle.Active()
		scope.throttle.recordSuccess(call)

		circuit := &scope.circuit

		// A call that was already running when the circuit opened may not show a recovery. Ignore it if it began well
		// before the failures, or ended during the wait that they imposed.
		stale := call.Started.Before(circuit.failures.since.Add(-minFailing)) || call.Ended.Before(circuit.probeAllowedAt(false))
		if circuit.open && !call.Started.After(circuit.openedAt) && stale {
			continue
		}

		if circuit.open {
			b.close(scope, call)
		}

		circuit.failures = evidence{}
		circuit.aloneUntil = time.Time{}
		circuit.succeededAt = latest(circuit.succeededAt, call.Started)
	}

	if !throttled {
		b.unthrottledAt = call.Ended
	}
}

func (b *Breaker) close(scope *scopeState, call *Call) {
	circuit := &scope.circuit
	circuit.open = false
	circuit.job = call.Job

	// After a false alarm, resume at full speed, and require more failures next time. After a real outage, ramp up.
	if call.Ended.Sub(circuit.openedAt) < b.cfg.Cooldown.First {
		circuit.falseAlarms = min(circuit.falseAlarms+1, maxFalseAlarms)
	} else {
		circuit.falseAlarms = 0
		circuit.ramp = ramp{since: call.Ended}
	}

	b.fleet.close(scope.Scope)

	// Only a new call shows that the scope has recovered. The success of an earlier one suggests that just some calls
	// hang.
	if call.Started.After(circuit.openedAt) {
		b.clearSlowDebt(scope, call.Ended)
	}

	b.emit(Closed, scope, 0)
}

// Failed records a failed call. Permanent errors are not reported: they say nothing about other jobs.
func (b *Breaker) Failed(call *Call, failure Failure) Consequence {
	held := b.widestOpenCircuit(call.Traits, low)
	duringPause := held != nil && held.circuit.pausedAt(call.Started)

	blamed := false
	if failure.Cause == Misconfigured {
		accountHeld := held != nil && held.Kind >= store.ScopeTenant
		blamed = b.successes.blame(call, &failure) && !accountHeld
	}

	b.noteFailure(call)
	b.answers.add(failure.Cause == Unanswered, call.Ended)
	suspects := b.suspectScopes(call, failure.Scope)
	if failure.Cause == Throttled {
		b.recordThrottled(suspects, call, &failure)
	}

	widest := b.addEvidence(suspects, held, call, &failure, blamed)
	if widest != nil && b.restrict(widest) {
		b.open(widest, call, &failure)
		held = widest

		// Another worker may have begun the pause.
		duringPause = duringPause || (held.circuit.pausedAt(call.Ended) && b.fleet.isOpen(held.Scope))
	}

	if held == nil {
		return Consequence{Blamed: blamed}
	}
	return Consequence{
		CircuitOpen: true,
		Outage:      held.Kind >= store.ScopeTenant || !b.successes.latest.After(held.circuit.failures.since),
		Blamed:      blamed,
		Paused:      held.circuit.pausedAt(call.Ended),
		DuringPause: duringPause,
	}
}

// defersHighJob reports whether a tenant's account has asked a HIGH job for a long wait, without saying what else must wait.
func (b *Breaker) defersHighJob(call *Call, failure *Failure) bool {
	return b.cfg.Serves == EachTenant && call.Priority == high && failure.Scope == 0 && failure.Wait > AccountProbeEvery
}

// addEvidence counts a failure against its suspects, and returns the widest one whose circuit should open, or nil. held is
// the widest circuit that already holds the call's job, or nil.
func (b *Breaker) addEvidence(suspects []*scopeState, held *scopeState, call *Call, failure *Failure, blamed bool) *scopeState {
	var widest *scopeState
	for _, suspect := range suspects {
		if failure.Cause == Unanswered {
			suspect.timeouts.add(call)
		}

		explainedByHeld := held != nil && suspect.Kind > held.Kind && failure.Scope == 0
		hungBeforeRecovery := call.Started.Before(suspect.circuit.succeededAt) && call.Ended.Sub(call.Started) > minFailing
		alreadyCounted := blamed && slices.Contains(suspect.circuit.failures.jobs, call.jobKey())
		if explainedByHeld || hungBeforeRecovery || alreadyCounted {
			continue
		}

		if suspect.circuit.open {
			b.recordFailureWhileOpen(suspect, call, failure)
			continue
		}

		suspect.circuit.failures.add(call)
		widerThanHeld := held == nil || suspect.Kind > held.Kind
		explainedByFleet := widest != nil && b.fleet.isOpen(widest.Scope) && !b.fleet.isOpen(suspect.Scope)
		if widerThanHeld && !explainedByFleet && b.shouldOpen(suspect, call, failure) {
			widest = suspect
		}
	}
	return widest
}

// Failing reports whether the last few calls of t's tenant, or of several tenants, have all failed, and when the last did.
func (b *Breaker) Failing(t Traits) (last time.Time, failing bool) {
	for s := range b.statesOf(t) {
		failures := &s.circuit.failures
		run := len(failures.jobs) >= minDistinct && failures.spans(s.Kind, store.ScopeTenant, minDistinct, 0)
		tenantFails := s.Kind >= store.ScopeTenant && (s.circuit.open || run)
		if tenantFails || (s.circuit.open && s.circuit.wide) {
			last = latest(last, failures.last)
			failing = true
		}
	}
	return last, failing
}

// A provider is unreliable if it has left unreliableAfter of its last recentCalls unanswered.
const (
	unreliableAfter = 3
	recentCalls     = 10
)

// answerHistory tracks which of a provider's recent calls got no response.
type answerHistory struct {
	missing      uint // one bit for each call
	unreliableAt time.Time
}

func (a *answerHistory) add(missing bool, now time.Time) {
	const mask = 1<<recentCalls - 1

	a.missing = (a.missing << 1) & mask
	if missing {
		a.missing |= 1
		if a.unreliable() {
			a.unreliableAt = now
		}
	}
}

func (a *answerHistory) unreliable() bool { return bits.OnesCount(a.missing) >= unreliableAfter }

// Unreliable returns when an unanswered call was last one of several, and whether they are still among the recent calls.
// The successes between them keep every circuit closed.
func (b *Breaker) Unreliable() (at time.Time, still bool) {
	return b.answers.unreliableAt, b.answers.unreliable()
}

// widestOpenCircuit returns the widest open circuit that holds t, or nil.
func (b *Breaker) widestOpenCircuit(t Traits, priority int) *scopeState {
	var widest *scopeState
	for s := range b.statesOf(t) {
		if s.circuit.holds(priority) {
			widest = s
		}
	}
	return widest
}

// destinationExplains reports whether a run of failures has only one target, while calls to other destinations succeed.
func (b *Breaker) destinationExplains(run *evidence, call *Call) bool {
	return len(run.targets) <= 1 && b.successes.anyElsewhere(call.Destination)
}

// shouldOpen reports whether the failures of s, including the given latest one, are enough to open its circuit.
func (b *Breaker) shouldOpen(s *scopeState, call *Call, failure *Failure) bool {
	run := &s.circuit.failures

	// The failure is at least as wide as floor. An account error concerns the tenant, unless one destination explains it.
	floor := failure.Scope
	if floor == 0 && failure.concernsAccount() && !b.destinationExplains(run, call) {
		floor = store.ScopeTenant
	}

	minCalls := openAfter << s.circuit.falseAlarms
	lasted := call.Ended.Sub(run.since)
	sparse := lasted >= sparseRun && len(run.recipients) >= sparseOpenAfter && b.successes.latest.After(run.since)
	switch {
	case b.fleet.isOpen(s.Scope):
		// Another worker has already gathered the evidence.
		return true
	case !run.spans(s.Kind, floor, minDistinct, minDistinct):
		// A narrower scope explains the failures.
		return false
	case failure.pausesScope():
		return true
	case failure.Retry && b.defersHighJob(call, failure) && len(run.jobs) >= minDistinct:
		return true // each job would otherwise call once a minute
	case failure.concernsAccount() && floor >= store.ScopeTenant && b.successes.latest.IsZero():
		return true // nothing has ever worked
	case failure.Cause == Misconfigured && failure.Scope == store.ScopeProvider:
		return run.calls >= minDistinct // repeated logins can lock the account
	case failure.Cause == Misconfigured && floor >= store.ScopeRoute:
		return run.calls >= minCalls
	case failure.Cause == Throttled:
		return run.calls >= minCalls && lasted >= minThrottled && len(run.jobs) >= minDistinct
	case failure.Wait > 0 && failure.Scope == 0:
		if !sparse && lasted < minThrottled {
			minCalls *= briefWaitFactor
		}
	case sparse:
		minCalls = sparseOpenAfter << s.circuit.falseAlarms
	}

	affectsOthers := len(run.jobs) >= minDistinct || (failure.concernsAccount() && s.Kind > store.ScopeRecipient)
	return run.calls >= minCalls && lasted >= minFailing && affectsOthers
}

// pausesScope reports whether the provider asked a whole scope to pause. A second or less only lowers the rate.
func (f *Failure) pausesScope() bool {
	if f.Wait <= time.Second {
		return false
	}
	if f.Scope == store.ScopeRecipient {
		return f.Cause == Throttled
	}
	return f.Scope > store.ScopeRecipient
}

func (b *Breaker) open(scope *scopeState, call *Call, failure *Failure) {
	circuit := &scope.circuit
	circuit.open = true
	circuit.openedAt = call.Ended
	circuit.waitEnd = time.Time{}
	circuit.pauseEnd = time.Time{}
	circuit.deferring = false
	circuit.ramp = ramp{}

	// Even a narrow circuit counts as an outage of the channel if nothing has succeeded since its failures began.
	mayBeProvider := failure.Scope == 0 || failure.Scope == store.ScopeProvider
	nothingWorks := !b.successes.latest.After(circuit.failures.since)
	providerDown := scope.Kind == store.ScopeProvider || (mayBeProvider && nothingWorks)
	circuit.wide = providerDown && b.cfg.Serves == AllTenants

	circuit.sharing = sharing{aloneUntil: circuit.aloneUntil, probedAt: call.Ended, probeAt: call.Ended.Add(b.probeEvery())}
	b.extendOpenCircuit(scope, call, failure)
	b.emit(Opened, scope, b.cooldown(circuit))
}

func (b *Breaker) recordFailureWhileOpen(s *scopeState, call *Call, failure *Failure) {
	circuit := &s.circuit
	priority := circuit.failures.priority
	strict := circuit.strict
	circuit.failures.add(call)
	b.extendOpenCircuit(s, call, failure)

	// If the circuit now holds other priorities, the waiting jobs must be checked again.
	if circuit.failures.priority != priority || circuit.strict != strict {
		b.version++
	}

	// Log at most one failed probe for each cooldown.
	if circuit.cooldowns > circuit.reportedCooldowns {
		circuit.reportedCooldowns = circuit.cooldowns
		b.emit(StillOpen, s, b.cooldown(circuit))
	}
}

// extendOpenCircuit applies a failure to an open circuit.
func (b *Breaker) extendOpenCircuit(scope *scopeState, call *Call, failure *Failure) {
	circuit := &scope.circuit
	var wait time.Duration
	refusedLogin := failure.Cause == Misconfigured && failure.Scope == store.ScopeProvider
	switch {
	case failure.pausesScope():
		wait = min(failure.Wait, maxStatedWait)
	case refusedLogin:
		wait = b.cooldown(circuit)
	case failure.Cause == Throttled && scope.throttle.Active():
		wait = min(failure.Wait, maxInferredWait)
	default:
		wait = min(failure.Wait, maxJobWait)
	}

	if b.cfg.Serves == EachTenant && failure.pausesScope() && wait > AccountProbeEvery {
		if !circuit.pausedAt(call.Started) { // probes must not prolong the wait of the other jobs
			circuit.pauseEnd = latest(circuit.pauseEnd, call.Ended.Add(wait))
		}
		wait = AccountProbeEvery
	}

	if call.Priority == high {
		circuit.deferring = b.defersHighJob(call, failure)
	}

	circuit.cause = failure.Cause
	circuit.job = call.Job
	circuit.strict = refusedLogin || failure.pausesScope()
	circuit.dirty = true
	circuit.waitEnd = latest(circuit.waitEnd, call.Ended.Add(wait))

	// With exponential backoff, the failed jobs are due again within about as long as they have been failing.
	backoff := min(call.Ended.Sub(circuit.failures.since), MaxHeldBackoff)
	dueAgain := latest(circuit.probeAllowedAt(false), call.Ended.Add(backoff))
	circuit.idleAt = dueAgain.Add(idleAfter)
}

func (b *Breaker) cooldown(circuit *circuit) time.Duration {
	return b.cfg.Cooldown.After(circuit.cooldowns, b.cfg.Random())
}

// probePercent is the interval between probes, as a percentage of the first cooldown.
const probePercent = 17

// probeEvery returns the interval between probes. By default it is a little under a second, because workers ask for a
// probe only a few times a second.
func (b *Breaker) probeEvery() time.Duration { return b.cfg.Cooldown.First * probePercent / 100 }

func latest(a, b time.Time) time.Time {
	if a.After(b) {
		return a
	}
	return b
}

// Cooldown are the waits between the probes of an open circuit. They double from First to Max.
type Cooldown struct{ First, Max time.Duration }

// DefaultCooldown is the default for providers and endpoints. It detects the end of an outage within 30 s.
var DefaultCooldown = Cooldown{First: 5 * time.Second, Max: 25 * time.Second}

// After returns the pause that follows n earlier ones. random, in [0, 1), shortens it by up to a fifth.
func (p Cooldown) After(n int, random float64) time.Duration {
	const maxDoublings = 16

	d := min(p.First<<min(n, maxDoublings), p.Max)
	return d - time.Duration(random*float64(d)/5)
}

// minDistinct is how many different jobs, recipients, destinations or tenants must be affected before the next wider
// scope is the simpler explanation.
const minDistinct = 3

// evidence is a run of bad calls in one scope.
type evidence struct {
	calls      int
	since      time.Time
	last       time.Time
	priority   int // the highest priority of those calls
	jobs       distinctValues
	recipients distinctValues
	targets    distinctValues
	tenants    distinctValues
}

func (e *evidence) add(call *Call) {
	e.calls++
	if e.calls == 1 {
		e.since = call.Started
	}

	e.last = call.Ended
	e.priority = max(e.priority, call.Priority)
	e.jobs.add(call.jobKey())
	e.recipients.add(call.Recipient)
	e.targets.add(call.target())
	e.tenants.add(hash(call.Tenant))
}

// spans reports whether the calls differ so much that no scope narrower than kind explains them. That takes n
// different values, or for a tenant the given number of targets, unless the failure is known to be as wide as floor.
//
// Even a stated provider fault must affect several tenants, because a Provider may route each to its own account.
func (e *evidence) spans(kind, floor store.ScopeKind, n, targets int) bool {
	switch kind {
	case store.ScopeRecipient:
		return floor >= kind || len(e.jobs) >= n
	case store.ScopeRoute:
		return floor >= kind || len(e.recipients) >= n
	case store.ScopeDestination:
		return len(e.tenants) >= n
	case store.ScopeTenant:
		return floor >= kind || len(e.targets) >= targets
	default:
		return len(e.tenants) >= n && (floor >= store.ScopeTenant || len(e.targets) >= targets)
	}
}

// distinctValues holds the first few different values.
type distinctValues []int64

func (d *distinctValues) add(v int64) {
	if len(*d) < throttledTargets && !slices.Contains(*d, v) {
		*d = append(*d, v)
	}
}
