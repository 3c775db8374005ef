package httpapi

import (
	"errors"
	"net/http"

	"github.com/notifyq/notifyq/internal/server/auth"
	"github.com/notifyq/notifyq/internal/server/httpserver"
	"github.com/notifyq/notifyq/internal/store"
)

// authorize lets a request in, and limits its client to the tenant of its key.
func (a *api) authorize(c *call, r *http.Request, e *endpoint) error {
	key, err := a.door.Find(r.Context(), auth.Presented(r))
	switch {
	case errors.Is(err, auth.ErrNoKeys):
		c.client, c.actor = a.cfg.Client, auth.Anonymous
		return requireLoopback(r)
	case errors.Is(err, auth.ErrUnknownKey):
		return &refusal{
			status: http.StatusUnauthorized, code: codeUnauthorized,
			detail: "A valid API key is needed: Authorization: Bearer <key>.",
			header: [][2]string{{"WWW-Authenticate", auth.Challenge}},
		}
	case err != nil && r.Context().Err() == nil:
		httpserver.Explain(r.Context(), store.Describe(err))
		return &refusal{
			status: http.StatusServiceUnavailable, code: codeUnavailable,
			detail: "The database, which has the API keys, does not answer. Try again.",
			header: [][2]string{{"Retry-After", retryAfter}},
		}
	case err != nil:
		return err
	case !key.Allows(e.scope):
		return &refusal{
			status: http.StatusForbidden, code: codeMissingScope, detail: "The API key lacks the scope " + string(e.scope) + ".",
		}
	case e.wholeSystem && !key.WholeSystem():
		return &refusal{
			status: http.StatusForbidden, code: codeTenantKey,
			detail: "This is for all tenants, and the API key is bound to one.",
		}
	}
	c.client, c.actor = key.Client(a.cfg.Client), key.Name()
	return nil
}

// requireLoopback says in HTTP why a request to a server without keys is refused.
func requireLoopback(r *http.Request) error {
	switch err := auth.RequireLoopback(r); {
	case errors.Is(err, auth.ErrUnknownHost):
		return &refusal{
			status: http.StatusForbidden, code: codeUnknownHost,
			detail: "Without API keys the server answers only by an address of the loopback, or by a name without a dot.",
		}
	case err != nil:
		return &refusal{
			status: http.StatusForbidden, code: codeCrossOrigin,
			detail: "Without API keys the server takes nothing from pages of other sites.",
		}
	}
	return nil
}
