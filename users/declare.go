package users

import (
	"context"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"maps"
	"slices"

	policy "github.com/notifyq/notifyq/internal/policy/category"
	"github.com/notifyq/notifyq/internal/store"
)

// The audit log is the history of declarations, because it outlives a category or policy that an operator deletes. The index
// operations_declared has the same actor.
const (
	openActor = "users.Open"

	declaredSQL = `
select o.what, o.reason from @operations o where o.category collate "C" = $1 and o.actor = '` + openActor + `' order by o.id`
	defaultPolicySQL = `
select p.rules::text, coalesce(p.expire_after_seconds, 0) from @category_policies p where p.override = false and p.tenant = '' and p.category = $1`
)

// declarationOf identifies a value in the audit log. If a release changed the JSON of an old value, a restart would undo operators'
// changes, so new fields need omitzero.
func declarationOf[T Category | policy.Rules](value T) string {
	text, _ := json.Marshal(value) // it has only strings, numbers and booleans
	return fmt.Sprintf("declaration %.8x", sha256.Sum256(text))
}

// declare stores valid declarations, all or none.
func (c *Client) declare(ctx context.Context, all map[string]Declaration) error {
	var kept []string
	err := c.write(ctx, "declare categories", func(q store.Querier) error {
		kept = nil
		stored, err := c.lockCategories(ctx, q)
		if err != nil {
			return err
		}
		for _, name := range slices.Sorted(maps.Keys(all)) {
			differing, err := c.declareOne(ctx, q, stored, name, all[name])
			if err != nil {
				return within(fmt.Sprintf("Categories[%s].", name), err)
			}
			kept = append(kept, differing...)
		}
		return nil
	})
	if err != nil {
		return err
	}
	for _, what := range kept {
		c.warn(ctx, "open", fmt.Sprintf("The %s differs from its declaration, because it was changed or deleted since. That change stays.", what))
	}
	return nil
}

// declareOne treats the category and its policy separately, and names those that keep an operator's change.
func (c *Client) declareOne(ctx context.Context, q store.Querier, stored map[string]Category, name string, d Declaration) (kept []string, _ error) {
	history := map[string][]string{}
	var action, reason, storedCategory, storedPolicy string
	var row store.Policy
	rules, err := c.core.Rules(d.Policy)
	if err == nil {
		err = c.query(ctx, q, declaredSQL, []any{name}, []any{&action, &reason}, func() error {
			history[action] = append(history[action], reason)
			return nil
		})
	}
	if err == nil {
		err = c.query(ctx, q, defaultPolicySQL, []any{name}, []any{&row.Rules, &row.ExpireAfterSeconds}, func() error {
			storedPolicy = declarationOf(policy.Decode(row).Rules)
			return nil
		})
	}
	if err != nil {
		return nil, err
	}
	if cat, ok := stored[name]; ok {
		storedCategory = declarationOf(cat)
	}
	cat := Category{Title: d.Title, Via: d.Via}
	if by := (store.By{Actor: openActor, Reason: declarationOf(cat)}); supersedes(by.Reason, storedCategory, history["set_category"]) {
		err = c.storeCategory(ctx, q, stored, name, cat, by)
	} else if by.Reason != storedCategory {
		kept = append(kept, fmt.Sprintf("category %q", name))
	}
	if by := (store.By{Actor: openActor, Reason: declarationOf(rules)}); err == nil && supersedes(by.Reason, storedPolicy, history["set_policy"]) {
		text, _ := json.Marshal(rules)
		err = c.core.Store.SetPolicy(ctx, q, store.PolicyKey{Category: name}, string(text), by)
	} else if by.Reason != storedPolicy {
		kept = append(kept, fmt.Sprintf("policy %q", name))
	}
	return kept, err
}

// supersedes reports whether a declaration replaces what is stored. A new one always does. An earlier one returns in a rollback, but
// also when an old process restarts during a deployment, so it replaces only another declaration and not an operator's change.
func supersedes(declaration, stored string, history []string) bool {
	return !slices.Contains(history, declaration) || declaration != stored && stored == history[len(history)-1]
}
