package engine

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"time"

	"github.com/google/uuid"

	"github.com/notifyq/notifyq/internal/policy/breaker"
	"github.com/notifyq/notifyq/internal/policy/presend"
	"github.com/notifyq/notifyq/internal/store"
)

// On a channel with several providers, the starter pins a job to its provider in the database before the call. Only a
// recorded result that proves the job was not accepted removes the pin, so a crash cannot lead to a second provider.

// Route lists a channel's providers.
type Route struct {
	Failover []ProviderConfig // in order
	Accounts []ProviderConfig // used only if ForTenant names them

	// ForTenant, if set, returns the name of a tenant's only provider, or "" for Failover. It must not block or panic.
	ForTenant func(tenant string) string

	// LookUp, if set, returns the account of a tenant for which ForTenant names no provider, or nil for Failover, which may then be
	// empty. It may panic, exit its goroutine or ignore ctx.
	LookUp func(ctx context.Context, tenant string) (*Account, error)

	// LookedUp has the Concurrency of each such account, and the Timeout of a job that has none.
	LookedUp ProviderConfig

	// IgnorePins lets a job fail over although it may have been accepted.
	IgnorePins bool
}

// ProviderConfig is one of a channel's several providers. The limits of the channel apply in addition to its own.
type ProviderConfig struct {
	Name          string
	Timeout       time.Duration
	Concurrency   int
	RatePerSecond float64
	RateShared    bool
	Batching      Batching
}

// provider is a channel's state for one provider. The only provider of a channel has no name and no limits of its own.
type provider struct {
	ProviderConfig
	breaker    *breaker.Breaker
	sendRate   rateLimiter
	capped     bool        // it may take fewer jobs than the channel could start
	isAccount  bool        // see accounts.go
	load       accountLoad // of one of Route.Accounts
	running    int         // how many slots its calls hold
	perCall    int         // how many jobs the next call is expected to carry
	unbatched  struct{ plain, packed time.Time }
	resumed    int                         // successes already offered to ResumeJobs
	displacing map[uuid.UUID]bool          // fallbacks that did not probe, because their calls would cancel their primaries
	retryAt    map[jobGeneration]time.Time // when jobs that failed over may return; see noteRetryAfter
}

// unbatchedUntil is separate for packed jobs, so that mail with attachments does not stop the batching of other mail.
func (p *provider) unbatchedUntil(j *Job) *time.Time {
	if j.Packed {
		return &p.unbatched.packed
	}
	return &p.unbatched.plain
}

// jobGeneration identifies a job until its next redrive.
type jobGeneration struct {
	id       uuid.UUID
	redrives int32
}

func (j *Job) generation() jobGeneration {
	return jobGeneration{id: j.ID, redrives: j.RedriveCount}
}

const (
	// tenantProviderTTL is how long a result of ForTenant is reused.
	tenantProviderTTL = time.Second
	// avoidFor is how long HIGH jobs avoid a provider after a run of failures or several unanswered calls, so that other
	// jobs test it first.
	avoidFor = 30 * time.Second
	// rerouteEvery is how often a job looks for another provider while the only one that works has asked it to wait.
	rerouteEvery = 10 * time.Second
)

// tenantProviders caches the results of ForTenant.
type tenantProviders struct {
	names map[string]string
	since time.Time
}

// addProviders ends a route's list with an unnamed provider, which stands for every name that this worker does not know.
// Its calls fail, so such jobs are held back like those of any misconfigured provider.
func (ch *channelState) addProviders(cfg Config) {
	unnamed := ProviderConfig{
		Timeout:     ch.Timeout,
		Concurrency: ch.Concurrency,
		Batching:    ch.Batching,
	}
	if ch.Route == nil {
		ch.addProvider(cfg, unnamed, breaker.AllTenants)
		ch.failover = ch.providers
		return
	}

	for _, pc := range ch.Route.Failover {
		ch.addProvider(cfg, pc, breaker.AllTenants)
	}
	for _, pc := range ch.Route.Accounts {
		ch.addProvider(cfg, pc, breaker.SomeTenants).isAccount = true
	}

	if ch.Route.LookUp != nil {
		pc := ch.Route.LookedUp
		pc.Name = store.TenantAccount
		unnamed.Timeout = pc.Timeout

		all := ch.addProvider(cfg, pc, breaker.EachTenant)
		all.isAccount = true
		all.capped = false // its Concurrency is for each tenant
		ch.lookups = &lookups{
			provider: all,
			pending:  &provider{perCall: 1, breaker: breaker.New(breaker.Config{})},
			byTenant: make(map[string]*lookup),
		}
	}

	ch.addProvider(cfg, unnamed, breaker.SomeTenants)
	ch.failover = ch.providers[:len(ch.Route.Failover)]

	// One provider's batches must not inflate the claims for another.
	if ch.perCall() > 1 {
		for _, p := range ch.providers {
			p.capped = !ch.isLookedUp(p)
		}
	}
}

func (ch *channelState) addProvider(cfg Config, pc ProviderConfig, serves breaker.Serves) *provider {
	p := &provider{
		ProviderConfig: pc,
		sendRate:       rateLimiter{rate: pc.RatePerSecond, shared: pc.RateShared},
		capped:         pc.RatePerSecond > 0 || pc.Concurrency < ch.share.maxRunning,
		perCall:        max(pc.Batching.Max, 1),
		displacing:     make(map[uuid.UUID]bool),
		retryAt:        make(map[jobGeneration]time.Time),
		breaker: breaker.New(breaker.Config{
			Cooldown:      cfg.Cooldown,
			Concurrency:   min(pc.Concurrency, ch.share.maxRunning),
			Random:        cfg.Random,
			Serves:        serves,
			Disabled:      cfg.DisableBreaker,
			IgnoreLatency: cfg.KeepPrefetched,
		}),
	}

	ch.providers = append(ch.providers, p)
	return p
}

// restricted reports whether some of ch's jobs may have to wait while others can start.
func (ch *channelState) restricted() bool {
	if ch.accounts.inUse || (ch.lookups != nil && ch.lookups.running > 0) {
		return true
	}
	return slices.ContainsFunc(ch.providers, func(p *provider) bool { return p.capped || p.breaker.Restricted() })
}

func (ch *channelState) anyBreaker(match func(*breaker.Breaker) bool) bool {
	return slices.ContainsFunc(ch.providers, func(p *provider) bool { return match(p.breaker) })
}

// providerTarget is the provider that a job or a partition would go to, and the restrictions that apply there.
type providerTarget struct {
	breaker.Restriction
	provider *provider
}

// targetOf returns the provider that a waiting job would go to now, and its restrictions.
func (ch *channelState) targetOf(j *Job, now time.Time) providerTarget {
	priority := int(j.Priority)

	// A probe's provider was chosen earlier, and its tenant's account may have changed since.
	probe := j.probe && (ch.lookups == nil || ch.isEligible(j.provider, j.partition(), now))

	target := providerTarget{provider: j.provider}
	if !probe {
		target.provider = ch.route(j.traits, j.partition(), priority, now)
	}
	if ch.isPending(target.provider) {
		target.Wait = true
		return target
	}

	target.Restriction = target.provider.breaker.Restriction(j.traits, priority, now)
	switch {
	case probe:
		target.Restriction = breaker.Restriction{Slow: target.Slow}
	case j.newest:
		// The job shares a queue with probes. In an open circuit it must be released, or they would wait behind it.
		target.Restricted = target.Open
		target.Wait = target.Wait && !target.Ineffective
	default:
		target.Restricted = target.Restricted || target.provider.limited()
	}

	if !target.Wait && target.provider.limited() {
		target.Wait = !target.provider.sendRate.ready(now) || !ch.providerHasSlot(target, j, now)
	}
	return target
}

// limited reports whether a job of p may have to wait although its channel has a free slot.
func (p *provider) limited() bool { return p.capped || p.isAccount }

func (ch *channelState) providerHasSlot(target providerTarget, j *Job, now time.Time) bool {
	free := ch.freeProviderSlots(target.provider, j.Tenant, now)
	if load := ch.loadOf(target.provider, j.Tenant); load != nil {
		free = free.within(ch.accountSlots(load, ch.freeForAccounts(int(j.Priority), now), now))
	}
	return free.general > 0 || (free.high > 0 && ch.qualifiesForHighSlot(j, target))
}

// partitionTarget is like targetOf for the jobs of a partition that have the given traits.
func (ch *channelState) partitionTarget(traits breaker.Traits, partition store.Partition, priority int, now time.Time) providerTarget {
	p := ch.route(traits, partition, priority, now)
	target := providerTarget{Restriction: p.breaker.Restriction(traits, priority, now), provider: p}
	target.Restricted = target.Restricted || p.limited() || ch.isPending(p)
	return target
}

// freeProviderSlots returns how many more calls p may have for a tenant. Like a channel, it keeps a slot for HIGH jobs.
func (ch *channelState) freeProviderSlots(p *provider, tenant string, now time.Time) freeSlots {
	running := p.running
	if load := ch.loadOf(p, tenant); load != nil {
		if load.abandoned >= maxAbandonedPerSlot*p.Concurrency {
			return freeSlots{}
		}
		running = load.running
	}

	free := freeSlots{general: p.Concurrency - running, high: p.Concurrency - running}
	if ch.highSlot && p.Concurrency >= minHighSlotConcurrency && ch.highInUse(now) {
		free.general--
	}
	return free
}

// budget returns how many jobs p can start within the horizon.
func (ch *channelState) budget(p *provider, priority int, now time.Time) *breaker.Budget {
	if !p.capped {
		return p.breaker.Budget(now, horizon, unlimited, p.perCall)
	}

	fast := 0
	for _, j := range ch.slots {
		if j.provider == p && !j.slow { // a slow call will not return its slot in time
			fast++
		}
	}

	free := ch.freeProviderSlots(p, "", now).at(priority)
	callsPerSlot := int(horizon / max(ch.callTime(now), time.Millisecond))
	bySlots := max(free+callsPerSlot*(free+fast), 0)
	byRate := p.sendRate.startsWithin(horizon, now)

	return p.breaker.Budget(now, horizon, min(byRate, bySlots), p.perCall)
}

// resumeKey keeps one provider's successes from resuming the jobs of another.
func (p *provider) resumeKey(scope string) string {
	if scope == "" {
		return ""
	}
	return store.Routing{Provider: p.Name}.Subqueue(scope)
}

// providerNamed returns a list that holds the named provider, or else the unnamed one.
func (ch *channelState) providerNamed(name string) []*provider {
	i := slices.IndexFunc(ch.providers, func(p *provider) bool { return p.Name == name || p.Name == "" })
	return ch.providers[i : i+1]
}

// eligibleProviders returns the providers that a partition may use, and the index of the one to try first.
func (ch *channelState) eligibleProviders(partition store.Partition, now time.Time) (providers []*provider, first int) {
	if ch.Route == nil {
		return ch.providers, 0
	}

	_, r := store.SplitSubqueue(partition.Subqueue)
	pinned := r.Pinned && !ch.Route.IgnorePins

	name := r.Provider
	if !pinned {
		name = ch.tenantProvider(partition.Tenant, now)
	}

	byLookup := name == "" || (pinned && name == store.TenantAccount)
	if ch.lookups != nil && byLookup {
		if providers := ch.providersByLookup(partition.Tenant, pinned, now); providers != nil {
			return providers, 0
		}
	} else if name != "" {
		return ch.providerNamed(name), 0
	}

	first = slices.IndexFunc(ch.failover, func(p *provider) bool { return p.Name == r.Provider })
	return ch.failover, max(first, 0)
}

func (ch *channelState) isEligible(p *provider, partition store.Partition, now time.Time) bool {
	providers, _ := ch.eligibleProviders(partition, now)
	return slices.Contains(providers, p)
}

func (ch *channelState) tenantProvider(tenant string, now time.Time) string {
	if ch.Route.ForTenant == nil {
		return ""
	}

	if now.Sub(ch.tenantProviders.since) > tenantProviderTTL {
		ch.tenantProviders = tenantProviders{names: make(map[string]string), since: now}
	}

	name, ok := ch.tenantProviders.names[tenant]
	if !ok {
		name = ch.Route.ForTenant(tenant)
		if name == store.TenantAccount { // only a lookup selects it
			name = "?"
		}
		ch.tenantProviders.names[tenant] = name
	}
	return name
}

// route returns the first eligible provider that works. One that keeps failing gets one call at a time until its circuit
// opens, because each call without a clear result pins another job to it. For a HIGH job, so does one that leaves some
// calls unanswered.
func (ch *channelState) route(traits breaker.Traits, partition store.Partition, priority int, now time.Time) *provider {
	providers, first := ch.eligibleProviders(partition, now)
	if priority == high && ch.isPending(providers[0]) {
		ch.lookups.request(ch.lookups.entry(partition.Tenant), high, now)
	}
	if len(providers) == 1 {
		return providers[0]
	}

	var lastResort *provider
	for i := range providers {
		p := providers[(first+i)%len(providers)]
		failedAt, failing := p.breaker.Failing(traits)
		if priority == high && !failing {
			at, unreliable := p.breaker.Unreliable()
			failedAt = at
			failing = unreliable || now.Sub(at) <= avoidFor
		}
		if !failing {
			return p
		}

		if p.breaker.Restriction(traits, priority, now).Open {
			continue
		}

		mayTest := priority < high || now.Sub(failedAt) > avoidFor
		if p.running == 0 && mayTest {
			return p
		}
		if lastResort == nil {
			lastResort = p
		}
	}

	return cmp.Or(lastResort, providers[first])
}

// checkRouting corrects the routing of a claimed job after the list of providers has changed.
func (ch *channelState) checkRouting(j *Job, now time.Time) {
	routing := j.routing()
	justRedriven := j.RedriveCount > 0 && j.AttemptCount == 1
	switch {
	case routing.Provider == "" && j.InDoubt && !j.Recovered: // it was called while the channel had one provider
		providers, _ := ch.eligibleProviders(j.partition(), now)
		j.setRouting(store.Routing{Provider: providers[0].Name, Pinned: true})
		if ch.isPending(providers[0]) && !j.stopped() {
			j.verdict.Action = presend.Release // its next claim pins it
		}
	case routing.Pinned && justRedriven && ch.mayDisappear(routing.Provider):
		j.setRouting(store.Routing{Provider: ch.providers[0].Name}) // a redrive frees it from a provider that was removed
	}

	if ch.lookups != nil {
		ch.confirmMissingAccount(j)
	}
	if j.probe { // its provider was chosen before the claim
		j.probe = ch.isEligible(j.provider, j.partition(), now)
	}
}

// mayDisappear reports whether the named provider is unknown, or is one that a tenant can remove.
func (ch *channelState) mayDisappear(name string) bool {
	return name == store.TenantAccount || ch.providerNamed(name)[0].Name == ""
}

// restrictedScope returns the scope of the subqueue in which j blocks no other job. It includes a circuit that diverts
// j from its partition's provider; otherwise j would be claimed for one provider and released for the other in a loop.
func (ch *channelState) restrictedScope(j *Job, target providerTarget, now time.Time) string {
	scope := target.Subqueue(j.traits)
	priority := int(j.Priority)
	if scope == "" && ch.Route != nil {
		usual := ch.route(breaker.TraitsOfPartition(j.partition()), j.partition(), priority, now)
		scope = usual.breaker.Restriction(j.traits, priority, now).Subqueue(j.traits)
	}
	return scope
}

// reroute decides where a job goes after a failed call, and reports whether another provider can take it immediately.
func (ch *channelState) reroute(j *Job, result *Result, now time.Time) (failover bool) {
	// The provider may have accepted the job, so sending it through another one could deliver it twice.
	if !result.NotAccepted {
		j.setRouting(store.Routing{Provider: j.provider.Name, Pinned: true})
	}

	providers, _ := ch.eligibleProviders(j.partition(), now)
	if len(providers) == 1 || result.Class == ClassPermanent || result.hasNarrowScope() {
		return false
	}

	j.provider.noteRetryAfter(j, result.RetryAfter, now)
	later := providers[slices.Index(providers, j.provider)+1:]
	i := slices.IndexFunc(later, func(p *provider) bool {
		return p.waitFor(j, now) == 0 && !p.breaker.Restriction(j.traits, int(j.Priority), now).Open
	})
	if i < 0 {
		// No later provider can take it, so it starts over with the one that is ready first.
		first := slices.MinFunc(providers, func(x, y *provider) int {
			return cmp.Compare(x.waitFor(j, now), y.waitFor(j, now))
		})
		j.setRouting(store.Routing{Provider: first.Name})
		result.RetryAfter = first.waitFor(j, now)
		delete(first.retryAt, j.generation()) // the wait is now in the job's due time, which an operator can change
		return false
	}

	j.setRouting(store.Routing{Provider: later[i].Name})
	result.RetryAfter = 0

	// If that provider keeps failing, route skips it. The job then returns to one that has refused it, so it must back off.
	next := ch.route(j.traits, j.partition(), int(j.Priority), now)
	return slices.Contains(later, next) && next.waitFor(j, now) == 0
}

// noteRetryAfter keeps j away from p for the time that p has asked for, while j tries other providers. Only this worker
// knows of the wait. If it concerns a whole scope, a circuit holds it too.
func (p *provider) noteRetryAfter(j *Job, wait time.Duration, now time.Time) {
	if wait <= 0 {
		return
	}

	// When the map is full, drop the waits that have ended, and arbitrary others until it is half empty.
	if len(p.retryAt) >= maxRemembered {
		maps.DeleteFunc(p.retryAt, func(_ jobGeneration, at time.Time) bool {
			return at.Before(now) || len(p.retryAt) > maxRemembered/2
		})
	}
	p.retryAt[j.generation()] = now.Add(wait)
}

func (p *provider) waitFor(j *Job, now time.Time) time.Duration {
	return max(p.retryAt[j.generation()].Sub(now), 0)
}

// checkRetryAfter keeps a claimed job from going to a provider before the time that it has asked for. The job probes another
// provider instead, or is postponed.
func (ch *channelState) checkRetryAfter(j *Job, now time.Time) {
	if j.stopped() || !slices.ContainsFunc(ch.failover, func(p *provider) bool { return p.waitFor(j, now) > 0 }) {
		return
	}

	// An open circuit holds the job in its place, from where it can probe another provider.
	target := ch.targetOf(j, now)
	wait := target.provider.waitFor(j, now)
	if target.Open || wait == 0 {
		return
	}

	providers, _ := ch.eligibleProviders(j.partition(), now)

	// Take a probe directly. No grant would choose j, because its partition has a working provider.
	for _, p := range providers {
		if p.waitFor(j, now) == 0 && p.breaker.TakeProbe(j.traits, int(j.Priority), now) {
			j.probe = true
			j.provider = p
			return
		}
	}

	if j.Priority == high {
		wait = min(wait, time.Second)
	}

	j.verdict = presend.Verdict{Action: presend.Release, Delay: min(wait, rerouteEvery)}
}

// markFailedOver notes which of p's open circuits have their jobs taken by another provider.
func (ch *channelState) markFailedOver(p *provider, holds []store.Hold, now time.Time) {
	for i := range holds {
		h := &holds[i]
		traits := breaker.Traits{Tenant: h.Tenant, Destination: h.Destination, Recipient: h.Recipient}
		target := ch.partitionTarget(traits, store.Partition{Tenant: h.Tenant}, low, now)
		takenOver := target.provider != p && target.provider.Name != "" && !target.Open
		h.FailedOver = h.Open && takenOver && slices.Contains(ch.failover, p)
	}
}

// withBoundTenants adds a hold to changes.Opened for each tenant that cannot fail over from one of p's shared circuits, because
// ForTenant names p. Explain and Health would otherwise take its jobs for a backlog. The tenant's next success deletes the hold.
func (ch *channelState) withBoundTenants(
	p *provider, changes store.HoldChanges, held map[store.Scope][]store.Candidate, now time.Time,
) []store.Hold {
	opened := changes.Opened
	for _, hold := range slices.Concat(changes.Opened, changes.Renewed) {
		kind, shared := perTenantKind(hold.Kind)
		if !shared || !hold.FailedOver {
			continue
		}

		for _, due := range held[hold.Scope] {
			tenantHold := hold
			tenantHold.Kind = kind
			tenantHold.Tenant = due.Tenant
			tenantHold.Wide = false
			tenantHold.FailedOver = false
			tenantHold.Job = uuid.Nil // the job may be another tenant's

			listed := slices.ContainsFunc(opened, func(o store.Hold) bool { return o.Open && o.Scope == tenantHold.Scope })
			if !listed && len(opened) < maxBoundTenants && ch.tenantProvider(due.Tenant, now) == p.Name {
				opened = append(opened, tenantHold)
			}
		}
	}

	return opened
}

// perTenantKind returns the kind of one tenant's part of a scope, if tenants share that scope.
func perTenantKind(kind store.ScopeKind) (perTenant store.ScopeKind, shared bool) {
	switch kind {
	case store.ScopeProvider:
		return store.ScopeTenant, true
	case store.ScopeDestination:
		return store.ScopeRoute, true
	default:
		return 0, false
	}
}

// maxBoundTenants bounds the holds that one sync writes.
const maxBoundTenants = 250

// Provider returns the name of the provider to call. It is empty if the channel has only one, or if this worker does not
// have the provider that the job needs.
func (j *Job) Provider() string {
	if j.provider == nil {
		return ""
	}
	return j.provider.Name
}

func (j *Job) routing() store.Routing {
	_, r := store.SplitSubqueue(j.partition().Subqueue)
	return r
}

// scope returns the part of j's subqueue that names a large group, or a destination or recipient that was restricted.
func (j *Job) scope() string {
	scope, _ := store.SplitSubqueue(j.partition().Subqueue)
	return scope
}

func (j *Job) setRouting(r store.Routing) { j.moveTo = r.Subqueue(j.scope()) }

// assignProvider sets j's provider. The routing is what a release without a call stores in place of the starter's pin.
func (j *Job) assignProvider(p *provider) {
	j.provider = p
	if p.Name != "" && !j.routing().Pinned {
		j.setRouting(store.Routing{Provider: p.Name})
	}
}

// routedSubqueue returns the subqueue for a retry, or "" if it stays the same.
func (j *Job) routedSubqueue() string {
	if j.channel.Route == nil {
		return ""
	}
	return j.moveTo
}
