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
	Scope     store.ScopeKind // as the provider stated it; 0: unknown
	Wait      time.Duration   // as the provider asked
	Cost      time.Duration   // by how long the call delayed a backlog
	RefusedAt time.Time       // when the job's run of account errors began; zero if this is not part of one
}

// account reports whether the failure by its nature concerns more than one destination.
func (f *Failure) account() bool { return f.Cause == Misconfigured || f.Cause == Unavailable }

// Consequence is what a failure means for its job.
type Consequence struct {
	CircuitOpen bool // the job is in an open circuit
	Outage      bool // and it covers the tenant, or nothing has succeeded since it opened
	Blamed      bool // an account error is the job's own fault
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
	// maxFalseAlarms bounds how often openAfter is doubled.
	maxFalseAlarms = 7
	// A provider's wait applies to the whole scope up to these limits. They are short where the scope is a guess.
	maxStatedWait   = time.Hour
	maxInferredWait = time.Minute
	maxJobWait      = 2 * time.Second // probably meant for one job
	// MaxHeldBackoff caps the backoff of a job in an open circuit, so that it is due soon after the circuit closes.
	MaxHeldBackoff = 2 * time.Minute
	// idleAfter is how long a circuit stays open when it has no jobs left to hold back.
	idleAfter = 10 * time.Second
)

type circuit struct {
	failures  evidence
	succeeded time.Time // start of the latest successful call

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
	waitEnd  time.Time // no probe before
	idleAt   time.Time
	sharing
}

// holds lets a higher priority pass until it has failed too: a campaign's failures say little about invoices or login
// codes.
func (c *circuit) holds(priority int) bool {
	return c.open && (c.strict || priority <= c.failures.priority)
}

// Succeeded records a successful call.
func (b *Breaker) Succeeded(c *Call) {
	b.successes.add(c)
	b.failStreak = 0
	b.answers.add(false, c.Ended)
	b.fleet.succeeded(c)

	throttled := false
	for s := range b.statesOf(c.Traits) {
		throttled = throttled || s.throttle.active()
		s.throttle.succeeded(c)

		circuit := &s.circuit
		stale := c.Started.Before(circuit.failures.since.Add(-minFailing)) || c.Ended.Before(circuit.waitEnd)
		if circuit.open && !c.Started.After(circuit.openedAt) && stale {
			continue
		}

		if circuit.open {
			b.close(s, c)
		}

		circuit.failures = evidence{}
		circuit.aloneUntil = time.Time{}
		circuit.succeeded = latest(circuit.succeeded, c.Started)
	}

	if !throttled {
		b.unthrottledAt = c.Ended
	}
}

func (b *Breaker) close(s *scopeState, c *Call) {
	circuit := &s.circuit
	circuit.open = false
	circuit.job = c.Job
	if c.Ended.Sub(circuit.openedAt) < b.cfg.Cooldown.First {
		circuit.falseAlarms = min(circuit.falseAlarms+1, maxFalseAlarms)
	} else {
		circuit.falseAlarms = 0
		circuit.ramp = ramp{since: c.Ended}
	}

	b.fleet.close(s.Scope)
	if c.Started.After(circuit.openedAt) { // an earlier call suggests that only some calls hang
		b.clearSlowDebt(s, c.Ended)
	}

	b.emit(Closed, s, 0)
}

// Failed records a failed call. Permanent errors are not reported: they say nothing about other jobs.
func (b *Breaker) Failed(c *Call, f Failure) Consequence {
	held := b.openCircuit(c.Traits, low)

	blamed := false
	if f.Cause == Misconfigured {
		accountHeld := held != nil && held.Kind >= store.ScopeTenant
		blamed = b.successes.blame(c, &f) && !accountHeld
	}

	b.noteFailure(c)
	b.answers.add(f.Cause == Unanswered, c.Ended)
	suspects := b.suspects(c, f.Scope)
	if f.Cause == Throttled {
		b.throttled(suspects, c, &f)
	}

	widest := b.addEvidence(suspects, held, c, &f, blamed)
	if widest != nil && b.restrict(widest) {
		b.open(widest, c, &f)
		held = widest
	}

	if held == nil {
		return Consequence{Blamed: blamed}
	}
	return Consequence{
		CircuitOpen: true,
		Outage:      held.Kind >= store.ScopeTenant || !b.successes.latest.After(held.circuit.failures.since),
		Blamed:      blamed,
	}
}

// addEvidence counts a failure against its suspects, and returns the widest one whose circuit should open, or nil. held is
// the widest circuit that already holds the call's job, or nil.
func (b *Breaker) addEvidence(suspects []*scopeState, held *scopeState, c *Call, f *Failure, blamed bool) *scopeState {
	var widest *scopeState
	for _, s := range suspects {
		if f.Cause == Unanswered {
			s.timeouts.add(c)
		}

		explainedByHeld := held != nil && s.Kind > held.Kind && f.Scope == 0
		hungBeforeRecovery := c.Started.Before(s.circuit.succeeded) && c.Ended.Sub(c.Started) > minFailing
		alreadyCounted := blamed && slices.Contains(s.circuit.failures.jobs, c.key())
		if explainedByHeld || hungBeforeRecovery || alreadyCounted {
			continue
		}

		if s.circuit.open {
			b.failedAgain(s, c, f)
			continue
		}

		s.circuit.failures.add(c)
		widerThanHeld := held == nil || s.Kind > held.Kind
		explainedByFleet := widest != nil && b.fleet.isOpen(widest.Scope) && !b.fleet.isOpen(s.Scope)
		if widerThanHeld && !explainedByFleet && b.shouldOpen(s, c, f) {
			widest = s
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

// answers tracks which of a provider's recent calls got no response.
type answers struct {
	missing      uint // one bit for each call
	unreliableAt time.Time
}

func (a *answers) add(missing bool, now time.Time) {
	const mask = 1<<recentCalls - 1

	a.missing = (a.missing << 1) & mask
	if missing {
		a.missing |= 1
		if a.unreliable() {
			a.unreliableAt = now
		}
	}
}

func (a *answers) unreliable() bool { return bits.OnesCount(a.missing) >= unreliableAfter }

// Unreliable returns when an unanswered call was last one of several, and whether they are still among the recent calls.
// The successes between them keep every circuit closed.
func (b *Breaker) Unreliable() (at time.Time, still bool) {
	return b.answers.unreliableAt, b.answers.unreliable()
}

// openCircuit returns the widest open circuit that holds t, or nil.
func (b *Breaker) openCircuit(t Traits, priority int) *scopeState {
	var widest *scopeState
	for s := range b.statesOf(t) {
		if s.circuit.holds(priority) {
			widest = s
		}
	}
	return widest
}

// shouldOpen reports whether the failures of s, of which f is the latest, are enough to open its circuit.
func (b *Breaker) shouldOpen(s *scopeState, c *Call, f *Failure) bool {
	failures := &s.circuit.failures

	// The failure is at least as wide as floor. An account error concerns the tenant, unless one destination explains it.
	floor := f.Scope
	if floor == 0 && f.account() && (len(failures.targets) > 1 || !b.successes.elsewhere(c.Destination)) {
		floor = store.ScopeTenant
	}

	calls := openAfter << s.circuit.falseAlarms
	lasted := c.Ended.Sub(failures.since)
	sparse := lasted >= sparseRun && len(failures.recipients) >= sparseOpenAfter && b.successes.latest.After(failures.since)
	switch {
	case b.fleet.isOpen(s.Scope):
		return true
	case !failures.spans(s.Kind, floor, minDistinct, minDistinct):
		return false
	case f.statedWait():
		return true
	case f.account() && floor >= store.ScopeTenant && b.successes.latest.IsZero():
		return true // nothing has ever worked
	case f.Cause == Misconfigured && f.Scope == store.ScopeProvider:
		return failures.calls >= minDistinct // repeated logins can lock the account
	case f.Cause == Misconfigured && floor >= store.ScopeRoute:
		return failures.calls >= calls
	case f.Cause == Throttled:
		return failures.calls >= calls && lasted >= minThrottled && len(failures.jobs) >= minDistinct
	case f.Wait > 0 && f.Scope == 0:
		if !sparse && lasted < minThrottled {
			calls *= 10 // a brief run of RetryAfter is usually about single jobs
		}
	case sparse:
		calls = sparseOpenAfter << s.circuit.falseAlarms
	}

	affectsOthers := len(failures.jobs) >= minDistinct || (f.account() && s.Kind > store.ScopeRecipient)
	return failures.calls >= calls && lasted >= minFailing && affectsOthers
}

// statedWait reports whether the provider asked a whole scope to pause. A second or less only lowers the rate.
func (f *Failure) statedWait() bool {
	if f.Wait <= time.Second {
		return false
	}
	if f.Scope == store.ScopeRecipient {
		return f.Cause == Throttled
	}
	return f.Scope > store.ScopeRecipient
}

func (b *Breaker) open(s *scopeState, c *Call, f *Failure) {
	circuit := &s.circuit
	circuit.open = true
	circuit.openedAt = c.Ended
	circuit.waitEnd = time.Time{}
	circuit.ramp = ramp{}

	mayBeProvider := f.Scope == 0 || f.Scope == store.ScopeProvider
	nothingWorks := !b.successes.latest.After(circuit.failures.since)
	providerDown := s.Kind == store.ScopeProvider || (mayBeProvider && nothingWorks)
	circuit.wide = providerDown && !b.cfg.Partial

	circuit.sharing = sharing{aloneUntil: circuit.aloneUntil, probedAt: c.Ended, probeAt: c.Ended.Add(b.probeEvery())}
	b.extend(s, c, f)
	b.emit(Opened, s, b.cooldown(circuit))
}

func (b *Breaker) failedAgain(s *scopeState, c *Call, f *Failure) {
	circuit := &s.circuit
	priority := circuit.failures.priority
	strict := circuit.strict
	circuit.failures.add(c)
	b.extend(s, c, f)

	if circuit.failures.priority != priority || circuit.strict != strict {
		b.version++
	}
	if circuit.cooldowns > circuit.reported {
		circuit.reported = circuit.cooldowns
		b.emit(StillOpen, s, b.cooldown(circuit))
	}
}

// extend applies a failure to an open circuit.
func (b *Breaker) extend(s *scopeState, c *Call, f *Failure) {
	circuit := &s.circuit
	var wait time.Duration
	refusedLogin := f.Cause == Misconfigured && f.Scope == store.ScopeProvider
	switch {
	case f.statedWait():
		wait = min(f.Wait, maxStatedWait)
	case refusedLogin:
		wait = b.cooldown(circuit)
	case f.Cause == Throttled && s.throttle.active():
		wait = min(f.Wait, maxInferredWait)
	default:
		wait = min(f.Wait, maxJobWait)
	}

	circuit.cause = f.Cause
	circuit.job = c.Job
	circuit.strict = refusedLogin || f.statedWait()
	circuit.dirty = true
	circuit.waitEnd = latest(circuit.waitEnd, c.Ended.Add(wait))

	// With exponential backoff, the failed jobs are due again within about as long as they have been failing.
	backoff := min(c.Ended.Sub(circuit.failures.since), MaxHeldBackoff)
	dueAgain := latest(circuit.waitEnd, c.Ended.Add(backoff))
	circuit.idleAt = dueAgain.Add(idleAfter)
}

func (b *Breaker) cooldown(k *circuit) time.Duration {
	return b.cfg.Cooldown.After(k.cooldowns, b.cfg.Random())
}

// probeEvery is a little under a second, because workers ask for a probe only a few times a second.
func (b *Breaker) probeEvery() time.Duration { return b.cfg.Cooldown.First * 17 / 100 }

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
	priority   int // the highest among them
	jobs       distinct
	recipients distinct
	targets    distinct
	tenants    distinct
}

func (e *evidence) add(c *Call) {
	e.calls++
	if e.calls == 1 {
		e.since = c.Started
	}

	e.last = c.Ended
	e.priority = max(e.priority, c.Priority)
	e.jobs.add(c.key())
	e.recipients.add(c.Recipient)
	e.targets.add(c.target())
	e.tenants.add(hash(c.Tenant))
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

// distinct holds the first few different values.
type distinct []int64

func (d *distinct) add(v int64) {
	if len(*d) < throttledTargets && !slices.Contains(*d, v) {
		*d = append(*d, v)
	}
}
