// Package auth checks API keys from the settings and the database. Each key has a tenant and scopes.
package auth

import (
	"crypto/sha256"
	"crypto/subtle"
	"encoding/hex"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/base/apikey"
)

// Scope is a permission of a key.
type Scope string

// The scopes.
const (
	ScopeSchedule Scope = "schedule" // schedule notifications
	ScopeRead     Scope = "read"     // read jobs and attempts
	ScopeOperate  Scope = "operate"  // cancel, redrive, pause, enable, erase, reveal
	ScopeReveal   Scope = "reveal"   // reveal payloads
	ScopeUsers    Scope = "users"    // read and change users, their preferences and inboxes
	ScopeWebhooks Scope = "webhooks" // manage a tenant's webhook endpoints as its customer
	ScopeTenants  Scope = "tenants"  // manage tenants and schedule for them; only with a key for all tenants
)

// Limits of a key.
const (
	MinKeyBytes = 16
	MaxKeyBytes = 256
)

// everyTenant is the tenant of a key that can access all tenants.
const everyTenant = "*"

// Key holds an API key's hash and permissions. The secret cannot be recovered from it, and it prints as its Name.
type Key struct {
	hash      [sha256.Size]byte
	tenant    string
	scopes    map[Scope]bool
	name      string    // of a stored key
	expiresAt time.Time // zero if it never expires
}

// Anonymous is the caller's name on a server without keys.
const Anonymous = apikey.Anonymous

// ParseKeys parses API_KEYS, a possibly empty comma-separated list of key:tenant:scope+scope entries. Multiple entries
// allow rotation.
//
// A key is 16 to 256 visible ASCII characters other than colon and comma. It can read and create only its tenant's
// jobs. The empty tenant covers only jobs scheduled without a tenant. A key for "*" sees all tenants' jobs and
// schedules in the empty tenant; only such a key can pause channels and enable endpoints. Errors name the key's
// position, never its contents.
func ParseKeys(text string) ([]Key, error) {
	if strings.TrimSpace(text) == "" {
		return nil, nil
	}

	var keys []Key
	positions := make(map[[sha256.Size]byte]int)
	for i, part := range strings.Split(text, ",") {
		position := i + 1
		key, err := parseKey(strings.TrimSpace(part))
		if err != nil {
			return nil, fmt.Errorf("key %d %w", position, err)
		}

		if first, ok := positions[key.hash]; ok {
			return nil, fmt.Errorf("key %d is the same as key %d", position, first)
		}

		positions[key.hash] = position
		keys = append(keys, key)
	}

	return keys, nil
}

func parseKey(text string) (Key, error) {
	parts := strings.Split(text, ":")
	if len(parts) != 3 {
		return Key{}, errors.New("must have the form key:tenant:scope+scope")
	}

	secret := parts[0]
	if len(secret) < MinKeyBytes || len(secret) > MaxKeyBytes {
		return Key{}, fmt.Errorf("must be %d to %d bytes", MinKeyBytes, MaxKeyBytes)
	}
	if strings.ContainsFunc(secret, func(r rune) bool { return r <= ' ' || r > '~' }) {
		return Key{}, errors.New("must be visible ASCII")
	}

	tenant := parts[1]
	if rule := brokenTenantRule(tenant); rule != "" {
		return Key{}, errors.New("must have a tenant " + rule)
	}

	scopes, err := parseScopes(parts[2])
	if err != nil {
		return Key{}, err
	}
	if scopes[ScopeTenants] && tenant != everyTenant {
		return Key{}, errors.New("must have the tenant * to have the scope tenants")
	}

	return Key{hash: sha256.Sum256([]byte(secret)), tenant: tenant, scopes: scopes}, nil
}

// brokenTenantRule returns the rule that a tenant name violates, or "".
func brokenTenantRule(tenant string) string {
	switch {
	case len(tenant) > notifyq.MaxTenantBytes:
		return fmt.Sprintf("of at most %d bytes", notifyq.MaxTenantBytes)
	case !Printable(tenant):
		return "without control characters"
	default:
		return ""
	}
}

// Printable reports whether name is valid UTF-8 without control characters.
func Printable(name string) bool {
	return utf8.ValidString(name) && !strings.ContainsFunc(name, isControl)
}

func isControl(r rune) bool {
	return unicode.IsControl(r) || r == '\u2028' || r == '\u2029' || unicode.Is(unicode.Bidi_Control, r)
}

func parseScopes(text string) (map[Scope]bool, error) {
	scopes := make(map[Scope]bool)
	for name := range strings.SplitSeq(text, "+") {
		switch scope := Scope(name); scope {
		case ScopeSchedule, ScopeRead, ScopeOperate, ScopeReveal, ScopeUsers, ScopeWebhooks, ScopeTenants:
			if scopes[scope] {
				return nil, fmt.Errorf("has the scope %s twice", scope)
			}
			scopes[scope] = true
		default:
			return nil, errors.New("must list one or more of the scopes schedule, read, reveal, operate, users, webhooks and tenants, joined by +")
		}
	}

	return scopes, nil
}

// Hash identifies a presented key without revealing it.
type Hash [sha256.Size]byte

// HashOf returns the hash of a presented key, which may be empty.
func HashOf(presented string) Hash { return sha256.Sum256([]byte(presented)) }

// isEmpty reports whether no key was presented.
func (h Hash) isEmpty() bool { return h == HashOf("") }

// Find looks up the presented key in constant time.
func Find(keys []Key, presented string) (Key, bool) { return findHash(keys, HashOf(presented)) }

func findHash(keys []Key, hash Hash) (Key, bool) {
	found := -1
	for i := range keys {
		equal := subtle.ConstantTimeCompare(hash[:], keys[i].hash[:])
		found = subtle.ConstantTimeSelect(equal, i, found)
	}

	if found < 0 {
		return Key{}, false
	}
	return keys[found], true
}

// Allows reports whether the key has a scope.
func (k Key) Allows(scope Scope) bool { return k.scopes[scope] }

// MayReveal reports whether the key may read payloads.
func (k Key) MayReveal() bool { return k.Allows(ScopeReveal) || k.Allows(ScopeOperate) }

// WholeSystem reports whether the key is bound to no tenant.
func (k Key) WholeSystem() bool { return k.tenant == everyTenant }

// Tenant returns the key's tenant, or nil for all tenants.
func (k Key) Tenant() *string {
	if k.WholeSystem() {
		return nil
	}
	return &k.tenant
}

// Client returns c restricted to the key's tenant.
func (k Key) Client(c *notifyq.Client) *notifyq.Client {
	if k.WholeSystem() {
		return c
	}
	return c.ForTenant(k.tenant)
}

// Name identifies the key in logs and the audit log without revealing it. A stored key has its assigned name. A key
// from the settings is named "key:" plus part of its hash.
func (k Key) Name() string {
	if k.name != "" {
		return k.name
	}
	return "key:" + hex.EncodeToString(k.hash[:4])
}

// Format prints the name for every verb.
func (k Key) Format(f fmt.State, _ rune) { _, _ = f.Write([]byte(k.Name())) }

// LogValue is the name.
func (k Key) LogValue() slog.Value { return slog.StringValue(k.Name()) }

// MarshalText is the name, for JSON.
func (k Key) MarshalText() ([]byte, error) { return []byte(k.Name()), nil }
