package httpapi

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/server/auth"
	"github.com/notifyq/notifyq/internal/server/decode"
	"github.com/notifyq/notifyq/internal/server/errormap"
	"github.com/notifyq/notifyq/internal/server/httpserver"
	"github.com/notifyq/notifyq/internal/server/route"
	"github.com/notifyq/notifyq/internal/sibling"
	"github.com/notifyq/notifyq/internal/store"
	"github.com/notifyq/notifyq/internal/wire/strictjson"
)

// authorize checks that the caller may use the route, and restricts the call's client to the caller's tenant.
func (a *apiHandler) authorize(call *route.Call, r *http.Request, rt *route.Route) error {
	identity, err := a.cfg.Authenticate(r)
	if err != nil {
		return authenticationProblem(r.Context(), err)
	}

	if err := identity.validate(); err != nil {
		httpserver.Explain(r.Context(), err.Error())
		return internalError()
	}

	// Without a bearer token, the credentials may be a cookie, which browsers also attach to cross-origin requests.
	if auth.Presented(r) == "" {
		var protection http.CrossOriginProtection
		if err := protection.Check(r); err != nil {
			return forbidden(codeCrossOrigin, "Cross-origin browser requests must use a bearer token.")
		}
	}

	var namedTenant string
	if rt.AnyTenant && r.URL.RawQuery != "" {
		namedTenant = r.URL.Query().Get("tenant")
	}

	if err := identity.checkScopes(rt, namedTenant); err != nil {
		return err
	}
	if namedTenant == "*" {
		return invalidRequest("tenant", "must name one tenant")
	}
	if !identity.AllTenants && a.requiresAllTenants(rt) {
		return forbidden(codeTenantKey, "This request requires access to all tenants, but your credentials are restricted to one.")
	}

	call.Actor = identity.Actor
	call.AllTenants = identity.AllTenants
	call.ActsForTenants = identity.allows(ScopeTenants)
	call.ChangesUsers = identity.allows(ScopeUsers)
	call.ReadsWebhookBodies = identity.allows(ScopeWebhooks)
	call.ListsUsers = identity.allows(ScopeRead) && identity.allows(ScopeUsers)

	call.Client = a.cfg.Client
	if !identity.AllTenants {
		call.Client = call.Client.ForTenant(identity.Tenant)
		call.Tenant = identity.Tenant
	}
	if namedTenant != "" {
		// A tenant's caller that names another tenant gets a client that refuses every call.
		call.Client = call.Client.ForTenant(namedTenant)
	}

	if identity.isCustomer(rt) {
		return restrictToCustomer(call, r.URL.Query().Get("tenant"))
	}
	return nil
}

// restrictToCustomer makes a caller for all tenants name one. After a failed lookup, its customers would share the default tenant.
func restrictToCustomer(call *route.Call, named string) error {
	if call.AllTenants && (named == "" || named == "*") {
		return invalidRequest("tenant", "must name one tenant")
	}

	call.Client = sibling.ForCustomer(call.Client, cmp.Or(named, call.Tenant))
	return nil
}

func (a *apiHandler) requiresAllTenants(rt *route.Route) bool {
	return rt.AllTenants || (rt.SharedWithTenants && !a.cfg.Client.WebhookEndpoints().Available())
}

// visibleUser returns the ID of a stored user, or "" if the caller could not list that user.
func visibleUser(call *route.Call, tenant, id string) string {
	mayAccessTenant := call.ActsForTenants || tenant == call.Tenant
	if call.ListsUsers && mayAccessTenant {
		return id
	}
	return ""
}

// authenticationProblem maps an error from Config.Authenticate to a response. Only notifyq-api's own hook can return
// the errors of package auth.
func authenticationProblem(ctx context.Context, err error) error {
	switch {
	case errors.Is(err, ErrUnauthenticated):
		return unauthorized("The request's credentials are missing or invalid.")
	case errors.Is(err, auth.ErrUnknownKey):
		return unauthorized("A valid API key is required. Send it as Authorization: Bearer <key>.")
	case errors.Is(err, auth.ErrUnknownHost):
		return forbidden(codeUnknownHost, "No API keys are configured, so the Host header must be a loopback address or a name without a dot.")
	case errors.Is(err, auth.ErrCrossOrigin):
		return forbidden(codeCrossOrigin, "No API keys are configured, so cross-origin browser requests are rejected.")
	case errors.Is(ctx.Err(), context.Canceled):
		return ctx.Err()
	case errors.Is(err, auth.ErrKeysUnavailable):
		httpserver.Explain(ctx, store.Describe(err))
		return unavailable(errormap.CodeUnavailable, "The API key could not be checked because the database is unavailable. Try again.")
	default:
		httpserver.Explain(ctx, "authenticate: "+err.Error())
		return unavailable(httpserver.CodeUnavailable, "The request's credentials could not be checked. Try again.")
	}
}

func unauthorized(detail string) *problem {
	return &problem{
		status: http.StatusUnauthorized,
		code:   codeUnauthorized,
		detail: detail,
		header: [][2]string{{"WWW-Authenticate", auth.Challenge}},
	}
}

func forbidden(code, detail string) *problem {
	return &problem{status: http.StatusForbidden, code: code, detail: detail}
}

// ErrUnauthenticated is the error that [Config].Authenticate returns, or wraps, for missing or invalid credentials.
var ErrUnauthenticated = errors.New("httpapi: missing or invalid credentials")

// Scope grants access to a group of routes. ScopeOperate includes ScopeReveal; the other scopes are independent.
type Scope string

// The scopes that an [Identity] can have.
const (
	ScopeSchedule Scope = "schedule" // schedule notifications
	ScopeRead     Scope = "read"     // read jobs, attempts, failures, redrives, channels, holds and workers
	ScopeReveal   Scope = "reveal"   // read payloads and the bodies of webhooks, with an audit log entry
	ScopeOperate  Scope = "operate"  // change jobs, erase recipients, pause and resume channels, manage webhook endpoints
	ScopeUsers    Scope = "users"    // read and change users, their preferences and inboxes; see package users/api
	ScopeWebhooks Scope = "webhooks" // manage a tenant's webhook endpoints and read their deliveries, without access to its jobs
	ScopeTenants  Scope = "tenants"  // manage tenants' keys and senders, purge tenants, schedule for any tenant; requires AllTenants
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
	// webhook endpoints, subject to Scopes. Tenant must be empty, and new jobs belong to the default tenant
	// unless a caller with ScopeTenants names another.
	AllTenants bool

	// Scopes lists what the caller may do. A request without the route's scope receives 403.
	Scopes []Scope
}

func (id *Identity) allows(scope Scope) bool {
	return slices.Contains(id.Scopes, scope) || (scope == ScopeReveal && slices.Contains(id.Scopes, ScopeOperate))
}

// isCustomer reports whether ScopeWebhooks replaces the route's scope, which the caller lacks.
func (id *Identity) isCustomer(rt *route.Route) bool {
	return rt.ForCustomers && id.allows(ScopeWebhooks) && !id.allows(Scope(rt.Scope))
}

// checkScopes reports the first scope that the route requires and the caller lacks.
func (id *Identity) checkScopes(rt *route.Route, namedTenant string) error {
	scope := Scope(rt.Scope)

	// ScopeTenants replaces only ScopeSchedule. Any other scope is required in addition.
	actsAsTenant := namedTenant != "" && id.AllTenants
	if actsAsTenant && (scope == ScopeSchedule || id.allows(scope)) {
		scope = ScopeTenants
	}
	if !id.allows(scope) && !id.isCustomer(rt) {
		if rt.ForCustomers {
			return missingScope(scope + " or " + ScopeWebhooks)
		}
		return missingScope(scope)
	}

	for _, additional := range rt.Also {
		if !id.allows(Scope(additional)) {
			return missingScope(Scope(additional))
		}
	}
	return nil
}

func missingScope(scope Scope) *problem {
	if scope == ScopeTenants {
		return forbidden(codeMissingScope, "This request requires the tenants scope, which only a key for all tenants can have.")
	}
	return forbidden(codeMissingScope, "This request requires the "+string(scope)+" scope.")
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
	case !id.AllTenants && id.allows(ScopeTenants):
		return errors.New("invalid identity: ScopeTenants requires AllTenants")
	}

	return nil
}

func validName(name string, maxBytes int) bool {
	return len(name) <= maxBytes && auth.Printable(name)
}

// isOperatorAction reports whether the route is an operator action.
func isOperatorAction(rt *route.Route) bool {
	needsOperator := rt.Scope == auth.ScopeOperate || rt.Scope == auth.ScopeTenants
	return needsOperator && rt.Op.Method != http.MethodGet
}

// requiresReason reports whether this server refuses the route's requests without a reason.
func (a *apiHandler) requiresReason(rt *route.Route) bool {
	return a.cfg.RequireReason && isOperatorAction(rt) && takesReason(rt) && !rt.DryRun
}

func takesReason(rt *route.Route) bool {
	if slices.Contains(parameterNames(rt.Query), "reason") {
		return true
	}
	return rt.Body != nil && rt.Body.Type != nil && slices.Contains(decode.Names(rt.Body.Type), "reason")
}

// requireReason rejects an action without a reason. A reason of the wrong type is left to the decoder.
func requireReason(reason string, body []byte) error {
	if len(body) > 0 {
		if !decode.IsObject(body) {
			return nil
		}

		for name, value := range strictjson.Members(body) {
			if decode.IsNull(value) { // the same as absent
				continue
			}

			var d decode.Decoder
			switch name {
			case "dryRun":
				if string(value) == "true" { // a dry run changes nothing
					return nil
				}
			case "reason":
				reason = d.String("reason", value)
				if d.Errors != nil {
					return nil
				}
			}
		}
	}

	if strings.TrimSpace(reason) == "" {
		return invalidRequest("reason", "is required for operator actions on this server")
	}
	return nil
}
