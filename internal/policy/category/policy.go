// Package category applies stored category policies at the pre-send gate. It decides quiet hours itself, and passes limits
// to package ratelimit.
package category

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"maps"
	"slices"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/notifyq/notifyq/internal/policy/ratelimit"
	"github.com/notifyq/notifyq/internal/store"
)

// Rules is the stored format of a policy.
type Rules struct {
	Essential   bool                   `json:"essential,omitempty"`
	Unsubscribe bool                   `json:"unsubscribe,omitempty"`
	Limits      []ratelimit.QuotaLimit `json:"limits,omitempty"`
	QuietHours  []Period               `json:"quietHours,omitempty"`
	TimeZone    string                 `json:"timeZone,omitempty"`
	// The SQL function fallback_verdict reads this and Essential.
	FallbackOnUndeliveredSeconds int64 `json:"fallbackOnUndeliveredSeconds,omitempty"`
}

// Policy is a decoded row.
type Policy struct {
	Rules
	Row store.Policy
	Err error // the row is malformed, which affects only its own jobs
	// revision is a hash of the rules, so storing the same policy on every deployment wakes no jobs.
	revision string
}

// Decode decodes a row.
func Decode(row store.Policy) *Policy {
	sum := sha256.Sum256([]byte(row.Rules))
	p := &Policy{Row: row, revision: hex.EncodeToString(sum[:8])}
	if json.Unmarshal([]byte(row.Rules), &p.Rules) != nil {
		p.Rules, p.Err = Rules{}, fmt.Errorf("the stored policy of category %s is malformed", row.Category)
	}
	return p
}

// Key returns the key under which Load finds the policy for a tenant's jobs.
func Key(tenant, category string) store.PolicyKey {
	return store.PolicyKey{Override: true, Tenant: tenant, Category: category}
}

// Load returns the policy in effect for each key, or nil. An override replaces the default unless that is essential.
func Load(ctx context.Context, s *store.Store, pool *pgxpool.Pool, keys []store.PolicyKey) (map[store.PolicyKey]*Policy, error) {
	found := make(map[store.PolicyKey]*Policy)
	for _, k := range keys {
		found[k], found[store.PolicyKey{Category: k.Category}] = nil, nil
	}
	rows, err := s.Policies(ctx, pool, slices.Collect(maps.Keys(found)), false)
	if err != nil {
		return nil, err
	}
	for _, row := range rows {
		found[row.PolicyKey] = Decode(row)
	}
	for _, k := range keys {
		if def := found[store.PolicyKey{Category: k.Category}]; def != nil && (def.Essential || found[k] == nil) {
			found[k] = def
		} else if def != nil && def.Unsubscribe {
			found[k].Unsubscribe = true // a tenant that only changes its quiet hours must not lose the links
		}
	}
	return found, nil
}
