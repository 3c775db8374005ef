package standalone

import (
	"errors"
	"fmt"
	"net/http"
	"slices"

	"github.com/notifyq/notifyq/httpapi"
	"github.com/notifyq/notifyq/internal/server/auth"
)

// authenticate maps a request's API key to an identity.
func authenticate(keys *auth.Door, r *http.Request) (httpapi.Identity, error) {
	scopes := []httpapi.Scope{
		httpapi.ScopeSchedule,
		httpapi.ScopeRead,
		httpapi.ScopeReveal,
		httpapi.ScopeOperate,
		httpapi.ScopeUsers,
		httpapi.ScopeWebhooks,
	}

	key, err := keys.Find(r.Context(), auth.Presented(r))
	if errors.Is(err, auth.ErrNoKeys) {
		if err := auth.RequireLoopback(r); err != nil {
			return httpapi.Identity{}, err
		}
		return httpapi.Identity{Actor: auth.Anonymous, AllTenants: true, Scopes: scopes}, nil
	}
	if errors.Is(err, auth.ErrUnknownKey) {
		return httpapi.Identity{}, err
	}
	if err != nil {
		return httpapi.Identity{}, fmt.Errorf("%w: %w", auth.ErrKeysUnavailable, err)
	}

	// Only a key can grant ScopeTenants. The anonymous caller above does not get it.
	scopes = append(scopes, httpapi.ScopeTenants)
	id := httpapi.Identity{
		Actor:      key.Name(),
		AllTenants: key.WholeSystem(),
		Scopes:     slices.DeleteFunc(scopes, func(s httpapi.Scope) bool { return !key.Allows(auth.Scope(s)) }),
	}

	if tenant := key.Tenant(); tenant != nil {
		id.Tenant = *tenant
	}
	return id, nil
}
