package httpapi

import (
	"context"
	"errors"
	"net/http"

	"github.com/notifyq/notifyq/internal/server/auth"
	"github.com/notifyq/notifyq/internal/server/httpserver"
	"github.com/notifyq/notifyq/internal/store"
)

// authorize checks that the caller may use the endpoint, and restricts the call's client to the caller's tenant.
func (a *api) authorize(c *call, r *http.Request, e *endpoint) error {
	id, err := a.cfg.Authenticate(r)
	if err != nil {
		return authenticationProblem(r.Context(), err)
	}
	if err := id.validate(); err != nil {
		httpserver.Explain(r.Context(), err.Error())
		return internalError()
	}
	switch {
	case auth.Presented(r) == "" && new(http.CrossOriginProtection).Check(r) != nil:
		return forbidden(codeCrossOrigin, "Cross-origin browser requests must use a bearer token.")
	case !id.allows(e.scope):
		return forbidden(codeMissingScope, "This request requires the "+string(e.scope)+" scope.")
	case !id.AllTenants && (e.allTenants || e.sharedWithTenants && !a.cfg.Client.WebhookEndpoints().Available()):
		return forbidden(codeTenantKey, "This request requires access to all tenants, but your credentials are restricted to one.")
	}
	c.client, c.actor, c.allTenants = a.cfg.Client, id.Actor, id.AllTenants
	if !id.AllTenants {
		c.client = c.client.ForTenant(id.Tenant)
	}
	return nil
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
		return unavailable(codeUnavailable, "The API key could not be checked because the database is unavailable. Try again.")
	default:
		httpserver.Explain(ctx, "authenticate: "+err.Error())
		return unavailable(httpserver.CodeUnavailable, "The request's credentials could not be checked. Try again.")
	}
}

func unauthorized(detail string) *problem {
	return &problem{
		status: http.StatusUnauthorized, code: codeUnauthorized, detail: detail,
		header: [][2]string{{"WWW-Authenticate", auth.Challenge}},
	}
}

func forbidden(code, detail string) *problem {
	return &problem{status: http.StatusForbidden, code: code, detail: detail}
}
