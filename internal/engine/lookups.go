package engine

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/notifyq/notifyq/internal/base/guard"
	"github.com/notifyq/notifyq/internal/policy/breaker"
	"github.com/notifyq/notifyq/internal/store"
)

// Route.LookUp runs on goroutines of its own, and routing reads only its cached results. While a tenant's result is pending, its
// jobs wait without a slot and claims skip its partitions. While its lookup fails, they go to the unnamed provider, so that they
// are held back like those of any misconfigured one.
//
// All results are one provider of the channel, because the engine scans its providers.

const (
	// A result is refreshed while it is in use, and never used once it is a minute old.
	refreshAccountAfter = 25 * time.Second
	accountExpiresAfter = 50 * time.Second

	lookupTimeout = 5 * time.Second

	// The pause after a failed lookup doubles between these bounds.
	minLookupPause = time.Second
	maxLookupPause = 8 * time.Second

	// maxQuickLookups protects the application's database. Retries may use a quarter.
	maxQuickLookups = 16
	// extraHighLookups are added for tenants with HIGH jobs.
	extraHighLookups = 4
	// quickLookup is how long a call counts against those limits, so that calls that hang do not block other tenants. It must
	// cover the wait for a connection of a small pool, or ever more calls would queue there.
	quickLookup = 500 * time.Millisecond

	// distrustNilFor is how long a tenant's nil provider counts as a failed lookup after it has panicked.
	distrustNilFor = 5 * time.Minute

	// maxLookedUpTenants bounds the cache of one channel.
	maxLookedUpTenants = 20_000
	sweepLookupsEvery  = 5 * time.Second
)

// ErrNilProvider means that a lookup has returned a typed nil that cannot deliver.
var ErrNilProvider = errors.New("the provider is a typed nil")

// Account is a tenant's own provider.
type Account struct {
	// Deliver is like Config.Deliver.
	Deliver func(ctx context.Context, job *Job) Result

	// Timeout limits one call. It is at most the channel's.
	Timeout time.Duration

	// Close is called once the account is no longer used. It may panic or block.
	Close func()

	// IsNil is true if the provider is a typed nil. Only a call shows whether its methods allow that.
	IsNil bool

	users int // the cache, and the jobs that hold a slot for it
}

// lookups caches the accounts of a channel's tenants.
type lookups struct {
	provider *provider // stands for all accounts
	pending  *provider // stands for a result that has not arrived, and never gets a slot
	wake     func()    // wakes the claimer

	byTenant map[string]*lookup
	sweptAt  time.Time
	running  int
	quick    int // running calls that are not slow yet

	// Work for the claimer, which does it without the lock.
	unstarted []*lookup
	unused    []*Account
}

// lookup is what is known about one tenant's account.
type lookup struct {
	tenant  string
	account *Account  // nil if the tenant has none
	readAt  time.Time // when the call that gave this result began; zero without a result
	load    accountLoad

	notBefore time.Time // an earlier result does not count
	nextAt    time.Time // the earliest time of the next call
	failures  int
	running   bool
	overdue   bool // the running call has timed out

	nilPanickedAt time.Time // see distrustNilFor
}

func (l *lookup) isValid(now time.Time) bool {
	return !l.readAt.IsZero() && !l.readAt.Before(l.notBefore) && now.Sub(l.readAt) < accountExpiresAfter
}

func (l *lookup) isFailing(now time.Time) bool {
	return l.overdue || (l.failures > 0 && now.Before(l.nextAt))
}

func (ch *channelState) isLookedUp(p *provider) bool {
	return ch.lookups != nil && p == ch.lookups.provider
}

func (ch *channelState) isPending(p *provider) bool {
	return ch.lookups != nil && p == ch.lookups.pending
}

// entry returns a tenant's entry, which it creates if necessary.
func (l *lookups) entry(tenant string) *lookup {
	if entry := l.byTenant[tenant]; entry != nil {
		return entry
	}

	entry := &lookup{tenant: tenant}
	l.byTenant[tenant] = entry
	return entry
}

// dropWhere forgets the idle entries that match.
func (l *lookups) dropWhere(match func(*lookup) bool) {
	for tenant, entry := range l.byTenant {
		idle := !entry.running && entry.load.running == 0 && entry.load.abandoned == 0
		if idle && match(entry) {
			l.release(entry.account)
			delete(l.byTenant, tenant)
		}
	}
}

// release ends one use of an account, which may be nil.
func (l *lookups) release(account *Account) {
	if account == nil {
		return
	}

	account.users--
	if account.users == 0 {
		l.unused = append(l.unused, account)
	}
}

// sweep drops expired entries, and others if the cache is too large. Between two sweeps, a job's entry stays until it has its slot.
func (l *lookups) sweep(now time.Time) {
	tooLarge := func(*lookup) bool { return len(l.byTenant) > maxLookedUpTenants }
	if now.Sub(l.sweptAt) < sweepLookupsEvery && !tooLarge(nil) {
		return
	}

	l.sweptAt = now
	l.dropWhere(func(entry *lookup) bool { return !entry.isValid(now) && now.Sub(entry.nextAt) > maxLookupPause })
	l.dropWhere(tooLarge)
}

// providersByLookup returns the providers that a tenant's lookup selects, or nil for the shared ones. It requests a call if one
// is due. Without shared providers, and for a job that is pinned, a missing account fails the job's call.
func (ch *channelState) providersByLookup(tenant string, pinned bool, now time.Time) []*provider {
	if tenant != "" {
		entry := ch.lookups.entry(tenant)
		ch.lookups.request(entry, normal, now)

		switch {
		case entry.isValid(now):
			pinned = pinned || entry.account != nil
		case entry.isFailing(now):
			return ch.providerNamed("")
		default:
			return []*provider{ch.lookups.pending}
		}
	}

	if pinned || len(ch.failover) == 0 {
		return ch.providerNamed(store.TenantAccount)
	}
	return nil
}

// lookupLimit returns how many quick calls may run before a job of the given priority must wait for its turn.
func lookupLimit(priority int) int {
	if priority == high {
		return maxQuickLookups + extraHighLookups
	}
	return maxQuickLookups
}

// request queues a call for entry, if one is due and there is room for it.
func (l *lookups) request(entry *lookup, priority int, now time.Time) {
	limit := lookupLimit(priority)
	if entry.failures > 0 {
		limit /= 4
	}
	if entry.running || now.Before(entry.nextAt) || l.quick >= limit {
		return
	}

	entry.running = true
	l.running++
	l.quick++
	l.unstarted = append(l.unstarted, entry)
	l.wake()
}

// confirmMissingAccount discards a result that would end j for lack of an account, if it is older than j. Customers send a
// test message right after they connect an account.
func (ch *channelState) confirmMissingAccount(j *Job) {
	entry := ch.lookups.byTenant[j.Tenant]
	needsAccount := len(ch.failover) == 0 || j.routing() == store.Routing{Provider: store.TenantAccount, Pinned: true}
	if entry == nil || entry.account != nil || !needsAccount {
		return
	}

	dueAt := j.claimedAt.Add(-j.dueFor)
	if entry.readAt.Before(dueAt) && entry.notBefore.Before(dueAt) {
		entry.notBefore = dueAt
		if entry.failures == 0 {
			entry.nextAt = time.Time{}
		}
	}
}

// takeAccount gives j, which has just been assigned a provider, the account that it will call.
func (ch *channelState) takeAccount(j *Job, now time.Time) {
	if ch.lookups == nil {
		return
	}

	entry := ch.lookups.byTenant[j.Tenant]
	switch {
	case j.Provider() == "":
		j.lookupFailed = entry != nil && !entry.isValid(now) && entry.isFailing(now)
	case ch.isLookedUp(j.provider) && entry != nil && entry.account != nil:
		j.account = entry.account
		j.account.users++
	}
}

// callsProvider is false if j's lookup has left it without a provider. Its start then does not count against the send rates,
// or it would delay other tenants. As a fallback, it does not cancel its primary, which may still be sent.
func (j *Job) callsProvider() bool {
	if j.account != nil {
		return true
	}
	return !j.lookupFailed && !j.channel.isLookedUp(j.provider)
}

// deliver makes one attempt with j's provider.
func (e *Engine) deliver(ctx context.Context, j *Job) Result {
	switch {
	case j.account != nil && j.account.IsNil:
		return e.deliverWithNil(ctx, j)
	case j.account != nil:
		return j.account.Deliver(ctx, j)
	case j.lookupFailed:
		return lookupFailure(store.ScopeTenant)
	case j.Provider() != store.TenantAccount:
		return e.cfg.Deliver(ctx, j)
	}

	result := Result{Class: ClassPermanent, ErrorCode: store.CodeNoAccount, NotAccepted: true}
	if j.routing().Pinned && !j.channel.Route.IgnorePins {
		j.MayBeDelivered = true
		result.Error = "the tenant's account may have sent the job, and no longer exists"
	} else {
		result.Error = "the tenant has no account, and the channel has no shared provider"
	}
	return result
}

func lookupFailure(scope store.ScopeKind) Result {
	return Result{
		Class:       ClassMisconfigured,
		Error:       "Route.LookUp has failed for the tenant; look for worker.lookup_failed in the workers' logs",
		ErrorCode:   store.CodeLookupFailed,
		Scope:       scope,
		NotAccepted: true,
	}
}

// deliverWithNil calls a provider that is a typed nil. If it panics, the tenant's lookup has failed.
func (e *Engine) deliverWithNil(ctx context.Context, j *Job) (result Result) {
	account := j.account
	defer func() {
		p := recover()
		if p == nil {
			return
		}

		e.jobs.mu.Lock()
		entry := j.channel.lookups.entry(j.Tenant)
		entry.nilPanickedAt = time.Now()
		entry.readAt = time.Time{}
		entry.nextAt = time.Time{}
		e.jobs.mu.Unlock()

		if j.Park { // nothing proves that the panic came before the message was sent
			result = e.reportCrash(j, p)
			return
		}
		result = lookupFailure(breaker.ScopeMessage) // a wider scope would blame the tenant's account
	}()

	return account.Deliver(ctx, j)
}

// runLookups starts the calls that routing has requested, and closes the accounts that are no longer used.
func (c *claimer) runLookups(ctx context.Context) {
	e := c.engine
	for _, ch := range c.channels {
		if ch.lookups == nil {
			continue
		}

		e.jobs.mu.Lock()
		unstarted := ch.lookups.unstarted
		unused := ch.lookups.unused
		ch.lookups.unstarted = nil
		ch.lookups.unused = nil
		e.jobs.mu.Unlock()

		for _, entry := range unstarted {
			e.startLookup(ctx, ch, entry)
		}
		for _, account := range unused {
			c.lookupWork.Go(func() { e.closeAccount(account) })
		}
	}
}

func (e *Engine) closeAccount(account *Account) {
	guard.Run(e.log, "CloseIdleConnections", account.Close)
}

// closeAccounts closes the cached accounts at the end of a shutdown. It waits only briefly for the application's code.
func (c *claimer) closeAccounts(ctx context.Context) {
	c.engine.jobs.mu.Lock()
	for _, ch := range c.channels {
		if ch.lookups == nil {
			continue
		}

		for _, entry := range ch.lookups.byTenant {
			ch.lookups.release(entry.account)
			entry.account = nil
		}
		ch.lookups.unstarted = nil
	}
	c.engine.jobs.mu.Unlock()

	c.runLookups(ctx)

	done := make(chan struct{})
	go func() {
		c.lookupWork.Wait()
		close(done)
	}()

	select {
	case <-done:
	case <-time.After(time.Second + c.engine.cfg.Margin):
	}
}

// lookUp makes one call. The tenant gets no other until it returns, which bounds the goroutines of a function that ignores its
// context.
func (e *Engine) lookUp(ctx context.Context, ch *channelState, entry *lookup) {
	began := time.Now()
	callCtx, cancel := context.WithTimeout(ctx, lookupTimeout+e.cfg.Margin)
	defer cancel()

	update := func(change func()) {
		e.jobs.mu.Lock()
		change()
		e.jobs.mu.Unlock()

		e.startRunners()
		e.jobs.wakeClaimer()
	}

	e.jobs.mu.Lock()
	distrustNil := began.Sub(entry.nilPanickedAt) < distrustNilFor
	e.jobs.mu.Unlock()

	call := guard.Go(guard.Hook{Name: "Route.LookUp", Log: e.log}, func() (*Account, error) {
		account, err := ch.Route.LookUp(callCtx, entry.tenant)
		if account != nil && account.IsNil && distrustNil {
			return nil, ErrNilProvider
		}
		return account, err
	})

	select {
	case <-call.Done():
	case <-time.After(max(quickLookup, e.cfg.QuickHook)):
	}
	update(func() { ch.lookups.quick-- })

	timedOut := false
	select {
	case <-call.Done():
	case <-callCtx.Done():
		timedOut = true
		e.logLookupFailure(ctx, ch, callCtx.Err())
		update(func() { entry.overdue = ctx.Err() == nil })
	}

	account, err := call.Result()
	if err != nil && !timedOut {
		e.logLookupFailure(ctx, ch, err)
	}
	if ctx.Err() != nil { // the worker is stopping, and the error says nothing about the tenant
		if account != nil {
			e.closeAccount(account)
		}
		return
	}
	update(func() { ch.lookups.finish(entry, account, err, began, time.Now()) })
}

// finish stores the result of a call. After an error, the previous result stays until it expires.
func (l *lookups) finish(entry *lookup, account *Account, err error, began, now time.Time) {
	l.running--
	entry.running = false
	entry.overdue = false

	if account != nil {
		account.users++
	}

	usable := err == nil && now.Sub(began) < refreshAccountAfter
	if !usable {
		l.release(account)

		const maxDoublings = 8
		entry.nextAt = now.Add(min(minLookupPause<<min(entry.failures, maxDoublings), maxLookupPause))
		entry.failures++
		return
	}

	l.release(entry.account)
	entry.account = account
	entry.readAt = began
	entry.failures = 0
	entry.nextAt = began.Add(refreshAccountAfter)

	if account != nil {
		entry.notBefore = time.Time{}
	} else if began.Before(entry.notBefore) {
		entry.nextAt = time.Time{}
	}
}

// logLookupFailure logs at most one failure a second. It omits the tenant and the error's text, which could quote credentials.
func (e *Engine) logLookupFailure(ctx context.Context, ch *channelState, err error) {
	now := time.Now().Unix()
	if ctx.Err() != nil || ch.lookupLoggedAt.Swap(now) == now {
		return
	}

	cause := "error"
	switch _, panicked := errors.AsType[*guard.PanicError](err); {
	case panicked:
		cause = "panic"
	case errors.Is(err, context.DeadlineExceeded):
		cause = "timeout"
	case errors.Is(err, ErrNilProvider):
		cause = "nil_provider"
	}

	e.log.Warn("worker.lookup_failed",
		"channel", ch.Channel,
		"cause", cause,
		"errorType", fmt.Sprintf("%T", err),
		"sqlState", store.Code(err),
	)
}
