package notifyq

import (
	"cmp"
	"context"
	"encoding/base64"
	"encoding/json"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/notifyq/notifyq/internal/policy/category"
	"github.com/notifyq/notifyq/internal/store"
)

// Policies manages the stored policies of categories.
type Policies struct{ c *Client }

// Policies returns a handle that changes the default policies of all tenants. On a client returned by [Client.ForTenant],
// it changes that tenant's overrides instead. An override replaces the whole default, unless the default is essential.
func (c *Client) Policies() Policies { return Policies{c} }

// StoredPolicy is a category's default policy or, if Override is true, the override of Tenant.
type StoredPolicy struct {
	Policy
	Category  string
	Override  bool
	Tenant    string
	UpdatedAt time.Time
}

// Set creates or replaces a category's policy. It applies to attempts that start two seconds after the commit or later.
// Jobs that are waiting for the previous policy are checked again.
func (ps Policies) Set(ctx context.Context, category string, p Policy, op Operation) error {
	return ps.change(ctx, category, op, func(q store.Querier) error { return ps.set(ctx, q, category, &p, op) })
}

// SetTx is like [Policies.Set] but runs in tx.
func (ps Policies) SetTx(ctx context.Context, tx pgx.Tx, category string, p Policy, op Operation) error {
	return databaseError("change policy", ps.set(ctx, tx, category, &p, op))
}

// SetSQLTx is like [Policies.SetTx] but takes a database/sql transaction.
func (ps Policies) SetSQLTx(ctx context.Context, tx SQLTx, category string, p Policy, op Operation) error {
	return inSQLTx(ctx, tx, "change policy", func(q store.Querier) error { return ps.set(ctx, q, category, &p, op) })
}

func (ps Policies) set(ctx context.Context, q store.Querier, name string, p *Policy, op Operation) error {
	key, keyErr := ps.key(name)
	rules, err := p.rules()
	if err := cmp.Or(keyErr, err, checkOperation(op)); err != nil {
		return err
	}
	if key.Override && p.Essential {
		return invalid("Essential", "can be set only in the category's default policy, by an operator with access to all tenants")
	}
	text, err := json.Marshal(rules)
	if err != nil {
		return err
	}
	return ps.c.store.SetPolicy(ctx, q, key, string(text), store.By(op))
}

// Delete removes the policy that [Policies.Set] stored, or returns [ErrNotFound]. Deleting an override restores the
// default. Deleting a default keeps its overrides. Jobs that are waiting for the policy are checked again.
func (ps Policies) Delete(ctx context.Context, category string, op Operation) error {
	return ps.change(ctx, category, op, func(q store.Querier) error { return ps.delete(ctx, q, category, op) })
}

// DeleteTx is like [Policies.Delete] but runs in tx.
func (ps Policies) DeleteTx(ctx context.Context, tx pgx.Tx, category string, op Operation) error {
	return databaseError("change policy", ps.delete(ctx, tx, category, op))
}

// DeleteSQLTx is like [Policies.DeleteTx] but takes a database/sql transaction.
func (ps Policies) DeleteSQLTx(ctx context.Context, tx SQLTx, category string, op Operation) error {
	return inSQLTx(ctx, tx, "change policy", func(q store.Querier) error { return ps.delete(ctx, q, category, op) })
}

func (ps Policies) delete(ctx context.Context, q store.Querier, name string, op Operation) error {
	key, err := ps.key(name)
	if err := cmp.Or(err, checkOperation(op)); err != nil {
		return err
	}
	existed, err := ps.c.store.DeletePolicy(ctx, q, key, store.By(op))
	if err == nil && !existed {
		return ErrNotFound
	}
	return err
}

// change commits a change and wakes the first waiting jobs. Workers wake the rest, or all of them if this fails.
func (ps Policies) change(ctx context.Context, name string, op Operation, do func(q store.Querier) error) error {
	c := ps.c
	if err := c.inTx(ctx, do); err != nil {
		return databaseError("change policy", err)
	}
	c.log.Info("policy.changed", "category", name, "actor", op.Actor)
	if woken, err := category.SweepFrom(name).Step(ctx, c.store, c.pool); err != nil {
		c.log.Warn("policy.sweep_failed", "error", store.Describe(err))
	} else if woken > 0 {
		c.wakers.wake()
	}
	return nil
}

func (ps Policies) key(name string) (store.PolicyKey, error) {
	key := store.PolicyKey{Category: name}
	if ps.c.tenant != nil {
		key = category.Key(*ps.c.tenant, name)
	}
	return key, cmp.Or(ps.c.broken, checkChannel("Category", Channel(name)))
}

// Get returns the named category's default policy or, for a tenant-scoped client, the policy in effect for that tenant. It
// returns [ErrNotFound] if there is none.
func (ps Policies) Get(ctx context.Context, name string) (StoredPolicy, error) {
	key, err := ps.key(name)
	if err != nil {
		return StoredPolicy{}, err
	}
	found, err := category.Load(ctx, ps.c.store, ps.c.pool, []store.PolicyKey{key})
	if found[key] == nil {
		return StoredPolicy{}, databaseError("get policy", cmp.Or(err, ErrNotFound))
	}
	return storedPolicy(found[key])
}

const policyPage = 100

// List returns up to 100 policies: the defaults, then the overrides that the client can see. Pass an empty cursor for the
// first page, and next for the following one. next is empty on the last page.
func (ps Policies) List(ctx context.Context, cursor string) (page []StoredPolicy, next string, err error) {
	after, err := parsePolicyCursor(cursor)
	if err := cmp.Or(ps.c.broken, err); err != nil {
		return nil, "", err
	}
	rows, err := ps.c.store.ListPolicies(ctx, ps.c.pool, ps.c.tenant, after, policyPage+1)
	if err != nil {
		return nil, "", databaseError("list policies", err)
	}
	if len(rows) > policyPage {
		rows, next = rows[:policyPage], policyCursor(rows[policyPage-1].PolicyKey)
	}
	page = make([]StoredPolicy, len(rows))
	for i := range rows {
		if page[i], err = storedPolicy(category.Decode(rows[i])); err != nil {
			return nil, "", err
		}
	}
	return page, next, nil
}

func policyCursor(k store.PolicyKey) string {
	text := k.Category
	if k.Override {
		text += " " + k.Tenant
	}
	return base64.RawURLEncoding.EncodeToString([]byte(text))
}

func parsePolicyCursor(cursor string) (k store.PolicyKey, err error) {
	text, err := base64.RawURLEncoding.DecodeString(cursor)
	k.Category, k.Tenant, k.Override = strings.Cut(string(text), " ")
	if cursor != "" && cmp.Or(err, checkChannel("", Channel(k.Category)), checkText("", string(text), MaxChannelBytes+1+MaxTenantBytes)) != nil {
		return k, invalid("Cursor", "must come from the previous page")
	}
	return k, nil
}

func storedPolicy(p *category.Policy) (StoredPolicy, error) {
	r := &p.Row
	return StoredPolicy{Policy: policyFromRules(&p.Rules), Category: r.Category, Override: r.Override, Tenant: r.Tenant, UpdatedAt: utc(r.UpdatedAt)}, p.Err
}
