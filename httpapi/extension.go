package httpapi

import (
	"net/http"
	"slices"

	"github.com/danielgtaylor/huma/v2"

	"github.com/notifyq/notifyq/internal/server/errormap"
	"github.com/notifyq/notifyq/internal/server/httpserver"
	"github.com/notifyq/notifyq/internal/server/route"
)

// Add implements route.Table.
func (a *apiHandler) Add(routes ...route.Route) {
	for _, r := range routes {
		document := a.huma.OpenAPI()
		for _, tag := range r.Op.Tags {
			if !slices.ContainsFunc(document.Tags, func(t *huma.Tag) bool { return t.Name == tag }) {
				document.Tags = append(document.Tags, &huma.Tag{Name: tag})
			}
		}

		switch {
		case r.Serve != nil:
			a.addServedRoute(r)
		case r.Handler != nil && r.Scope != "":
			a.addAuthorizedHandler(&r)
		default:
			a.addHandler(&r)
		}
	}
}

// addAuthorizedHandler adds a route that needs a scope, but takes no part of the caller's quotas.
func (a *apiHandler) addAuthorizedHandler(rt *route.Route) {
	a.register(a.documentRoute(rt), func(w http.ResponseWriter, r *http.Request) {
		if err := a.authorize(new(route.Call), r, rt); err != nil {
			a.writeError(w, r, err)
			return
		}

		rt.Handler.ServeHTTP(w, r)
	})
}

// addHandler adds a route that does its own authentication, if any. A request is evictable at least until its body is read, so
// that slow senders cannot occupy the connections that API keys need.
func (a *apiHandler) addHandler(r *route.Route) {
	var op *huma.Operation
	switch {
	case r.Op.Hidden:
		op = &r.Op
	case r.EndUser:
		op = a.documentForEndUsers(r)
	default:
		op = a.documentHandler(r)
	}

	switch {
	case r.Handler == nil:
		a.huma.OpenAPI().AddOperation(op)
	case r.EndUser:
		a.register(op, a.withMemory(evictable(r.Handler)))
	default:
		a.register(op, a.withMemory(httpserver.EvictableUntilRead(r.Handler.ServeHTTP)))
	}
}

// Disable implements route.Table.
func (a *apiHandler) Disable(detail string, routes ...route.Route) {
	refuse := func(w http.ResponseWriter, r *http.Request) {
		a.writeError(w, r, conflict(errormap.CodeNotConfigured, detail))
	}

	for _, r := range routes {
		a.Add(route.Hidden(r.Op.Method, r.Op.Path, refuse))
	}
}

// evictable keeps end users, who may be anybody, from occupying the connections that API keys need.
func evictable(next http.Handler) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		end := httpserver.Evictable(r.Context())
		defer end()

		next.ServeHTTP(w, r)
	}
}
