package breaker

import (
	"hash/fnv"
	"strconv"
	"strings"

	"github.com/notifyq/notifyq/internal/base/unicode15"
	"github.com/notifyq/notifyq/internal/store"
)

// Traits are the attributes by which jobs fail together. A partition has only those that all its jobs share.
type Traits struct {
	Tenant      string
	Destination string // empty for phone numbers, device tokens and chats
	Recipient   int64  // a hash
}

// TraitsOf returns the traits of a job. A display name is not part of them.
func TraitsOf(tenant, recipient string) Traits {
	if rest, ok := strings.CutSuffix(recipient, ">"); ok {
		if open := strings.LastIndexByte(rest, '<'); open >= 0 && strings.IndexByte(rest[open+1:], '@') > 0 {
			recipient = rest[open+1:]
		}
	}
	return Traits{Tenant: tenant, Destination: destinationOf(recipient), Recipient: hash(recipient)}
}

// TraitsOfPartition returns the traits that a partition's jobs share.
func TraitsOfPartition(partition store.Partition) Traits {
	t := Traits{Tenant: partition.Tenant}
	scope, _ := store.SplitSubqueue(partition.Subqueue)
	scope, _ = store.SplitScope(scope)
	destination, recipient, ok := strings.Cut(scope, "#")
	t.Destination = destination
	if ok {
		t.Recipient, _ = strconv.ParseInt(recipient, 36, 64)
	}
	return t
}

// maxDestination is the length limit of a DNS name.
const maxDestination = 253

// destinationOf returns the host of a URL or the domain of a mail address.
func destinationOf(recipient string) string {
	host := unicode15.ToLower(rawHost(recipient))
	if len(host) > maxDestination || strings.Contains(host, "#") {
		return ""
	}
	return host
}

// rawHost returns the destination as the recipient spells it, or "" if there is none.
func rawHost(recipient string) string {
	if _, rest, ok := strings.Cut(recipient, "://"); ok {
		if end := strings.IndexAny(rest, "/?#"); end >= 0 {
			rest = rest[:end]
		}
		return rest[strings.LastIndexByte(rest, '@')+1:] // without any user and password
	}

	if at := strings.LastIndexByte(recipient, '@'); at > 0 {
		return strings.TrimRight(recipient[at+1:], "> .")
	}
	return ""
}

// hash is never 0. Its values are stored, so it must not change.
func hash(s string) int64 {
	h := fnv.New64a()
	_, _ = h.Write([]byte(s))
	return int64(h.Sum64()>>1) | 1
}

// Scopes yields the scopes that contain t, narrowest first.
func (t Traits) Scopes(yield func(store.Scope) bool) {
	for kind := store.ScopeRecipient; kind <= store.ScopeProvider; kind++ {
		if s, ok := t.scope(kind); ok && !yield(s) {
			return
		}
	}
}

func (t Traits) scope(kind store.ScopeKind) (store.Scope, bool) {
	switch kind {
	case store.ScopeRecipient:
		return store.Scope{
			Kind:        kind,
			Tenant:      t.Tenant,
			Destination: t.Destination,
			Recipient:   t.Recipient,
		}, t.Recipient != 0
	case store.ScopeRoute:
		return store.Scope{Kind: kind, Tenant: t.Tenant, Destination: t.Destination}, t.Destination != ""
	case store.ScopeDestination:
		return store.Scope{Kind: kind, Destination: t.Destination}, t.Destination != ""
	case store.ScopeTenant:
		return store.Scope{Kind: kind, Tenant: t.Tenant}, true
	default:
		return store.Scope{Kind: kind}, true
	}
}

// In reports whether scope contains t.
func (t Traits) In(scope store.Scope) bool {
	s, ok := t.scope(scope.Kind)
	return ok && s == scope
}

// subqueue names the subqueue that separates a scope of the given kind from the tenant's other jobs.
func (t Traits) subqueue(kind store.ScopeKind) string {
	switch kind {
	case store.ScopeRecipient:
		return t.Destination + "#" + strconv.FormatInt(t.Recipient, 36)
	case store.ScopeRoute, store.ScopeDestination:
		return t.Destination
	default:
		return ""
	}
}

// target identifies where a job goes: its destination, or its recipient if it has none.
func (t Traits) target() int64 {
	if t.Destination == "" {
		return t.Recipient
	}
	return hash(t.Destination)
}

// KindName returns the name of a kind of scope in logs and reports.
func KindName(kind store.ScopeKind) string {
	switch kind {
	case store.ScopeRecipient:
		return "recipient"
	case store.ScopeRoute, store.ScopeDestination:
		return "destination"
	case store.ScopeTenant:
		return "tenant"
	default:
		return "provider"
	}
}
