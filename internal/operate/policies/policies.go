// Package policies validates and stores the policies of categories.
package policies

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"strings"
	"time"

	"github.com/notifyq/notifyq/internal/action"
	"github.com/notifyq/notifyq/internal/base/audittext"
	"github.com/notifyq/notifyq/internal/base/settingdiff"
	"github.com/notifyq/notifyq/internal/base/warn"
	"github.com/notifyq/notifyq/internal/diagnose"
	"github.com/notifyq/notifyq/internal/operate/jobs"
	"github.com/notifyq/notifyq/internal/policy/category"
	"github.com/notifyq/notifyq/internal/store"
	"github.com/notifyq/notifyq/notifyqtype"
)

// policyRow validates a policy and returns what Set stores.
func policyRow(c *action.Client, name string, p *notifyqtype.Policy) (store.Policy, error) {
	key, err := policyKey(c, name)
	if err != nil {
		return store.Policy{}, err
	}

	rules, err := RulesOf(p)
	if err != nil {
		return store.Policy{}, err
	}
	if key.Override && p.Essential {
		return store.Policy{}, action.Invalid("Essential",
			"can be set only in the category's default policy, by an operator with access to all tenants")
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

// Set implements notifyq.Policies.Set and its forms for transactions.
func Set(ctx context.Context, c *action.Client, tx action.Tx, name string, p *notifyqtype.Policy, op notifyqtype.Operation) error {
	row, err := policyRow(c, name, p)
	if err != nil {
		return err
	}

	warning, err := action.Perform(ctx, c, tx, action.Action[string]{
		Name: "change policy",
		Op:   op,
		Run: func(q store.Querier) (string, error) {
			var warning string
			err := lockAndStore(ctx, c, q, row.PolicyKey, op, func(old, defaultPolicy *category.Policy) (string, error) {
				warning = lostValuesWarning(row, old, defaultPolicy)
				return row.Rules, nil
			})
			return warning, err
		},
		OnCommit: func(string) {
			afterChange(ctx, c, name, op)
			warnOfNames(ctx, c, row.PolicyKey, p)
		},
	})
	if err != nil {
		return err
	}

	warn.Report(ctx, c.Log, "change policy", warning)
	return nil
}

// lostValuesWarning names the values of old that row removes or hides, or returns "". For old and defaultPolicy, see
// lockAndStore.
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

// Update implements notifyq.Policies.Update.
func Update(ctx context.Context, c *action.Client, name string, change func(*notifyqtype.Policy), op notifyqtype.Operation) error {
	key, err := policyKey(c, name)
	if err != nil {
		return err
	}
	if change == nil {
		return action.Invalid("change", "must not be nil")
	}

	var p notifyqtype.Policy
	var warning string
	applyChange := func(old, defaultPolicy *category.Policy) (string, error) {
		if old.Err != nil {
			return "", action.Invalid("Category", "has a malformed stored policy, which must be replaced as a whole")
		}

		p = policyFromRules(&old.Rules)
		p.Unsubscribe = p.Unsubscribe || defaultPolicy.Unsubscribe
		change(&p)
		warning = overrideWarning(&p, defaultPolicy)

		row, err := policyRow(c, name, &p)
		if err != nil {
			return "", err
		}
		return old.Merge(category.Decode(row).Rules), nil
	}

	_, err = action.Perform(ctx, c, action.OwnTx, action.Action[action.None]{
		Name: "change policy",
		Op:   op,
		Run: func(q store.Querier) (action.None, error) {
			return action.None{}, lockAndStore(ctx, c, q, key, op, applyChange)
		},
		OnCommit: func(action.None) {
			afterChange(ctx, c, name, op)
			warnOfNames(ctx, c, key, &p)
			warn.Report(ctx, c.Log, "change policy", warning)
		},
	})

	return err
}

// overrideWarning says what an override cannot change about its default, or returns "".
func overrideWarning(override *notifyqtype.Policy, defaultPolicy *category.Policy) string {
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
func lockAndStore(
	ctx context.Context, c *action.Client, q store.Querier, key store.PolicyKey, op notifyqtype.Operation,
	next func(old, defaultPolicy *category.Policy) (string, error),
) error {
	s := c.Store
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
		return s.AuditPolicy(ctx, q, "set_policy", key, audittext.Details(changes), op)
	})
}

// CountExpired implements notifyq.Policies.CountExpired.
func CountExpired(
	ctx context.Context, c *action.Client, name string, p notifyqtype.Policy, cursor string,
) (count int, next string, err error) {
	row, err := policyRow(c, name, &p)
	if err != nil {
		return 0, "", err
	}

	filter := store.Filter{Tenant: c.Tenant, Status: new(store.StatusPending), Category: name}
	format := jobs.ListCursor(new(notifyqtype.ListParams), filter)
	page := store.Page{More: true}

	page.Last, err = format.Decode(cursor)
	if err != nil {
		return 0, "", err
	}

	if err := c.Store.CheckNotMovedIfReadable(ctx, c.Pool, c.TenantName()); err != nil {
		return 0, "", action.DatabaseError("count expired jobs", err)
	}

	filter.ScheduledUntil, err = c.Store.Cutoff(ctx, c.Pool, time.Time{})
	if err != nil {
		return 0, "", action.DatabaseError("count expired jobs", err)
	}

	began := time.Now()
	for page.More && time.Since(began) < action.MaxScanTime {
		page, err = c.Store.List(ctx, c.Pool, filter, page.Last, jobs.CancelBatch, action.ListScanTime)
		if err != nil {
			return 0, "", action.DatabaseError("count expired jobs", err)
		}
		if len(page.Jobs) == 0 {
			continue
		}

		expired, err := category.CountExpired(ctx, c.Store, c.Pool, row, page.Jobs, filter.ScheduledUntil)
		if err != nil {
			return 0, "", action.DatabaseError("count expired jobs", err)
		}
		count += expired
	}

	if page.More {
		return count, format.Encode(page.Last), nil
	}

	warnOfNames(ctx, c, row.PolicyKey, &p)
	if count == 0 && cursor == "" {
		c.Warn(ctx, "count expired jobs", diagnose.Target{Unmatched: filter})
	}

	if p.ExpireAfter > 0 {
		requests := jobs.WaitingRequests(ctx, c, store.RequestFilter{
			GroupKey:  store.GroupKey{Tenant: action.TenantOrAll(c.Tenant)},
			Category:  name,
			DueBefore: filter.ScheduledUntil.Add(-p.ExpireAfter),
		})
		warn.Report(ctx, c.Log, "count expired jobs", requests.Warning("The count omits such requests, which can expire too."))
	}
	return count, "", nil
}

// warnOfNames checks the names in a policy and its key.
func warnOfNames(ctx context.Context, c *action.Client, key store.PolicyKey, p *notifyqtype.Policy) {
	target := c.WarningTarget("", "")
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
		target.Waits = &diagnose.Waits{Tenant: c.Tenant, Categories: []string{key.Category}}
	}

	c.Warn(ctx, "change policy", target)
}

// Delete implements notifyq.Policies.Delete.
func Delete(ctx context.Context, c *action.Client, name string, op notifyqtype.Operation) error {
	err := DeleteInTx(ctx, c, action.OwnTx, name, op)
	if errors.Is(err, notifyqtype.ErrNotFound) {
		key, _ := policyKey(c, name) // DeleteInTx has validated it
		warnOfNames(ctx, c, key, &notifyqtype.Policy{})
	}
	return err
}

// DeleteInTx implements notifyq.Policies.DeleteTx and DeleteSQLTx.
func DeleteInTx(ctx context.Context, c *action.Client, tx action.Tx, name string, op notifyqtype.Operation) error {
	key, err := policyKey(c, name)
	if err != nil {
		return err
	}

	_, err = action.Perform(ctx, c, tx, action.Action[action.None]{
		Name:  "change policy",
		Op:    op,
		Owner: key.Tenant,
		Run: func(q store.Querier) (action.None, error) {
			existed, err := c.Store.DeletePolicy(ctx, q, key, op)
			if err != nil {
				return action.None{}, err
			}
			if !existed {
				return action.None{}, notifyqtype.ErrNotFound
			}
			return action.None{}, nil
		},
		OnCommit: func(action.None) { afterChange(ctx, c, name, op) },
	})

	return err
}

// afterChange logs a change and wakes the first waiting jobs. Workers wake the rest, or all of them if this fails.
func afterChange(ctx context.Context, c *action.Client, name string, op notifyqtype.Operation) {
	c.Log.Info("policy.changed", "category", name, "actor", op.Actor)
	c.ItemChecks.UnusedAt.Store(nil)

	woken, err := category.SweepFrom(name).Step(ctx, c.Store, c.Pool)
	if err != nil {
		c.Log.Warn("policy.sweep_failed", "error", store.Describe(err))
		return
	}
	if woken > 0 {
		c.JobWakers.Wake(ctx)
	}
}

func policyKey(c *action.Client, name string) (store.PolicyKey, error) {
	key := store.PolicyKey{Category: name}
	if c.Tenant != nil {
		key = category.Key(*c.Tenant, name)
	}
	return key, cmp.Or(c.ScopeErr, action.CheckCategory("Category", name))
}

// Get implements notifyq.Policies.Get.
func Get(ctx context.Context, c *action.Client, name string) (notifyqtype.StoredPolicy, error) {
	key, err := policyKey(c, name)
	if err != nil {
		return notifyqtype.StoredPolicy{}, err
	}

	found, err := category.Load(ctx, c.Store, c.Pool, []store.PolicyKey{key})
	if err != nil {
		return notifyqtype.StoredPolicy{}, action.DatabaseError("get policy", err)
	}

	stored := found[key]
	if stored == nil {
		return notifyqtype.StoredPolicy{}, notifyqtype.ErrNotFound
	}

	p := storedPolicy(stored)
	if stored.Row.ExpireAfterSeconds == 0 {
		p.InheritedExpireAfter = p.ExpireAfter
		p.ExpireAfter = 0
	}
	return p, stored.Err // a malformed policy is returned with its error
}

const policyPage = 100

// List implements notifyq.Policies.List.
func List(ctx context.Context, c *action.Client, cursor string) (page []notifyqtype.StoredPolicy, next string, err error) {
	if c.ScopeErr != nil {
		return nil, "", c.ScopeErr
	}

	after, err := Cursor.Decode(cursor)
	if err != nil {
		return nil, "", err
	}

	rows, err := c.Store.ListPolicies(ctx, c.Pool, c.Tenant, after, policyPage+1)
	if err != nil {
		return nil, "", action.DatabaseError("list policies", err)
	}

	rows, next = action.CutPage(rows, policyPage, Cursor, func(r *store.Policy) store.PolicyKey { return r.PolicyKey })
	page = make([]notifyqtype.StoredPolicy, len(rows))
	for i := range rows {
		stored := category.Decode(rows[i])
		if stored.Err != nil {
			return nil, "", stored.Err
		}
		page[i] = storedPolicy(stored)
	}
	return page, next, nil
}

// Cursor is the format of the cursors of [List].
var Cursor = action.CursorFormat[store.PolicyKey]{
	Marshal: func(k store.PolicyKey) []byte {
		if k.Override {
			return []byte(k.Category + " " + k.Tenant)
		}
		return []byte(k.Category)
	},
	Unmarshal: func(b []byte) (k store.PolicyKey, ok bool) {
		k.Category, k.Tenant, k.Override = strings.Cut(string(b), " ")
		return k, cmp.Or(action.CheckCategory("", k.Category), action.CheckText("", k.Tenant, notifyqtype.MaxTenantBytes)) == nil
	},
}

func storedPolicy(p *category.Policy) notifyqtype.StoredPolicy {
	r := &p.Row
	return notifyqtype.StoredPolicy{
		Policy:    policyFromRules(&p.Rules),
		Category:  r.Category,
		Override:  r.Override,
		Tenant:    r.Tenant,
		UpdatedAt: action.UTC(r.UpdatedAt),
	}
}
