package auth

import (
	"errors"
	"strings"
	"time"
)

// Stored builds a key from a database row, valid until the given time. Unknown scopes grant nothing, and nor does
// ScopeTenants in a tenant's key.
func Stored(name, tenant string, scopes []string, hash []byte, until time.Time) Key {
	k := Key{name: name, tenant: tenant, scopes: make(map[Scope]bool, len(scopes)), expiresAt: until}
	copy(k.hash[:], hash)
	for _, scope := range scopes {
		k.scopes[Scope(scope)] = Scope(scope) != ScopeTenants || k.WholeSystem()
	}
	return k
}

// CheckTenant validates a key's tenant.
func CheckTenant(tenant string) error {
	if rule := brokenTenantRule(tenant); rule != "" {
		return errors.New("must be a name " + rule)
	}
	return nil
}

// ParseScopes reads scopes that are joined by +.
func ParseScopes(text string) ([]string, error) {
	if _, err := parseScopes(text); err != nil {
		return nil, err
	}
	return strings.Split(text, "+"), nil
}
