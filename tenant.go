package notifyq

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"
	"time"

	"github.com/notifyq/notifyq/internal/base/audittext"
	"github.com/notifyq/notifyq/internal/base/settingdiff"
	"github.com/notifyq/notifyq/internal/core"
	"github.com/notifyq/notifyq/internal/diagnose"
	"github.com/notifyq/notifyq/internal/store"
)

// TenantLimits restricts what one tenant can schedule, store and send. See [docs/guides/tenants.md].
//
// A field that is zero takes its value from the default limits; see [Limits.UpdateDefaults]. If it is zero there too,
// there is no limit, or the standard horizon or weight.
//
// # Precision
//
//   - Only jobs that were due before a change, and that start within two seconds of it, can exceed a new or lowered
//     quota.
//   - A job that holds a quota unit after an unknown outcome can retry even if only the reserve is left.
//   - With CountCopies, a job that does not fit is checked again within five minutes, when the period ends, and when
//     the limits change. A change checks up to 10,000 such jobs, among the next 100,000 of each channel and priority. A
//     job that was sent before the option was set takes one unit.
//   - An idle tenant can start with a burst of half a second's rate plus one job. A job that another limit stops does
//     not count against the rate or a quota.
//   - Near the backlog limit, one client stores the tenant's batches one at a time. Above 1,000 jobs, finished jobs
//     free their room after up to a second, plus two seconds per million jobs.
//   - While a long transaction blocks vacuum and half of the backlog is free, a job that is redriven or commits late
//     counts after up to 25 s.
//   - [Client.Explain] estimates the wait for the rate from up to 10,000 jobs ahead on the channel. With more, it says
//     "at least".
//
// # Database work
//
//   - Once any tenant has had a limit, a claim that includes a tenant's newly due jobs takes one more read.
//   - A backlog or horizon counts the backlog in each call. That takes one more round trip, except for a single job in
//     the caller's transaction, and up to three near the limit.
//   - A rate or quota takes one transaction for each group of jobs that a worker starts.
//
// [docs/guides/tenants.md]: https://github.com/notifyq/notifyq/blob/main/docs/guides/tenants.md
type TenantLimits struct {
	// RatePerSecond limits sending across all channels and workers. It must be between 0.001 and 1,000,000.
	RatePerSecond float64

	// Quotas limits sending on up to 100 channels. A quota for PUSH is shared with its subchannels, such as PUSH.ios, and
	// applies in addition to their own quotas.
	Quotas map[Channel]Quota

	// Backlog limits the number of pending and processing jobs, and can be up to 10,000,000. At the limit, scheduling returns
	// [ErrBacklogFull]. Concurrent transactions do not see each other's jobs, so together they can exceed it.
	Backlog int

	// BacklogReserve keeps that much of Backlog for PriorityHigh jobs: any other job is refused unless it leaves that much
	// room. It must be less than Backlog.
	BacklogReserve int

	// Horizon is how far ahead a job can be scheduled, in whole seconds, up to 3,650 days. The default is [Horizon].
	Horizon time.Duration

	// Weight is the tenant's share of sending, relative to other tenants with due jobs of the same channel and priority. It
	// must be between 1, the default, and 100.
	Weight int

	// Paused stops sending. The tenant can still schedule jobs.
	Paused bool

	// CountCopies makes quotas count each distinct cc and bcc address as well as the recipient. Usage still counts jobs.
	CountCopies bool

	// Caps limits what the tenant stores.
	Caps Caps

	// Exempt lists up to 400 default limits that do not apply to the tenant, by their names in the HTTP API. Examples are
	// "backlog", "contentBytes", "countCopies" and "quotas.EMAIL.daily". The tenant's own values still apply.
	Exempt []string
}

// Caps limits what a tenant stores. Each can be up to 1,000,000,000,000,000. A call that would add more returns
// [ErrCapReached].
//
// An unscoped client can exceed PausedGroups with [Group.InTenant], and Suppressions with Suppression.Tenant. What it
// adds still counts.
//
// Caps other than InboxItems are exact, unless the caller's transaction is stricter than READ COMMITTED. Each write
// counts the resource before and after, and a tenant's writes of one resource wait for each other's transactions.
//
// InboxItems is approximate, so that notices do not wait for each other. A process counts again after storing the
// margin that [docs/reference/tenants.md] gives. If the tenant has over 200 notices, it repeats a refusal for up to five seconds
// without counting, unless the cap changes or the notice is essential. Transactions that are open at the same time do not
// count each other's items.
//
// [docs/reference/tenants.md]: https://github.com/notifyq/notifyq/blob/main/docs/reference/tenants.md
type Caps struct {
	ContentBytes     int64 // from [Client.StoreContent] and from payloads over 64 KiB
	Policies         int64 // overrides of category policies
	PausedGroups     int64
	Redrives         int64 // background redrives that the tenant started, until they are done or cancelled
	Suppressions     int64 // unexpired entries with the reason [SuppressionManual]; opt-outs and bounces are never refused
	WebhookEndpoints int64
	Users            int64 // of package users; each has a limited number of addresses and devices
	InboxItems       int64 // of all users, including read and archived items
}

// Quota limits the notifications sent on one channel per UTC day and calendar month. Zero means no limit, and the maximum
// is 1,000,000,000,000.
type Quota struct {
	Daily   int64
	Monthly int64

	// Reserve keeps that many notifications of each period for PriorityHigh jobs: any other job waits once no more than that
	// is left. It requires Daily or Monthly, and must be less than each of them that is set.
	Reserve int64
}

func (q Quota) validReserve() bool {
	return q.Reserve == 0 || (q.Reserve > 0 && q.Reserve < store.Quota(q).Smallest())
}

const (
	maxTenantBacklog  = 10_000_000
	maxTenantHorizon  = 10 * Horizon
	maxTenantWeight   = 100
	maxQuotaChannels  = 100
	maxBudgetChannels = 100
	maxDailyBudget    = 1_000_000_000
)

func (l *TenantLimits) check() error {
	switch {
	case !isValidRate(l.RatePerSecond):
		return invalid("RatePerSecond", "must be between 0.001 and 1000000, or 0 for no limit")
	case l.Backlog < 0 || l.Backlog > maxTenantBacklog:
		return invalid("Backlog", "must be between 1 and 10000000, or 0 for no limit")
	case l.BacklogReserve < 0 || l.BacklogReserve >= max(l.Backlog, 1):
		return invalid("BacklogReserve", "must be less than the backlog limit, or 0 for no reserve")
	case !isWholeSecondsUpTo(l.Horizon, maxTenantHorizon):
		return invalid("Horizon", "must be whole seconds up to 3650 days, or 0 for the default")
	case l.Weight < 0 || l.Weight > maxTenantWeight:
		return invalid("Weight", "must be between 1 and 100, or 0 for the default")
	}

	if err := l.checkQuotas(); err != nil {
		return err
	}
	return l.checkOptions()
}

func (l *TenantLimits) checkQuotas() error {
	const maxQuota = 1_000_000_000_000

	channels := 0
	for _, channel := range slices.Sorted(maps.Keys(l.Quotas)) {
		q := l.Quotas[channel]
		switch {
		case checkChannel("", channel) != nil:
			return invalid("Quotas", "must have valid channel names")
		case min(q.Daily, q.Monthly) < 0 || max(q.Daily, q.Monthly) > maxQuota:
			return invalid("Quotas", fmt.Sprintf("must be between 1 and %d, or 0 for no limit", int64(maxQuota)))
		case !q.validReserve():
			return invalid("Quotas", "must have a reserve that is less than each of its channel's quotas, or 0 for no reserve")
		case q != Quota{}:
			channels++
		}
	}

	if channels > maxQuotaChannels {
		return invalid("Quotas", "must have at most 100 channels")
	}

	return nil
}

func (l *TenantLimits) checkOptions() error {
	const (
		maxCap    = 1_000_000_000_000_000
		maxExempt = 400
	)

	caps := store.Caps(l.Caps)
	for _, name := range store.AllCaps() {
		if n := *caps.Of(name); n < 0 || n > maxCap {
			field := strings.ToUpper(string(name[:1])) + string(name[1:])
			return invalid(field, fmt.Sprintf("must be between 1 and %d, or 0 for no cap", int64(maxCap)))
		}
	}

	if len(l.Exempt) > maxExempt || slices.ContainsFunc(l.Exempt, func(name string) bool { return !isLimitName(name) }) {
		return invalid("Exempt", "must have at most 400 names of limits, such as backlog, contentBytes or quotas.EMAIL.daily")
	}
	return nil
}

func isLimitName(name string) bool {
	if quota, ok := strings.CutPrefix(name, "quotas."); ok {
		return isQuotaName(quota)
	}

	switch name {
	case "ratePerSecond", "backlog", "backlogReserve", "horizonSeconds", "weight", "countCopies":
		return true
	}
	return slices.Contains(store.AllCaps(), store.Cap(name))
}

// isQuotaName reports whether name has a form such as "EMAIL.daily".
func isQuotaName(name string) bool {
	dot := strings.LastIndexByte(name, '.')
	if dot <= 0 || checkChannel("", Channel(name[:dot])) != nil {
		return false
	}

	field := name[dot+1:]
	return field == "daily" || field == "monthly" || field == "reserve"
}

// checkDefaults rejects the fields that have a meaning only for one tenant.
func (l *TenantLimits) checkDefaults() error {
	switch {
	case l.Paused:
		return invalid("Paused", "must not be set in the default limits; pause a tenant or a channel")
	case len(l.Exempt) > 0:
		return invalid("Exempt", "must not be set in the default limits")
	}
	return nil
}

// removeReserves removes the unchanged reserves of the limits that a change has removed.
func (l *TenantLimits) removeReserves(old store.TenantLimits) {
	if l.Backlog == 0 && l.BacklogReserve == old.BacklogReserve {
		l.BacklogReserve = 0
	}

	l.Quotas = maps.Clone(l.Quotas) // it may be the caller's
	maps.DeleteFunc(l.Quotas, func(channel Channel, q Quota) bool {
		return q.Reserve > 0 && q == Quota{Reserve: old.Quotas[string(channel)].Reserve}
	})
}

// replacementRow returns the row to store in place of a locked row.
func (l *TenantLimits) replacementRow(old store.TenantLimits) store.TenantLimits {
	row := store.TenantLimits{
		Tenant:         old.Tenant,
		Rate:           l.RatePerSecond,
		Backlog:        l.Backlog,
		BacklogReserve: l.BacklogReserve,
		Horizon:        l.Horizon,
		Weight:         l.Weight,
		Quotas:         make(map[string]store.Quota, len(l.Quotas)),
		LimitOptions: store.LimitOptions{
			Caps:        store.Caps(l.Caps),
			CountCopies: l.CountCopies,
			Exempt:      slices.Compact(slices.Sorted(slices.Values(l.Exempt))),
		},
	}

	for channel, q := range l.Quotas {
		if q != (Quota{}) {
			row.Quotas[string(channel)] = store.Quota(q)
		}
	}

	if l.Paused {
		row.PausedAt = cmp.Or(old.PausedAt, old.UpdatedAt)
	}
	return row
}

// storedLimits describes a tenant's row. defaults may be nil.
func storedLimits(row store.TenantLimits, defaults *store.TenantLimits) StoredLimits {
	effective := limitsFromRow(row.Inherit(defaults))
	effective.Exempt = nil
	return StoredLimits{
		TenantLimits: limitsFromRow(row),
		Effective:    effective,
		Tenant:       row.Tenant,
		PausedAt:     utc(row.PausedAt),
		UpdatedAt:    utc(row.UpdatedAt),
	}
}

func limitsFromRow(row store.TenantLimits) TenantLimits {
	l := TenantLimits{
		RatePerSecond:  row.Rate,
		Backlog:        row.Backlog,
		BacklogReserve: row.BacklogReserve,
		Horizon:        row.Horizon,
		Weight:         row.Weight,
		Paused:         row.Paused(),
		CountCopies:    row.CountCopies,
		Caps:           Caps(row.Caps),
		Exempt:         slices.Clone(row.Exempt),
	}

	if len(row.Quotas) > 0 {
		l.Quotas = make(map[Channel]Quota, len(row.Quotas))
	}

	for channel, q := range row.Quotas {
		l.Quotas[Channel(channel)] = Quota(q)
	}
	return l
}

// Limits manages the stored limits of tenants. A change applies immediately to new jobs, and within two seconds to jobs
// that are already due.
type Limits struct{ client *Client }

// Limits returns a handle for tenant limits. A tenant-scoped client can only read its own tenant's limits.
func (c *Client) Limits() Limits { return Limits{client: c} }

// StoredLimits is the current limits of one tenant.
type StoredLimits struct {
	TenantLimits              // the tenant's own
	Effective    TenantLimits // with the defaults applied; Exempt is nil
	Tenant       string
	PausedAt     time.Time // zero if the tenant is not paused
	UpdatedAt    time.Time // zero if limits were never set
}

// Set replaces all of a tenant's limits, including Paused. The zero TenantLimits removes them. A warning names the
// removed limits; see [Client.WithWarnings].
func (ls Limits) Set(ctx context.Context, tenant string, limits TenantLimits, op Operation) error {
	var warning string
	replaceAll := func(l *TenantLimits) { warning = settingdiff.Replace("all limits", l, limits) }
	if _, err := ls.Update(ctx, tenant, replaceAll, op); err != nil {
		return err
	}

	core.Warn(ctx, ls.client.log, "change limits", warning)
	return nil
}

// Update atomically changes some of a tenant's limits and returns the result. It calls change with the current limits,
// whose Quotas map is not nil. change must not block, and may be called more than once. Removing a limit also removes
// its reserve.
func (ls Limits) Update(ctx context.Context, tenant string, change func(*TenantLimits), op Operation) (StoredLimits, error) {
	if err := cmp.Or(ls.client.scopeErr, checkLimitedTenant(tenant)); err != nil {
		return StoredLimits{}, err
	}
	return ls.update(ctx, tenant, change, op)
}

// UpdateDefaults is like Update for the default limits. They apply to each tenant separately; see [TenantLimits]. For
// jobs without a tenant, use a [Budget]. Paused and Exempt must not be set.
func (ls Limits) UpdateDefaults(ctx context.Context, change func(*TenantLimits), op Operation) (StoredLimits, error) {
	return ls.update(ctx, store.DefaultLimits, change, op)
}

func (ls Limits) update(ctx context.Context, tenant string, change func(*TenantLimits), op Operation) (StoredLimits, error) {
	c := ls.client
	if c.scopeErr != nil {
		return StoredLimits{}, c.scopeErr
	}
	if c.tenant != nil {
		return StoredLimits{}, invalid("Tenant", "limits can be changed only by an operator with access to all tenants")
	}
	if change == nil {
		return StoredLimits{}, invalid("change", "must not be nil")
	}

	return perform(ctx, c, ownTx, action[StoredLimits]{
		name: "change limits",
		op:   op,
		run: func(q store.Querier) (StoredLimits, error) {
			old, err := c.store.LockTenantLimits(ctx, q, tenant)
			if err != nil {
				return StoredLimits{}, err
			}

			if err := c.store.CheckWritable(ctx, q, tenant); err != nil {
				return StoredLimits{}, err
			}

			limits := limitsFromRow(old)
			if limits.Quotas == nil {
				limits.Quotas = map[Channel]Quota{}
			}

			change(&limits)
			limits.removeReserves(old)

			if err := c.store.CheckTenantPause(ctx, q, old, limits.Paused, c.options.AsOf); err != nil {
				return StoredLimits{}, err
			}
			if err := limits.check(); err != nil {
				return StoredLimits{}, err
			}
			if tenant == store.DefaultLimits {
				if err := limits.checkDefaults(); err != nil {
					return StoredLimits{}, err
				}
			}

			return ls.replace(ctx, q, old, &limits, op)
		},
		onCommit: func(stored StoredLimits) {
			c.log.Info("tenant.limits_changed", "tenant", tenant, "paused", stored.Paused, "actor", op.Actor)
			c.warnOfLimits(ctx, tenant, &stored)
		},
	})
}

// warnOfLimits reports the probable mistakes in a tenant's new limits.
func (c *Client) warnOfLimits(ctx context.Context, tenant string, stored *StoredLimits) {
	target := c.limitsTarget(tenant, stored.Quotas)
	target.Defaults = tenant == store.DefaultLimits && !reflect.ValueOf(stored.TenantLimits).IsZero()
	if stored.Paused {
		target.Items.Tenant = tenant
		target.ItemsWarning = "The tenant's scheduled inbox items will still appear. To hold them, pause their groups."
	}

	if tenant == store.DefaultLimits {
		target.Waits = &diagnose.Waits{}
	} else if stored.Effective.Backlog > 0 {
		target.Waits = &diagnose.Waits{Tenant: &tenant}
	}

	c.warn(ctx, "change limits", target)
}

// replace stores limits in place of a locked row.
func (ls Limits) replace(
	ctx context.Context, q store.Querier, old store.TenantLimits, limits *TenantLimits, op Operation,
) (StoredLimits, error) {
	s := ls.client.store
	stored, err := s.SetTenantLimits(ctx, q, limits.replacementRow(old))
	if err != nil {
		return StoredLimits{}, err
	}
	if err := ls.audit(ctx, q, old, stored, op); err != nil {
		return StoredLimits{}, err
	}

	own, err := s.OwnLimits(ctx, q)
	if err != nil {
		return StoredLimits{}, err
	}
	defaults := own[store.DefaultLimits]

	// Jobs that wait for a quota are checked again when a paused tenant resumes. That happens only if CountCopies is still
	// set then, so otherwise they are checked now.
	recheckLater := limits.Paused && stored.Inherit(defaults).CountCopies

	// A tenant with its own CountCopies can wait for a default quota.
	mayHaveWaits := old.Tenant == store.DefaultLimits || old.Inherit(defaults).CountCopies

	if mayHaveWaits && !recheckLater {
		if err := s.RecheckQuotaWaits(ctx, q, old.Tenant); err != nil {
			return StoredLimits{}, err
		}
	}
	return storedLimits(stored, defaults), nil
}

// audit records the values that differ between two rows, if any do.
func (ls Limits) audit(ctx context.Context, q store.Querier, old, stored store.TenantLimits, op Operation) error {
	before := limitsFromRow(old)
	before.Paused = stored.Paused() // the action's name says that

	changes := settingdiff.Changes(before, limitsFromRow(stored))
	if changes == "" && old.Paused() == stored.Paused() {
		return nil
	}

	record := store.AuditRecord{
		What:     limitsOperation(old.Paused(), stored.Paused()),
		By:       store.By(op),
		Affected: 1,
		Details:  audittext.Details(changes),
	}
	if old.Tenant != store.DefaultLimits {
		record.Tenant = &old.Tenant
	}
	return ls.client.store.Audit(ctx, q, record)
}

// limitsOperation names a change in the audit log.
func limitsOperation(wasPaused, paused bool) string {
	switch {
	case paused == wasPaused:
		return "set_limits"
	case paused:
		return "pause_tenant"
	}
	return "resume_tenant"
}

// Get returns a tenant's own and effective limits, also if it is new. A tenant-scoped client gets [ErrNotFound] for other tenants.
func (ls Limits) Get(ctx context.Context, tenant string) (StoredLimits, error) {
	c := ls.client
	if err := cmp.Or(c.scopeErr, checkLimitedTenant(tenant)); err != nil {
		return StoredLimits{}, err
	}
	if c.tenant != nil && *c.tenant != tenant {
		return StoredLimits{}, ErrNotFound
	}
	return ls.get(ctx, tenant)
}

// Defaults returns the default limits, with an empty Tenant. A tenant-scoped client gets [ErrNotFound].
func (ls Limits) Defaults(ctx context.Context) (StoredLimits, error) {
	if ls.client.scopeErr != nil {
		return StoredLimits{}, ls.client.scopeErr
	}
	if ls.client.tenant != nil {
		return StoredLimits{}, ErrNotFound
	}
	return ls.get(ctx, store.DefaultLimits)
}

func (ls Limits) get(ctx context.Context, tenant string) (StoredLimits, error) {
	own, err := ls.client.store.OwnLimits(ctx, ls.client.pool, tenant)
	row := cmp.Or(own[tenant], &store.TenantLimits{Tenant: tenant})
	return storedLimits(*row, own[store.DefaultLimits]), databaseError("get limits", err)
}

const limitsPage = 100

var limitsCursor = cursorFormat[string]{
	marshal:   func(tenant string) []byte { return []byte(tenant) },
	unmarshal: func(b []byte) (string, bool) { return string(b), checkLimitedTenant(string(b)) == nil },
}

// List returns up to 100 tenants that have limits of their own, in name order.
func (ls Limits) List(ctx context.Context, cursor string) (page []StoredLimits, next string, err error) {
	c := ls.client
	if c.scopeErr != nil {
		return nil, "", c.scopeErr
	}

	after, err := limitsCursor.decode(cursor)
	if err != nil {
		return nil, "", err
	}

	rows, err := c.store.ListTenantLimits(ctx, c.pool, c.tenant, after, limitsPage+1)
	if err != nil {
		return nil, "", databaseError("list limits", err)
	}

	// If the defaults cannot be read, the page is returned without them.
	own, err := c.store.OwnLimits(ctx, c.pool)

	rows, next = cutPage(rows, limitsPage, limitsCursor, func(r *store.TenantLimits) string { return r.Tenant })
	for _, row := range rows {
		page = append(page, storedLimits(row, own[store.DefaultLimits]))
	}

	return page, next, databaseError("list limits", err)
}

func checkLimitedTenant(tenant string) error {
	if tenant == "" {
		return invalid("Tenant", "must not be empty")
	}
	return checkText("Tenant", tenant, MaxTenantBytes)
}

// Budget limits the jobs that a channel and its subchannels send per UTC day, over all tenants and jobs without one.
// Further jobs wait. See [docs/guides/limits.md] and [Client.ChannelStates].
//
// Workers take turns to admit jobs under a budget. A worker that freezes during its turn delays every channel with a
// budget for about 5 s. The first budget takes the day's earlier jobs from the workers' statistics, which can lack each
// worker's last 10 s. While any budget exists, all channels are counted exactly. Erasure, purges and retention do not
// change the count of sent jobs, but deleting a job with an unknown outcome frees its unit.
//
// [Client.Health] names the tenant that used the most, and its main category among the newest 20,000 finished jobs. It
// suggests a cancellation from the newest 10,000 due jobs of each channel and priority, if the largest waiting share
// exceeds a quarter of the budget or 1,000 jobs. A smaller share must be below PriorityHigh, and from that tenant and
// category.
//
// [docs/guides/limits.md]: https://github.com/notifyq/notifyq/blob/main/docs/guides/limits.md
type Budget struct {
	Daily int64 // between 1 and 1,000,000,000

	// Reserve keeps that much of Daily for PriorityHigh jobs. It must be less than Daily.
	Reserve int64
}

// SetBudget sets or replaces a channel's budget. Up to 100 channels can have one. A tenant-scoped client gets
// [ErrInvalid].
func (c *Client) SetBudget(ctx context.Context, channel Channel, b Budget, op Operation) error {
	return c.changeBudget(ctx, channel, b, op, b.check())
}

func (b Budget) check() error {
	if b.Daily < 1 || b.Daily > maxDailyBudget {
		return invalid("Daily", "must be between 1 and 1000000000")
	}
	if b.Reserve < 0 || b.Reserve >= b.Daily {
		return invalid("Reserve", "must be less than the daily budget, or 0 for no reserve")
	}
	return nil
}

// DeleteBudget removes a channel's budget, so the jobs that wait for it are sent. It returns [ErrNotFound] if there is none.
func (c *Client) DeleteBudget(ctx context.Context, channel Channel, op Operation) error {
	return c.changeBudget(ctx, channel, Budget{}, op, nil)
}

// changeBudget sets a channel's budget, or deletes it if b is zero. check is the result of validating b.
func (c *Client) changeBudget(ctx context.Context, channel Channel, b Budget, op Operation, check error) error {
	name := string(channel)
	target := diagnose.Target{Channels: []string{name}, Covering: true, Budget: name}
	var removed []string
	_, err := perform(ctx, c, ownTx, action[none]{
		name:          "change budget",
		op:            op,
		wakes:         c.jobWakers,
		validationErr: cmp.Or(c.checkUnscoped("a budget covers all tenants"), checkChannel("Channel", channel), check),
		run: func(q store.Querier) (none, error) {
			old, err := c.store.LockTenantLimits(ctx, q, store.AllTenants)
			if err != nil {
				return none{}, err
			}
			if _, exists := old.Quotas[name]; !exists && b.Daily == 0 {
				return none{}, ErrNotFound
			}

			budgets := map[string]store.Quota{}
			maps.Copy(budgets, old.Quotas)
			delete(budgets, name)
			if len(budgets) >= maxBudgetChannels {
				return none{}, invalid("Channel", "at most 100 channels can have a budget")
			}

			if b.Daily > 0 {
				budgets[name] = store.Quota{Daily: b.Daily, Reserve: b.Reserve}
				removed = settingdiff.Of(old.Quotas[name], budgets[name], settingdiff.Removed)
			}

			target.Budgets = slices.Collect(maps.Keys(budgets))
			if err := c.store.SetBudgets(ctx, q, budgets); err != nil {
				return none{}, err
			}
			return none{}, c.auditBudget(ctx, q, name, old.Quotas[name], budgets[name], op)
		},
		onCommit: func(none) {
			c.log.Info("channel.budget_changed", "channel", channel, "daily", b.Daily, "reserve", b.Reserve, "actor", op.Actor)
			if b.Daily > 0 {
				c.warn(ctx, "set budget", target)
				core.Warn(ctx, c.log, "set budget", settingdiff.Warning("the whole budget", removed))
			}
		},
	})

	return err
}

func (c *Client) auditBudget(ctx context.Context, q store.Querier, channel string, old, next store.Quota, op Operation) error {
	if old == next {
		return nil
	}

	what := "set_budget"
	if next.Daily == 0 {
		what = "delete_budget"
	}

	return c.store.Audit(ctx, q, store.AuditRecord{
		What:     what,
		By:       store.By(op),
		Channel:  channel,
		Affected: int(next.Daily),
		Details:  audittext.Details(settingdiff.Changes(old, next)),
	})
}

// DailyUsage is the number of a tenant's jobs that became SENT on one channel and day.
type DailyUsage struct {
	Day     time.Time // midnight UTC
	Tenant  string
	Channel Channel
	Sent    int64
}

// UsageParams holds the filter and pagination options for [Client.Usage].
type UsageParams struct {
	Tenant  string  // empty means all tenants that the client can see
	Channel Channel // empty means all channels

	// From and To select the first and last day, inclusive, by their dates in UTC. The zero time means no bound.
	From time.Time
	To   time.Time

	Limit  int    // default and maximum 1,000
	Cursor string // UsagePage.Next from the previous page
}

// UsagePage is one page of usage, ordered by day, tenant and channel.
type UsagePage struct {
	Items []DailyUsage
	Next  string
}

const (
	maxUsagePage = 1000
	maxUsageYear = 9999
)

// Usage returns the number of sent jobs by day, tenant and channel, for billing. Days without usage are omitted.
// Retention and erasure do not change the counts; see [docs/guides/tenants.md].
//
// [docs/guides/tenants.md]: https://github.com/notifyq/notifyq/blob/main/docs/guides/tenants.md
func (c *Client) Usage(ctx context.Context, p UsageParams) (page UsagePage, err error) {
	if c.scopeErr != nil {
		return page, c.scopeErr
	}

	filter, err := p.filter()
	if err != nil {
		return page, err
	}

	filter.Tenant, err = c.tenantFilter(p.Tenant)
	if err != nil {
		return page, err
	}

	limit := cmp.Or(p.Limit, maxUsagePage)
	rows, err := c.store.DailyUsage(ctx, c.pool, filter, limit+1)
	if err != nil {
		return page, databaseError("usage", err)
	}

	rows, page.Next = cutPage(rows, limit, usageCursor, func(r *store.DailyUsage) store.DailyUsage { return *r })
	for _, r := range rows {
		page.Items = append(page.Items, DailyUsage{
			Day:     r.Day.Start(),
			Tenant:  r.Tenant,
			Channel: Channel(r.Channel),
			Sent:    r.Sent,
		})
	}
	return page, nil
}

func (p UsageParams) filter() (store.UsageFilter, error) {
	if p.To.IsZero() {
		p.To = time.Date(maxUsageYear, 12, 31, 0, 0, 0, 0, time.UTC)
	}

	filter := store.UsageFilter{
		Channel: string(p.Channel),
		After:   store.DailyUsage{Day: store.DayOf(p.From)},
		Last:    store.DayOf(p.To),
	}

	switch {
	case p.Limit < 0 || p.Limit > maxUsagePage:
		return filter, invalid("Limit", "must be between 1 and 1,000")
	case p.From.Year() < 1 || p.From.Year() > maxUsageYear:
		return filter, invalid("From", "must be in the years 1 to 9999")
	case p.To.Year() < 1 || p.To.Year() > maxUsageYear:
		return filter, invalid("To", "must be in the years 1 to 9999")
	case filter.Last < filter.After.Day:
		return filter, invalid("To", "must not be before the first day")
	}

	after, err := usageCursor.decode(p.Cursor)
	if err != nil {
		return filter, err
	}
	if p.Cursor != "" && after.Day >= filter.After.Day {
		filter.After = after
	}

	if p.Channel != "" {
		return filter, checkChannel("Channel", p.Channel)
	}
	return filter, nil
}

var usageCursor = cursorFormat[store.DailyUsage]{
	marshal: func(u store.DailyUsage) []byte {
		return []byte(u.Day.Start().Format(time.DateOnly) + " " + u.Channel + " " + u.Tenant)
	},
	unmarshal: func(b []byte) (u store.DailyUsage, ok bool) {
		parts := strings.SplitN(string(b), " ", 3)
		if len(parts) != 3 {
			return u, false
		}

		day, err := time.Parse(time.DateOnly, parts[0])
		if err != nil {
			return u, false
		}

		u = store.DailyUsage{Day: store.DayOf(day), Channel: parts[1], Tenant: parts[2]}
		return u, checkChannel("", Channel(u.Channel)) == nil && checkText("", u.Tenant, MaxTenantBytes) == nil
	},
}
