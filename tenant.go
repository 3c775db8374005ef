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

	"github.com/notifyq/notifyq/internal/action"
	"github.com/notifyq/notifyq/internal/base/audittext"
	"github.com/notifyq/notifyq/internal/base/settingdiff"
	"github.com/notifyq/notifyq/internal/core"
	"github.com/notifyq/notifyq/internal/diagnose"
	"github.com/notifyq/notifyq/internal/store"
	"github.com/notifyq/notifyq/notifyqtype"
)

// TenantLimits restricts what one tenant can schedule, store and send. See [notifyqtype.TenantLimits].
type TenantLimits = notifyqtype.TenantLimits

// Caps limits what a tenant stores. See [notifyqtype.Caps].
type Caps = notifyqtype.Caps

// Quota limits the notifications sent on one channel per UTC day and calendar month. See [notifyqtype.Quota].
type Quota = notifyqtype.Quota

func hasValidReserve(q Quota) bool {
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

func checkLimits(l *TenantLimits) error {
	switch {
	case !action.IsValidRate(l.RatePerSecond):
		return action.Invalid("RatePerSecond", "must be between 0.001 and 1000000, or 0 for no limit")
	case l.Backlog < 0 || l.Backlog > maxTenantBacklog:
		return action.Invalid("Backlog", "must be between 1 and 10000000, or 0 for no limit")
	case l.BacklogReserve < 0 || l.BacklogReserve >= max(l.Backlog, 1):
		return action.Invalid("BacklogReserve", "must be less than the backlog limit, or 0 for no reserve")
	case !action.IsWholeSecondsUpTo(l.Horizon, maxTenantHorizon):
		return action.Invalid("Horizon", "must be whole seconds up to 3650 days, or 0 for the default")
	case l.Weight < 0 || l.Weight > maxTenantWeight:
		return action.Invalid("Weight", "must be between 1 and 100, or 0 for the default")
	}

	if err := checkQuotas(l); err != nil {
		return err
	}
	return checkLimitOptions(l)
}

func checkQuotas(l *TenantLimits) error {
	const maxQuota = 1_000_000_000_000

	channels := 0
	for _, channel := range slices.Sorted(maps.Keys(l.Quotas)) {
		q := l.Quotas[channel]
		switch {
		case action.CheckChannel("", channel) != nil:
			return action.Invalid("Quotas", "must have valid channel names")
		case min(q.Daily, q.Monthly) < 0 || max(q.Daily, q.Monthly) > maxQuota:
			return action.Invalid("Quotas", fmt.Sprintf("must be between 1 and %d, or 0 for no limit", int64(maxQuota)))
		case !hasValidReserve(q):
			return action.Invalid("Quotas", "must have a reserve that is less than each of its channel's quotas, or 0 for no reserve")
		case q != Quota{}:
			channels++
		}
	}

	if channels > maxQuotaChannels {
		return action.Invalid("Quotas", "must have at most 100 channels")
	}

	return nil
}

func checkLimitOptions(l *TenantLimits) error {
	const (
		maxCap    = 1_000_000_000_000_000
		maxExempt = 400
	)

	caps := store.Caps(l.Caps)
	for _, name := range store.AllCaps() {
		if n := *caps.Of(name); n < 0 || n > maxCap {
			field := strings.ToUpper(string(name[:1])) + string(name[1:])
			return action.Invalid(field, fmt.Sprintf("must be between 1 and %d, or 0 for no cap", int64(maxCap)))
		}
	}

	if len(l.Exempt) > maxExempt || slices.ContainsFunc(l.Exempt, func(name string) bool { return !isLimitName(name) }) {
		return action.Invalid("Exempt", "must have at most 400 names of limits, such as backlog, contentBytes or quotas.EMAIL.daily")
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
	if dot <= 0 || action.CheckChannel("", Channel(name[:dot])) != nil {
		return false
	}

	field := name[dot+1:]
	return field == "daily" || field == "monthly" || field == "reserve"
}

// checkDefaultLimits rejects the fields that have a meaning only for one tenant.
func checkDefaultLimits(l *TenantLimits) error {
	switch {
	case l.Paused:
		return action.Invalid("Paused", "must not be set in the default limits; pause a tenant or a channel")
	case len(l.Exempt) > 0:
		return action.Invalid("Exempt", "must not be set in the default limits")
	}
	return nil
}

// removeReserves removes the unchanged reserves of the limits that a change has removed.
func removeReserves(l *TenantLimits, old store.TenantLimits) {
	if l.Backlog == 0 && l.BacklogReserve == old.BacklogReserve {
		l.BacklogReserve = 0
	}

	l.Quotas = maps.Clone(l.Quotas) // it may be the caller's
	maps.DeleteFunc(l.Quotas, func(channel Channel, q Quota) bool {
		return q.Reserve > 0 && q == Quota{Reserve: old.Quotas[string(channel)].Reserve}
	})
}

// replacementRow returns the row to store in place of a locked row.
func replacementRow(l *TenantLimits, old store.TenantLimits) store.TenantLimits {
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
		PausedAt:     action.UTC(row.PausedAt),
		UpdatedAt:    action.UTC(row.UpdatedAt),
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

// StoredLimits is the current limits of one tenant. See [notifyqtype.StoredLimits].
type StoredLimits = notifyqtype.StoredLimits

// Set replaces all of a tenant's limits, including Paused. The zero TenantLimits removes them. A warning names the
// removed limits; see [Client.WithWarnings].
func (ls Limits) Set(ctx context.Context, tenant string, limits TenantLimits, op Operation) error {
	var warning string
	replaceAll := func(l *TenantLimits) { warning = settingdiff.Replace("all limits", l, limits) }
	if _, err := ls.Update(ctx, tenant, replaceAll, op); err != nil {
		return err
	}

	core.Warn(ctx, ls.client.base().Log, "change limits", warning)
	return nil
}

// Update atomically changes some of a tenant's limits and returns the result. It calls change with the current limits,
// whose Quotas map is not nil. change must not block, and may be called more than once. Removing a limit also removes
// its reserve.
func (ls Limits) Update(ctx context.Context, tenant string, change func(*TenantLimits), op Operation) (StoredLimits, error) {
	if err := cmp.Or(ls.client.base().ScopeErr, action.CheckLimitedTenant(tenant)); err != nil {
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
	if c.base().ScopeErr != nil {
		return StoredLimits{}, c.base().ScopeErr
	}
	if c.base().Tenant != nil {
		return StoredLimits{}, action.Invalid("Tenant", "limits can be changed only by an operator with access to all tenants")
	}
	if change == nil {
		return StoredLimits{}, action.Invalid("change", "must not be nil")
	}

	return action.Perform(ctx, c.base(), action.OwnTx, action.Action[StoredLimits]{
		Name: "change limits",
		Op:   op,
		Run: func(q store.Querier) (StoredLimits, error) {
			old, err := c.base().Store.LockTenantLimits(ctx, q, tenant)
			if err != nil {
				return StoredLimits{}, err
			}

			if err := c.base().Store.CheckWritable(ctx, q, tenant); err != nil {
				return StoredLimits{}, err
			}

			limits := limitsFromRow(old)
			if limits.Quotas == nil {
				limits.Quotas = map[Channel]Quota{}
			}

			change(&limits)
			removeReserves(&limits, old)

			if err := c.base().Store.CheckTenantPause(ctx, q, old, limits.Paused, c.base().Options.AsOf); err != nil {
				return StoredLimits{}, err
			}
			if err := checkLimits(&limits); err != nil {
				return StoredLimits{}, err
			}
			if tenant == store.DefaultLimits {
				if err := checkDefaultLimits(&limits); err != nil {
					return StoredLimits{}, err
				}
			}

			return ls.replace(ctx, q, old, &limits, op)
		},
		OnCommit: func(stored StoredLimits) {
			c.base().Log.Info("tenant.limits_changed", "tenant", tenant, "paused", stored.Paused, "actor", op.Actor)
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

	c.base().Warn(ctx, "change limits", target)
}

// replace stores limits in place of a locked row.
func (ls Limits) replace(
	ctx context.Context, q store.Querier, old store.TenantLimits, limits *TenantLimits, op Operation,
) (StoredLimits, error) {
	s := ls.client.base().Store
	stored, err := s.SetTenantLimits(ctx, q, replacementRow(limits, old))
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
	return ls.client.base().Store.Audit(ctx, q, record)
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
	if err := cmp.Or(c.base().ScopeErr, action.CheckLimitedTenant(tenant)); err != nil {
		return StoredLimits{}, err
	}
	if c.base().Tenant != nil && *c.base().Tenant != tenant {
		return StoredLimits{}, ErrNotFound
	}
	return ls.get(ctx, tenant)
}

// Defaults returns the default limits, with an empty Tenant. A tenant-scoped client gets [ErrNotFound].
func (ls Limits) Defaults(ctx context.Context) (StoredLimits, error) {
	if ls.client.base().ScopeErr != nil {
		return StoredLimits{}, ls.client.base().ScopeErr
	}
	if ls.client.base().Tenant != nil {
		return StoredLimits{}, ErrNotFound
	}
	return ls.get(ctx, store.DefaultLimits)
}

func (ls Limits) get(ctx context.Context, tenant string) (StoredLimits, error) {
	own, err := ls.client.base().Store.OwnLimits(ctx, ls.client.base().Pool, tenant)
	row := cmp.Or(own[tenant], &store.TenantLimits{Tenant: tenant})
	return storedLimits(*row, own[store.DefaultLimits]), action.DatabaseError("get limits", err)
}

const limitsPage = 100

var limitsCursor = action.CursorFormat[string]{
	Marshal:   func(tenant string) []byte { return []byte(tenant) },
	Unmarshal: func(b []byte) (string, bool) { return string(b), action.CheckLimitedTenant(string(b)) == nil },
}

// List returns up to 100 tenants that have limits of their own, in name order.
func (ls Limits) List(ctx context.Context, cursor string) (page []StoredLimits, next string, err error) {
	c := ls.client
	if c.base().ScopeErr != nil {
		return nil, "", c.base().ScopeErr
	}

	after, err := limitsCursor.Decode(cursor)
	if err != nil {
		return nil, "", err
	}

	rows, err := c.base().Store.ListTenantLimits(ctx, c.base().Pool, c.base().Tenant, after, limitsPage+1)
	if err != nil {
		return nil, "", action.DatabaseError("list limits", err)
	}

	// If the defaults cannot be read, the page is returned without them.
	own, err := c.base().Store.OwnLimits(ctx, c.base().Pool)

	rows, next = action.CutPage(rows, limitsPage, limitsCursor, func(r *store.TenantLimits) string { return r.Tenant })
	for _, row := range rows {
		page = append(page, storedLimits(row, own[store.DefaultLimits]))
	}

	return page, next, action.DatabaseError("list limits", err)
}

// Budget limits the jobs that a channel and its subchannels send per UTC day, over all tenants and jobs without one. See
// [notifyqtype.Budget].
type Budget = notifyqtype.Budget

// SetBudget sets or replaces a channel's budget. Up to 100 channels can have one. A tenant-scoped client gets
// [ErrInvalid].
func (c *Client) SetBudget(ctx context.Context, channel Channel, b Budget, op Operation) error {
	return c.changeBudget(ctx, channel, b, op, checkBudget(b))
}

func checkBudget(b Budget) error {
	if b.Daily < 1 || b.Daily > maxDailyBudget {
		return action.Invalid("Daily", "must be between 1 and 1000000000")
	}
	if b.Reserve < 0 || b.Reserve >= b.Daily {
		return action.Invalid("Reserve", "must be less than the daily budget, or 0 for no reserve")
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
	_, err := action.Perform(ctx, c.base(), action.OwnTx, action.Action[action.None]{
		Name:          "change budget",
		Op:            op,
		Wakes:         c.base().JobWakers,
		ValidationErr: cmp.Or(c.base().CheckUnscoped("a budget covers all tenants"), action.CheckChannel("Channel", channel), check),
		Run: func(q store.Querier) (action.None, error) {
			old, err := c.base().Store.LockTenantLimits(ctx, q, store.AllTenants)
			if err != nil {
				return action.None{}, err
			}
			if _, exists := old.Quotas[name]; !exists && b.Daily == 0 {
				return action.None{}, ErrNotFound
			}

			budgets := map[string]store.Quota{}
			maps.Copy(budgets, old.Quotas)
			delete(budgets, name)
			if len(budgets) >= maxBudgetChannels {
				return action.None{}, action.Invalid("Channel", "at most 100 channels can have a budget")
			}

			if b.Daily > 0 {
				budgets[name] = store.Quota{Daily: b.Daily, Reserve: b.Reserve}
				removed = settingdiff.Of(old.Quotas[name], budgets[name], settingdiff.Removed)
			}

			target.Budgets = slices.Collect(maps.Keys(budgets))
			if err := c.base().Store.SetBudgets(ctx, q, budgets); err != nil {
				return action.None{}, err
			}
			return action.None{}, c.auditBudget(ctx, q, name, old.Quotas[name], budgets[name], op)
		},
		OnCommit: func(action.None) {
			c.base().Log.Info("channel.budget_changed", "channel", channel, "daily", b.Daily, "reserve", b.Reserve, "actor", op.Actor)
			if b.Daily > 0 {
				c.base().Warn(ctx, "set budget", target)
				core.Warn(ctx, c.base().Log, "set budget", settingdiff.Warning("the whole budget", removed))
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

	return c.base().Store.Audit(ctx, q, store.AuditRecord{
		What:     what,
		By:       store.By(op),
		Channel:  channel,
		Affected: int(next.Daily),
		Details:  audittext.Details(settingdiff.Changes(old, next)),
	})
}

// DailyUsage is the number of a tenant's jobs that became SENT on one channel and day. See [notifyqtype.DailyUsage].
type DailyUsage = notifyqtype.DailyUsage

// UsageParams holds the filter and pagination options for [Client.Usage]. See [notifyqtype.UsageParams].
type UsageParams = notifyqtype.UsageParams

// UsagePage is one page of usage, ordered by day, tenant and channel. See [notifyqtype.UsagePage].
type UsagePage = notifyqtype.UsagePage

const (
	maxUsagePage = 1000
	maxUsageYear = 9999
)

// Usage returns the number of sent jobs by day, tenant and channel, for billing. Days without usage are omitted.
// Retention and erasure do not change the counts; see [docs/guides/tenants.md].
//
// [docs/guides/tenants.md]: https://github.com/notifyq/notifyq/blob/main/docs/guides/tenants.md
func (c *Client) Usage(ctx context.Context, p UsageParams) (page UsagePage, err error) {
	if c.base().ScopeErr != nil {
		return page, c.base().ScopeErr
	}

	filter, err := usageFilter(p)
	if err != nil {
		return page, err
	}

	filter.Tenant, err = c.base().TenantFilter(p.Tenant)
	if err != nil {
		return page, err
	}

	limit := cmp.Or(p.Limit, maxUsagePage)
	rows, err := c.base().Store.DailyUsage(ctx, c.base().Pool, filter, limit+1)
	if err != nil {
		return page, action.DatabaseError("usage", err)
	}

	rows, page.Next = action.CutPage(rows, limit, usageCursor, func(r *store.DailyUsage) store.DailyUsage { return *r })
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

func usageFilter(p UsageParams) (store.UsageFilter, error) {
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
		return filter, action.Invalid("Limit", "must be between 1 and 1,000")
	case p.From.Year() < 1 || p.From.Year() > maxUsageYear:
		return filter, action.Invalid("From", "must be in the years 1 to 9999")
	case p.To.Year() < 1 || p.To.Year() > maxUsageYear:
		return filter, action.Invalid("To", "must be in the years 1 to 9999")
	case filter.Last < filter.After.Day:
		return filter, action.Invalid("To", "must not be before the first day")
	}

	after, err := usageCursor.Decode(p.Cursor)
	if err != nil {
		return filter, err
	}
	if p.Cursor != "" && after.Day >= filter.After.Day {
		filter.After = after
	}

	if p.Channel != "" {
		return filter, action.CheckChannel("Channel", p.Channel)
	}
	return filter, nil
}

var usageCursor = action.CursorFormat[store.DailyUsage]{
	Marshal: func(u store.DailyUsage) []byte {
		return []byte(u.Day.Start().Format(time.DateOnly) + " " + u.Channel + " " + u.Tenant)
	},
	Unmarshal: func(b []byte) (u store.DailyUsage, ok bool) {
		parts := strings.SplitN(string(b), " ", 3)
		if len(parts) != 3 {
			return u, false
		}

		day, err := time.Parse(time.DateOnly, parts[0])
		if err != nil {
			return u, false
		}

		u = store.DailyUsage{Day: store.DayOf(day), Channel: parts[1], Tenant: parts[2]}
		return u, action.CheckChannel("", Channel(u.Channel)) == nil && action.CheckText("", u.Tenant, MaxTenantBytes) == nil
	},
}
