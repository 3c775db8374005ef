package notifyq

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/notifyq/notifyq/internal/action"
	"github.com/notifyq/notifyq/internal/base/audittext"
	"github.com/notifyq/notifyq/internal/base/settingdiff"
	"github.com/notifyq/notifyq/internal/base/timing"
	"github.com/notifyq/notifyq/internal/core"
	"github.com/notifyq/notifyq/internal/diagnose"
	"github.com/notifyq/notifyq/internal/operate/jobs"
	"github.com/notifyq/notifyq/internal/policy/category"
	"github.com/notifyq/notifyq/internal/policy/ratelimit"
	"github.com/notifyq/notifyq/internal/policy/sender"
	"github.com/notifyq/notifyq/internal/store"
	"github.com/notifyq/notifyq/notifyqtype"
)

// Policy controls when the notifications of a category may be sent. See [notifyqtype.Policy].
type Policy = notifyqtype.Policy

// CategoryLimit allows each recipient of a tenant at most Max notifications of the category in any sliding Window, across all
// workers. See [notifyqtype.CategoryLimit].
type CategoryLimit = notifyqtype.CategoryLimit

// ReasonCategoryLimit is the Reason of a job that a [CategoryLimit] dropped. See [notifyqtype.ReasonCategoryLimit].
const ReasonCategoryLimit = notifyqtype.ReasonCategoryLimit

// QuietHours is a recurring period of the recipient's local time in which no attempt starts. See [notifyqtype.QuietHours].
type QuietHours = notifyqtype.QuietHours

// rulesOf validates p and returns its stored form.
func rulesOf(p *Policy) (category.Rules, error) {
	rules := category.Rules{
		Essential:                    p.Essential,
		Unsubscribe:                  p.Unsubscribe,
		TimeZone:                     p.TimeZone,
		FallbackOnUndeliveredSeconds: int64(p.FallbackOnUndelivered / time.Second),
		ExpireAfterSeconds:           int64(p.ExpireAfter / time.Second),
	}
	if err := checkPolicyFields(p); err != nil {
		return rules, err
	}

	for i, l := range p.Limits {
		field := fmt.Sprintf("Limits[%d].", i)
		if err := action.CheckRateLimit(field, l.Max, l.Window, l.Channel); err != nil {
			return rules, err
		}
		if l.Window%time.Second != 0 {
			return rules, action.Invalid(field+"Window", "must be a whole number of seconds")
		}

		rules.Limits = append(rules.Limits, ratelimit.QuotaLimit{
			Max:     l.Max,
			Window:  l.Window,
			Channel: string(l.Channel),
			Drop:    l.Drop,
		})
	}

	for i, q := range p.QuietHours {
		period, err := quietPeriod(q, fmt.Sprintf("QuietHours[%d].", i))
		if err != nil {
			return rules, err
		}
		rules.QuietHours = append(rules.QuietHours, period)
	}

	for _, q := range rules.QuietHours {
		if _, opens := category.Opening(rules.QuietHours, q.Channel, time.Unix(0, 0).UTC()); !opens {
			return rules, action.Invalid("QuietHours", "must not cover the whole week")
		}
	}
	return rules, nil
}

const (
	maxPolicyLimits          = 10
	maxQuietPeriods          = 50
	maxFallbackOnUndelivered = 31 * 24 * time.Hour
)

// checkPolicyFields validates everything but the entries of Limits and QuietHours.
func checkPolicyFields(p *Policy) error {
	switch {
	case !action.IsWholeSecondsUpTo(p.ExpireAfter, Horizon):
		return action.Invalid("ExpireAfter", "must be a whole number of seconds, up to 365 days")
	case !action.IsWholeSecondsUpTo(p.FallbackOnUndelivered, maxFallbackOnUndelivered):
		return action.Invalid("FallbackOnUndelivered", "must be a whole number of seconds, up to 31 days")
	case p.Essential && p.Unsubscribe:
		return action.Invalid("Unsubscribe", "must not be set for an essential category")
	case len(p.Limits) > maxPolicyLimits:
		return action.Invalid("Limits", "must have at most 10 entries")
	case len(p.QuietHours) > maxQuietPeriods:
		return action.Invalid("QuietHours", "must have at most 50 entries")
	case p.TimeZone == "" && len(p.QuietHours) > 0:
		return action.Invalid("TimeZone", "is required with quiet hours, for notifications that have no time zone")
	case p.TimeZone != "" && timing.Zone(p.TimeZone) == nil:
		return action.Invalid("TimeZone", `must be an IANA time zone, such as "Europe/Berlin"`)
	}
	return nil
}

func quietPeriod(q QuietHours, field string) (category.Period, error) {
	p := category.Period{
		From:    category.MinuteOfDay(q.From),
		Until:   category.MinuteOfDay(q.Until),
		Days:    q.Days,
		Channel: string(q.Channel),
	}

	isInvalidDay := func(d time.Weekday) bool { return d < time.Sunday || d > time.Saturday }
	switch {
	case p.From < 0 || p.From == category.MinutesPerDay:
		return p, action.Invalid(field+"From", `must be a time from "00:00" to "23:59"`)
	case p.Until < 0:
		return p, action.Invalid(field+"Until", `must be a time from "00:00" to "24:00"`)
	case p.From == p.Until:
		return p, action.Invalid(field+"Until", `must differ from the start; a whole day is "00:00" to "24:00"`)
	case len(q.Days) > 7 || slices.ContainsFunc(q.Days, isInvalidDay):
		return p, action.Invalid(field+"Days", "must be at most 7 days of the week")
	case q.Channel != "":
		return p, action.CheckChannel(field+"Channel", q.Channel)
	}

	return p, nil
}

func policyFromRules(rules *category.Rules) Policy {
	p := Policy{
		Essential:             rules.Essential,
		Unsubscribe:           rules.Unsubscribe,
		TimeZone:              rules.TimeZone,
		FallbackOnUndelivered: time.Duration(rules.FallbackOnUndeliveredSeconds) * time.Second,
		ExpireAfter:           time.Duration(rules.ExpireAfterSeconds) * time.Second,
	}

	for _, l := range rules.Limits {
		p.Limits = append(p.Limits, CategoryLimit{
			Max:     l.Max,
			Window:  l.Window,
			Channel: Channel(l.Channel),
			Drop:    l.Drop,
		})
	}

	for _, q := range rules.QuietHours {
		p.QuietHours = append(p.QuietHours, QuietHours{
			From:    category.TimeOfDay(q.From),
			Until:   category.TimeOfDay(q.Until),
			Days:    slices.Clone(q.Days),
			Channel: Channel(q.Channel),
		})
	}
	return p
}

// Policies manages the stored policies of categories.
type Policies struct{ client *Client }

// Policies returns a handle that changes the default policies of all tenants. On a tenant-scoped client, it changes
// that tenant's overrides instead. An override replaces the whole default, unless the default is essential.
func (c *Client) Policies() Policies { return Policies{client: c} }

// StoredPolicy is a category's default policy or, if Override is true, the override of Tenant. See [notifyqtype.StoredPolicy].
type StoredPolicy = notifyqtype.StoredPolicy

// Set creates or replaces a category's policy. It applies within two seconds, also to waiting jobs. A warning names the
// values that it removes. To change only some fields, use [Policies.Update].
//
// The check of a waiting job can take a minute if the worker that deferred it has just stopped. Storing an identical
// policy does not affect waiting jobs.
func (ps Policies) Set(ctx context.Context, category string, p Policy, op Operation) error {
	return ps.set(ctx, action.OwnTx, category, &p, op)
}

// SetTx is like [Policies.Set] but runs in tx.
func (ps Policies) SetTx(ctx context.Context, tx pgx.Tx, category string, p Policy, op Operation) error {
	return ps.set(ctx, action.PgxTx(tx), category, &p, op)
}

// SetSQLTx is like [Policies.SetTx] but takes a database/sql transaction.
func (ps Policies) SetSQLTx(ctx context.Context, tx SQLTx, category string, p Policy, op Operation) error {
	return ps.set(ctx, action.SQLTx(tx), category, &p, op)
}

// toRow validates a policy and returns what Set stores.
func (ps Policies) toRow(name string, p *Policy) (store.Policy, error) {
	key, err := ps.keyFor(name)
	if err != nil {
		return store.Policy{}, err
	}

	rules, err := rulesOf(p)
	if err != nil {
		return store.Policy{}, err
	}
	if key.Override && p.Essential {
		return store.Policy{}, action.Invalid("Essential", "can be set only in the category's default policy, by an operator with access to all tenants")
	}

	text, err := json.Marshal(rules)
	if err != nil {
		return store.Policy{}, err
	}

	return store.Policy{
		PolicyKey:          key,
		Rules:              string(text),
		ExpireAfterSeconds: rules.ExpireAfterSeconds,
	}, nil
}

func (ps Policies) set(ctx context.Context, tx action.Tx, name string, p *Policy, op Operation) error {
	row, err := ps.toRow(name, p)
	if err != nil {
		return err
	}

	warning, err := action.Perform(ctx, ps.client.base(), tx, action.Action[string]{
		Name: "change policy",
		Op:   op,
		Run: func(q store.Querier) (string, error) {
			var warning string
			err := ps.lockAndStore(ctx, q, row.PolicyKey, op, func(old, defaultPolicy *category.Policy) (string, error) {
				warning = lostValuesWarning(row, old, defaultPolicy)
				return row.Rules, nil
			})
			return warning, err
		},
		OnCommit: func(string) {
			ps.afterChange(ctx, name, op)
			ps.warn(ctx, row.PolicyKey, p)
		},
	})
	if err != nil {
		return err
	}

	core.Warn(ctx, ps.client.base().Log, "change policy", warning)
	return nil
}

// lostValuesWarning names the values of old that row removes or hides, or returns "". For old and defaultPolicy, see Policies.lockAndStore.
func lostValuesWarning(row store.Policy, old, defaultPolicy *category.Policy) string {
	firstOverride := old.Row.Override != row.Override
	if firstOverride && defaultPolicy.Essential { // the default still applies
		return ""
	}

	next := category.Decode(row).Rules
	next.Unsubscribe = next.Unsubscribe || defaultPolicy.Unsubscribe

	lost := old.Lost(next, settingdiff.Removed)
	if lost == nil {
		return ""
	}

	subject := "the whole policy"
	if firstOverride {
		subject = "the default policy for this tenant"
	}
	return settingdiff.Warning(subject, lost) + " To change only some fields, use Policies.Update, PATCH or notifyq policies update."
}

// Update atomically changes some fields of a category's policy, which it creates if necessary.
//
// It calls change with the stored policy. change must not block, and may be called more than once. Set a field to its
// zero value to remove it.
//
// A tenant's first override starts as a copy of the default policy. Essential is not copied, and ExpireAfter stays
// zero, which follows the default's.
func (ps Policies) Update(ctx context.Context, name string, change func(*Policy), op Operation) error {
	key, err := ps.keyFor(name)
	if err != nil {
		return err
	}
	if change == nil {
		return action.Invalid("change", "must not be nil")
	}

	var p Policy
	var warning string
	applyChange := func(old, defaultPolicy *category.Policy) (string, error) {
		if old.Err != nil {
			return "", action.Invalid("Category", "has a malformed stored policy, which must be replaced as a whole")
		}

		p = policyFromRules(&old.Rules)
		p.Unsubscribe = p.Unsubscribe || defaultPolicy.Unsubscribe
		change(&p)
		warning = overrideWarning(&p, defaultPolicy)

		row, err := ps.toRow(name, &p)
		if err != nil {
			return "", err
		}
		return old.Merge(category.Decode(row).Rules), nil
	}

	_, err = action.Perform(ctx, ps.client.base(), action.OwnTx, action.Action[action.None]{
		Name: "change policy",
		Op:   op,
		Run: func(q store.Querier) (action.None, error) {
			return action.None{}, ps.lockAndStore(ctx, q, key, op, applyChange)
		},
		OnCommit: func(action.None) {
			ps.afterChange(ctx, name, op)
			ps.warn(ctx, key, &p)
			core.Warn(ctx, ps.client.base().Log, "change policy", warning)
		},
	})

	return err
}

// overrideWarning says what an override cannot change about its default, or returns "".
func overrideWarning(override *Policy, defaultPolicy *category.Policy) string {
	switch {
	case defaultPolicy.Essential:
		return "The override has no effect, because the default policy is essential."
	case defaultPolicy.Unsubscribe && !override.Unsubscribe:
		return "The unsubscribe links stay, because the default policy has them."
	}
	return ""
}

// lockAndStore locks a policy and stores the rules that next returns. old is the stored policy or, for a tenant's first override, a
// copy of the default. defaultPolicy is the default of an override, and otherwise empty.
func (ps Policies) lockAndStore(
	ctx context.Context, q store.Querier, key store.PolicyKey, op Operation, next func(old, defaultPolicy *category.Policy) (string, error),
) error {
	s := ps.client.base().Store
	return s.WithinCap(ctx, q, store.CapPolicies, []string{key.Tenant}, func() error {
		row, existed, err := s.LockPolicy(ctx, q, key)
		if err != nil {
			return err
		}

		var defaultRow store.Policy
		if key.Override {
			defaultRow, err = s.DefaultPolicy(ctx, q, key.Category)
			if err != nil {
				return err
			}
		}

		old := category.Decode(row)
		defaultPolicy := category.Decode(defaultRow)

		// A tenant's first override starts as a copy of the default. It cannot be essential, and a zero expiry keeps following
		// the default's.
		if !existed && defaultRow.Rules != "" {
			old = category.Decode(defaultRow)
			old.Essential = false
			old.ExpireAfterSeconds = 0
		}

		rules, err := next(old, defaultPolicy)
		if err != nil {
			return err
		}

		if err := s.SetPolicy(ctx, q, key, rules); err != nil {
			return err
		}

		var stored category.Rules
		if err := json.Unmarshal([]byte(rules), &stored); err != nil {
			return err
		}

		changes := settingdiff.Changes(policyFromRules(&old.Rules), policyFromRules(&stored))
		if existed && old.Err == nil && changes == "" {
			return nil
		}
		return s.AuditPolicy(ctx, q, "set_policy", key, audittext.Details(changes), store.By(op))
	})
}

// CountExpired is a dry run of [Policies.Set]. It validates p, and counts the pending jobs, including fallbacks, that
// would be past their ExpireAfter. A call stops after about two seconds. Add up the counts of all pages.
func (ps Policies) CountExpired(ctx context.Context, name string, p Policy, cursor string) (count int, next string, err error) {
	row, err := ps.toRow(name, &p)
	if err != nil {
		return 0, "", err
	}

	c := ps.client
	filter := store.Filter{Tenant: ps.client.base().Tenant, Status: new(store.StatusPending), Category: name}
	format := jobs.ListCursor(new(ListParams), filter)
	page := store.Page{More: true}

	page.Last, err = format.Decode(cursor)
	if err != nil {
		return 0, "", err
	}

	if err := c.base().Store.CheckNotMovedIfReadable(ctx, c.base().Pool, c.base().TenantName()); err != nil {
		return 0, "", action.DatabaseError("count expired jobs", err)
	}

	filter.ScheduledUntil, err = c.base().Store.Cutoff(ctx, c.base().Pool, time.Time{})
	if err != nil {
		return 0, "", action.DatabaseError("count expired jobs", err)
	}

	began := time.Now()
	for page.More && time.Since(began) < action.MaxScanTime {
		page, err = c.base().Store.List(ctx, c.base().Pool, filter, page.Last, jobs.CancelBatch, action.ListScanTime)
		if err != nil {
			return 0, "", action.DatabaseError("count expired jobs", err)
		}
		if len(page.Jobs) == 0 {
			continue
		}

		expired, err := category.CountExpired(ctx, c.base().Store, c.base().Pool, row, page.Jobs, filter.ScheduledUntil)
		if err != nil {
			return 0, "", action.DatabaseError("count expired jobs", err)
		}
		count += expired
	}

	if page.More {
		return count, format.Encode(page.Last), nil
	}

	ps.warn(ctx, row.PolicyKey, &p)
	if count == 0 && cursor == "" {
		c.base().Warn(ctx, "count expired jobs", diagnose.Target{Unmatched: filter})
	}

	if p.ExpireAfter > 0 {
		requests := jobs.WaitingRequests(ctx, c.base(), store.RequestFilter{
			GroupKey:  store.GroupKey{Tenant: action.TenantOrAll(c.base().Tenant)},
			Category:  name,
			DueBefore: filter.ScheduledUntil.Add(-p.ExpireAfter),
		})
		core.Warn(ctx, c.base().Log, "count expired jobs", requests.Warning("The count omits such requests, which can expire too."))
	}
	return count, "", nil
}

const itemCheckInterval = 10 * time.Second

// warnOfExpiringItems sets the Warning of new digest items that expire within their windows.
func (c *Client) warnOfExpiringItems(ctx context.Context, q store.Querier, results []Scheduled) error {
	const text = "The item expires before its digest window ends, so it is sent only if another item ends the window earlier. " +
		"Shorten the window, or extend the expiry of the notification or its category."
	recent := func(t *time.Time) bool { return t != nil && time.Since(*t) < itemCheckInterval }

	var items []int
	var keys []store.PolicyKey
	for i := range results {
		job := &results[i].Job
		isNewItem := job.Digest.Window > 0 && results[i].Err == nil && !results[i].Replayed
		checkedByNotify := job.Digest.Key == store.ChosenDigestKey && c.base().Options.Notice != nil
		if !isNewItem || checkedByNotify {
			continue
		}

		items = append(items, i)
		if job.Category != "" && job.ExpiresAt.IsZero() {
			keys = append(keys, category.Key(job.Tenant, job.Category))
		}
	}

	// If the query fails, items with their own ExpiresAt are still checked.
	var err error
	var after map[store.PolicyKey]time.Duration
	if keys != nil && !recent(c.base().ItemChecks.UnusedAt.Load()) {
		after, err = c.base().Store.ExpireAfters(ctx, q, slices.Compact(keys))
		if len(after) == 0 {
			c.base().ItemChecks.UnusedAt.Store(new(time.Now()))
		}
	}

	for _, i := range items {
		job := &results[i].Job
		expireAfter := after[category.Key(job.Tenant, job.Category)]
		policyAllowsWindow := expireAfter == 0 || expireAfter > job.Digest.Window
		outlastsWindow := job.ExpiresAt.After(job.NextAttemptAt) || (job.ExpiresAt.IsZero() && policyAllowsWindow)
		if outlastsWindow {
			continue
		}

		job.Warning = text
		if core.WarningsOf(ctx) != nil || !recent(c.base().ItemChecks.LoggedAt.Load()) {
			c.base().ItemChecks.LoggedAt.Store(new(time.Now()))
			core.Warn(ctx, c.base().Log, "schedule", text)
		}
	}

	return err
}

// warn checks the names in a policy and its key.
func (ps Policies) warn(ctx context.Context, key store.PolicyKey, p *Policy) {
	target := ps.client.base().WarningTarget("", "")
	target.Covering = true
	target.Policy = key
	target.Stored = store.HasPolicies

	for _, l := range p.Limits {
		target.Channels = append(target.Channels, string(l.Channel))
	}

	for _, q := range p.QuietHours {
		target.Channels = append(target.Channels, string(q.Channel))
	}

	if len(p.QuietHours) > 0 || p.ExpireAfter > 0 {
		target.Waits = &diagnose.Waits{Tenant: ps.client.base().Tenant, Categories: []string{key.Category}}
	}

	ps.client.base().Warn(ctx, "change policy", target)
}

// Delete removes the policy that [Policies.Set] stored, or returns [ErrNotFound]. Deleting an override restores the
// default. Deleting a default keeps its overrides. Jobs that are waiting for the policy are checked again.
func (ps Policies) Delete(ctx context.Context, category string, op Operation) error {
	err := ps.delete(ctx, action.OwnTx, category, op)
	if errors.Is(err, ErrNotFound) {
		key, _ := ps.keyFor(category) // delete has validated it
		ps.warn(ctx, key, &Policy{})
	}
	return err
}

// DeleteTx is like [Policies.Delete] but runs in tx.
func (ps Policies) DeleteTx(ctx context.Context, tx pgx.Tx, category string, op Operation) error {
	return ps.delete(ctx, action.PgxTx(tx), category, op)
}

// DeleteSQLTx is like [Policies.DeleteTx] but takes a database/sql transaction.
func (ps Policies) DeleteSQLTx(ctx context.Context, tx SQLTx, category string, op Operation) error {
	return ps.delete(ctx, action.SQLTx(tx), category, op)
}

func (ps Policies) delete(ctx context.Context, tx action.Tx, name string, op Operation) error {
	key, err := ps.keyFor(name)
	if err != nil {
		return err
	}

	_, err = action.Perform(ctx, ps.client.base(), tx, action.Action[action.None]{
		Name:  "change policy",
		Op:    op,
		Owner: key.Tenant,
		Run: func(q store.Querier) (action.None, error) {
			existed, err := ps.client.base().Store.DeletePolicy(ctx, q, key, store.By(op))
			if err != nil {
				return action.None{}, err
			}
			if !existed {
				return action.None{}, ErrNotFound
			}
			return action.None{}, nil
		},
		OnCommit: func(action.None) { ps.afterChange(ctx, name, op) },
	})

	return err
}

// afterChange logs a change and wakes the first waiting jobs. Workers wake the rest, or all of them if this fails.
func (ps Policies) afterChange(ctx context.Context, name string, op Operation) {
	c := ps.client
	c.base().Log.Info("policy.changed", "category", name, "actor", op.Actor)
	c.base().ItemChecks.UnusedAt.Store(nil)

	woken, err := category.SweepFrom(name).Step(ctx, c.base().Store, c.base().Pool)
	if err != nil {
		c.base().Log.Warn("policy.sweep_failed", "error", store.Describe(err))
		return
	}
	if woken > 0 {
		c.base().JobWakers.Wake(ctx)
	}
}

func (ps Policies) keyFor(name string) (store.PolicyKey, error) {
	key := store.PolicyKey{Category: name}
	if ps.client.base().Tenant != nil {
		key = category.Key(*ps.client.base().Tenant, name)
	}
	return key, cmp.Or(ps.client.base().ScopeErr, action.CheckCategory("Category", name))
}

// Get returns the named category's default policy or, for a tenant-scoped client, the policy in effect for that tenant. It
// returns [ErrNotFound] if there is none.
func (ps Policies) Get(ctx context.Context, name string) (StoredPolicy, error) {
	key, err := ps.keyFor(name)
	if err != nil {
		return StoredPolicy{}, err
	}

	found, err := category.Load(ctx, ps.client.base().Store, ps.client.base().Pool, []store.PolicyKey{key})
	if err != nil {
		return StoredPolicy{}, action.DatabaseError("get policy", err)
	}

	stored := found[key]
	if stored == nil {
		return StoredPolicy{}, ErrNotFound
	}

	p := storedPolicy(stored)
	if stored.Row.ExpireAfterSeconds == 0 {
		p.InheritedExpireAfter = p.ExpireAfter
		p.ExpireAfter = 0
	}
	return p, stored.Err // a malformed policy is returned with its error
}

const policyPage = 100

// List returns up to 100 policies: the defaults, then the overrides that the client can see.
func (ps Policies) List(ctx context.Context, cursor string) (page []StoredPolicy, next string, err error) {
	if ps.client.base().ScopeErr != nil {
		return nil, "", ps.client.base().ScopeErr
	}

	after, err := policyCursor.Decode(cursor)
	if err != nil {
		return nil, "", err
	}

	rows, err := ps.client.base().Store.ListPolicies(ctx, ps.client.base().Pool, ps.client.base().Tenant, after, policyPage+1)
	if err != nil {
		return nil, "", action.DatabaseError("list policies", err)
	}

	rows, next = action.CutPage(rows, policyPage, policyCursor, func(r *store.Policy) store.PolicyKey { return r.PolicyKey })
	page = make([]StoredPolicy, len(rows))
	for i := range rows {
		stored := category.Decode(rows[i])
		if stored.Err != nil {
			return nil, "", stored.Err
		}
		page[i] = storedPolicy(stored)
	}
	return page, next, nil
}

var policyCursor = action.CursorFormat[store.PolicyKey]{
	Marshal: func(k store.PolicyKey) []byte {
		if k.Override {
			return []byte(k.Category + " " + k.Tenant)
		}
		return []byte(k.Category)
	},
	Unmarshal: func(b []byte) (k store.PolicyKey, ok bool) {
		k.Category, k.Tenant, k.Override = strings.Cut(string(b), " ")
		return k, cmp.Or(action.CheckCategory("", k.Category), action.CheckText("", k.Tenant, MaxTenantBytes)) == nil
	},
}

func storedPolicy(p *category.Policy) StoredPolicy {
	r := &p.Row
	return StoredPolicy{
		Policy:    policyFromRules(&p.Rules),
		Category:  r.Category,
		Override:  r.Override,
		Tenant:    r.Tenant,
		UpdatedAt: action.UTC(r.UpdatedAt),
	}
}

// TenantSenders manages the stored lists of addresses and domains that tenants' emails may use as their from. A stored list
// extends the tenant's list in the provider's message.Senders. A tenant that has either list, even an empty one, is refused
// every other sender. A change applies to scheduling within a second, and to deliveries within two.
type TenantSenders struct{ client *Client }

// TenantSenders returns a handle for tenants' allowed senders. It requires an unscoped client.
func (c *Client) TenantSenders() TenantSenders { return TenantSenders{client: c} }

// Set replaces a tenant's stored list with up to 100 entries, and returns it in lower case and sorted. An entry is an address,
// or a domain without its subdomains. An empty or nil list is stored too. A warning names the removed entries.
func (ts TenantSenders) Set(ctx context.Context, tenant string, senders []string, op Operation) ([]string, error) {
	c := ts.client
	if err := c.base().CheckCanManage(tenant); err != nil {
		return nil, err
	}

	list, field, rule := sender.Normalize(senders)
	if rule != "" {
		return nil, action.Invalid(field, rule)
	}

	var removed []string
	return action.Perform(ctx, c.base(), action.OwnTx, action.Action[[]string]{
		Name: "set senders",
		Op:   op,
		Run: func(q store.Querier) ([]string, error) {
			if err := c.base().Store.CheckWritable(ctx, q, tenant); err != nil {
				return nil, err
			}

			old, err := c.base().Store.SendersOfTenants(ctx, q, []string{tenant})
			if err != nil {
				return nil, err
			}

			before, existed := old[tenant]
			removed = slices.DeleteFunc(slices.Clone(before), func(s string) bool { return slices.Contains(list, s) })
			if err := c.base().Store.SetSenders(ctx, q, tenant, list); err != nil {
				return nil, err
			}
			if existed && slices.Equal(before, list) {
				return list, nil
			}

			added := len(list) - len(before) + len(removed)
			return list, c.base().Store.Audit(ctx, q, store.AuditRecord{
				What:     "set_senders",
				By:       store.By(op),
				Tenant:   &tenant,
				Affected: len(list),
				Details:  audittext.Details("").WithCount("added", added).WithCount("removed", len(removed)),
			})
		},
		OnCommit: func([]string) {
			c.sendersChanged(tenant, op)
			c.base().Warn(ctx, "set senders", c.base().WarningTarget(tenant, ""))
			if len(removed) > 0 && core.WarningsOf(ctx) == nil { // the log must have no address
				removed = []string{fmt.Sprintf("%d of its entries", len(removed))}
			}
			core.Warn(ctx, c.base().Log, "set senders", settingdiff.Warning("the whole list of senders", removed))
		},
	})
}

// Get returns a tenant's stored list, or [ErrNotFound] if it has none.
func (ts TenantSenders) Get(ctx context.Context, tenant string) ([]string, error) {
	c := ts.client
	if err := c.base().CheckCanManage(tenant); err != nil {
		return nil, err
	}

	lists, err := c.base().Store.SendersOfTenants(ctx, c.base().Pool, []string{tenant})
	if err != nil {
		return lists[tenant], action.DatabaseError("get senders", err)
	}
	if lists[tenant] == nil {
		return nil, ErrNotFound
	}

	return lists[tenant], nil
}

// Delete deletes a tenant's stored list, or returns [ErrNotFound]. Unless the provider has a list for the tenant, its emails
// then come from the configured sender, whatever they request.
func (ts TenantSenders) Delete(ctx context.Context, tenant string, op Operation) error {
	c := ts.client
	_, err := action.Perform(ctx, c.base(), action.OwnTx, action.Action[action.None]{
		Name:          "delete senders",
		Op:            op,
		Owner:         tenant,
		ValidationErr: c.base().CheckCanManage(tenant),
		Run: func(q store.Querier) (action.None, error) {
			found, err := c.base().Store.DeleteSenders(ctx, q, tenant, store.By(op))
			if err != nil {
				return action.None{}, err
			}
			if !found {
				return action.None{}, ErrNotFound
			}
			return action.None{}, nil
		},
		OnCommit: func(action.None) { c.sendersChanged(tenant, op) },
	})

	return err
}

func (c *Client) sendersChanged(tenant string, op Operation) {
	c.base().SenderCache.Clear()
	c.base().Log.Info("tenant.senders_changed", "tenant", tenant, "actor", op.Actor)
}

// withSenders returns a client that has the stored lists which ValidateSender needs for ns.
func (c *Client) withSenders(ctx context.Context, q store.Querier, ns []Notification) (*Client, error) {
	if c.cfg.ValidateSender == nil {
		return c, nil
	}

	var tenants []string
	for i := range ns {
		n := &ns[i]
		tenant := cmp.Or(c.base().TenantName(), n.Tenant)
		if tenant == "" {
			continue
		}

		mayNameSender := sender.MayName(n.Payload) || (n.Fallback != nil && sender.MayName(n.Fallback.Payload))
		if mayNameSender && action.CheckText("Tenant", tenant, MaxTenantBytes) == nil {
			tenants = append(tenants, tenant)
		}
	}

	if tenants == nil {
		return c, nil
	}

	slices.Sort(tenants)
	lists, err := c.base().SenderCache.Lists(ctx, q, slices.Compact(tenants))
	if err != nil {
		return nil, action.DatabaseError("schedule", err)
	}

	clone := *c
	clone.senders = lists
	return &clone, nil
}
