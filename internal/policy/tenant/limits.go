package tenant

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/notifyq/notifyq/internal/policy/presend"
	"github.com/notifyq/notifyq/internal/store"
)

const (
	// commitMargin is how far each read overlaps the previous one, because a change is timestamped before its commit.
	commitMargin = 10 * time.Second
	// reloadEvery is how often all limits are read, to catch slower commits and changes that a failover has undone.
	reloadEvery = time.Minute
)

// Limits is a worker's copy of all tenants' limits. A nil *Limits has no limits.
type Limits struct {
	Store *store.Store
	Pool  *pgxpool.Pool

	// OnReserveHold, if set, gets each request that causes a hold because only a reserve is left.
	OnReserveHold func(*Request)

	refreshing sync.Mutex
	readAt     time.Time
	reloadedAt time.Time
	since      time.Time // where the next read of changes starts, by the database's clock

	hasBudgets atomic.Bool // saves a lookup for each job until a budget is set
	defaults   atomic.Pointer[store.TenantLimits]
	tenants    sync.Map // tenant name to *limitsEntry
}

// limitsEntry is one version of a tenant's effective limits. A new version has no holds.
type limitsEntry struct {
	store.TenantLimits
	own       *store.TenantLimits // the tenant's stored row
	defaults  *store.TenantLimits // the defaults that it has inherited
	heldUntil sync.Map            // holdScope to time.Time
}

type holdScope struct {
	channel  string // "" for all
	priority int16
	tenant   string // set only for a budget, where it can be store.AllTenants
}

// entry returns a tenant's current entry, or nil if it has no limits. It rebuilds the entry if the defaults have changed.
func (ls *Limits) entry(tenant string) *limitsEntry {
	if ls == nil || tenant == "" {
		return nil
	}

	for {
		found, _ := ls.tenants.Load(tenant)
		e, _ := found.(*limitsEntry)
		defaults := ls.defaults.Load()

		switch {
		case e == nil && defaults == nil:
			return nil
		case e != nil && e.defaults == defaults:
			return e
		case e == nil:
			ls.tenants.LoadOrStore(tenant, newEntry(&store.TenantLimits{Tenant: tenant}, defaults))
		default:
			ls.tenants.CompareAndSwap(tenant, e, newEntry(e.own, defaults))
		}
	}
}

func newEntry(own, defaults *store.TenantLimits) *limitsEntry {
	return &limitsEntry{TenantLimits: own.Inherit(defaults), own: own, defaults: defaults}
}

// Of returns a tenant's effective limits, or nil. The caller must not modify them.
func (ls *Limits) Of(tenant string) *store.TenantLimits {
	if e := ls.entry(tenant); e != nil {
		return &e.TenantLimits
	}
	return nil
}

func (ls *Limits) budgets() *limitsEntry {
	if ls == nil || !ls.hasBudgets.Load() {
		return nil
	}
	return ls.entry(store.AllTenants)
}

// Budgets returns all budgets if one covers the channel, or else nil.
func (ls *Limits) Budgets(channel string) *store.TenantLimits {
	if e := ls.budgets(); e != nil && e.HasQuota(channel) {
		return &e.TenantLimits
	}
	return nil
}

// Request returns a claim's request under the given limits of its tenant, which may be nil, and whether it needs an admission.
func (ls *Limits) Request(job *store.Claimed, token uuid.UUID, l *store.TenantLimits) (r Request, needed bool) {
	r = Request{
		Claimed: job,
		Token:   token,
		Limits:  cmp.Or(l, &noLimits),
		Budgets: ls.Budgets(job.Channel),
		High:    job.Priority == store.HighPriority,
	}
	return r, r.Budgets != nil || Metered(l, job.Channel)
}

var noLimits store.TenantLimits

// Weight returns a tenant's weight in the fair share.
func (ls *Limits) Weight(tenant string) int {
	if e := ls.entry(tenant); e != nil {
		return max(e.Weight, 1)
	}
	return 1
}

// Hold stops claims for a tenant's jobs of one priority, on one channel or on all if channel is empty. The hold ends at the
// given local time, or when the tenant's limits are no longer those given.
func (ls *Limits) Hold(limits *store.TenantLimits, channel string, priority int16, until time.Time) {
	ls.hold(limits, holdScope{channel: channel, priority: priority}, until)
}

// HoldBudget is like Hold for all jobs of a channel and priority.
func (ls *Limits) HoldBudget(budgets *store.TenantLimits, channel string, priority int16, until time.Time) {
	ls.hold(budgets, holdScope{channel: channel, priority: priority, tenant: store.AllTenants}, until)
}

// HoldRefused holds the jobs that a quota or budget would refuse as it has refused r.
func (ls *Limits) HoldRefused(r *Request, until time.Time) {
	if r.NeedsHigh && ls.OnReserveHold != nil {
		defer ls.OnReserveHold(r) // once the hold exists
	}

	if !r.overBudget {
		ls.Hold(r.Limits, r.Channel, r.Priority, until)
		return
	}
	if r.Budgets == nil {
		return // the budget changed during the admission
	}

	if r.retryDue { // hold only this tenant, so that the retry is still claimed
		ls.hold(r.Budgets, holdScope{channel: r.Channel, priority: r.Priority, tenant: r.Tenant}, until)
		return
	}
	ls.HoldBudget(r.Budgets, r.Channel, r.Priority, until)
}

func (ls *Limits) hold(limits *store.TenantLimits, s holdScope, until time.Time) {
	if e := ls.entry(limits.Tenant); e != nil && e.SameVersion(limits) {
		e.heldUntil.Store(s, until)
	}
}

// Held reports whether a tenant's jobs of a channel and priority must stay in the queue.
func (ls *Limits) Held(tenant, channel string, priority int16, now time.Time) bool {
	if own := ls.entry(tenant); own != nil {
		allChannels := holdScope{priority: priority}
		thisChannel := holdScope{channel: channel, priority: priority}
		if own.Paused() || own.held(allChannels, now) || own.held(thisChannel, now) {
			return true
		}
	}

	budgets := ls.budgets()
	if budgets == nil {
		return false
	}

	allTenants := holdScope{channel: channel, priority: priority, tenant: store.AllTenants}
	thisTenant := holdScope{channel: channel, priority: priority, tenant: tenant}
	return budgets.held(allTenants, now) || budgets.held(thisTenant, now)
}

func (e *limitsEntry) held(s holdScope, now time.Time) bool {
	until, ok := e.heldUntil.Load(s)
	return ok && now.Before(until.(time.Time))
}

// Refresh reads the recent changes if the copy is older than presend.CacheFor.
func (ls *Limits) Refresh(ctx context.Context) error { return ls.RefreshAfter(ctx, presend.CacheFor) }

// RefreshAfter is like Refresh, for another age.
func (ls *Limits) RefreshAfter(ctx context.Context, age time.Duration) error {
	ls.refreshing.Lock()
	defer ls.refreshing.Unlock()

	began := time.Now()
	if began.Sub(ls.readAt) < age {
		return nil
	}

	if began.Sub(ls.reloadedAt) >= reloadEvery {
		ls.since = time.Time{}
	}

	changed, now, err := ls.Store.ChangedTenantLimits(ctx, ls.Pool, ls.since)
	if err != nil {
		return err
	}

	ls.Put(changed...)
	if ls.since.IsZero() {
		ls.keepOnly(changed)
		ls.reloadedAt = began
	}

	ls.readAt = began
	ls.since = now.Add(-commitMargin)
	return nil
}

// refreshFor is like Refresh, but also reads the limits of jobs that became due after the last refresh. A change therefore
// applies to every job that is scheduled after it.
func (ls *Limits) refreshFor(ctx context.Context, jobs []*presend.Job) error {
	if err := ls.Refresh(ctx); err != nil {
		return err
	}

	ls.refreshing.Lock()
	defer ls.refreshing.Unlock()

	var tenants []string
	for _, j := range jobs {
		if j.NextAttemptAt.After(ls.since.Add(commitMargin)) {
			tenants = append(tenants, j.Tenant)
		}
	}

	if len(tenants) == 0 {
		return nil
	}

	current, err := ls.Store.OwnLimits(ctx, ls.Pool, slices.Compact(tenants)...)
	if err != nil {
		return err
	}

	for _, l := range current {
		ls.Put(*l)
	}
	return nil
}

// Put adds stored rows to the copy.
func (ls *Limits) Put(limits ...store.TenantLimits) {
	for _, l := range limits {
		if l.Tenant == store.AllTenants {
			ls.hasBudgets.Store(len(l.Quotas) > 0)
		}

		defaults := ls.defaults.Load()
		if l.Tenant == store.DefaultLimits {
			if defaults == nil || !defaults.UpdatedAt.Equal(l.UpdatedAt) {
				ls.defaults.Store(&l)
			}
			continue
		}

		if e := ls.entry(l.Tenant); e == nil || !e.own.UpdatedAt.Equal(l.UpdatedAt) {
			ls.tenants.Store(l.Tenant, newEntry(&l, defaults))
		}
	}
}

func (ls *Limits) keepOnly(all []store.TenantLimits) {
	exists := make(map[string]bool, len(all))
	for i := range all {
		exists[all[i].Tenant] = true
	}

	if !exists[store.DefaultLimits] {
		ls.defaults.Store(nil)
	}

	for tenant := range ls.tenants.Range {
		if !exists[tenant.(string)] {
			ls.tenants.Delete(tenant)
		}
	}
}
