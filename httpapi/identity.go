package httpapi

import (
	"errors"
	"fmt"
	"slices"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/server/auth"
)

// ErrUnauthenticated is the error that [Config].Authenticate returns, or wraps, for missing or invalid credentials.
var ErrUnauthenticated = errors.New("httpapi: missing or invalid credentials")

// Scope grants access to a group of routes. ScopeOperate includes ScopeReveal; the other scopes are independent.
type Scope string

// The scopes that an [Identity] can have.
const (
	ScopeSchedule Scope = "schedule" // schedule notifications
	ScopeRead     Scope = "read"     // read jobs, attempts, failures, redrives, channels, holds and workers
	ScopeReveal   Scope = "reveal"   // read payloads, with an audit log entry
	ScopeOperate  Scope = "operate"  // change jobs, erase recipients, pause and resume channels, manage webhook endpoints
)

// Identity describes an authenticated caller. The zero value grants nothing. If Authenticate returns an invalid
// Identity, the handler logs the reason and responds with 500.
type Identity struct {
	// Actor names the caller in logs and in the audit log. It is required: 1 to 255 bytes without control characters.
	// Requests with the same Actor share one quota, so it should be unique across tenants.
	Actor string

	// Tenant restricts the caller to one tenant's jobs, as [notifyq.Client.ForTenant] does. The empty string is the
	// default tenant, which owns the jobs scheduled without a tenant. No value is a wildcard.
	Tenant string

	// AllTenants grants access to every tenant's jobs and to the routes for channels, holds, workers and the operator's
	// webhook endpoints, subject to Scopes. Tenant must be empty, and new jobs belong to the default tenant.
	AllTenants bool

	// Scopes lists what the caller may do. A request without the route's scope receives 403.
	Scopes []Scope
}

func (id *Identity) allows(scope Scope) bool {
	return slices.Contains(id.Scopes, scope) || scope == ScopeReveal && slices.Contains(id.Scopes, ScopeOperate)
}

const maxActorBytes = 255

func (id *Identity) validate() error {
	switch {
	case id.Actor == "" || !validName(id.Actor, maxActorBytes):
		return fmt.Errorf("invalid identity: Actor must be 1 to %d bytes without control characters", maxActorBytes)
	case !validName(id.Tenant, notifyq.MaxTenantBytes):
		return fmt.Errorf("invalid identity: Tenant must be at most %d bytes without control characters", notifyq.MaxTenantBytes)
	case id.AllTenants && id.Tenant != "":
		return errors.New("invalid identity: Tenant must be empty when AllTenants is set")
	}
	return nil
}

func validName(name string, maxBytes int) bool { return len(name) <= maxBytes && auth.Printable(name) }
