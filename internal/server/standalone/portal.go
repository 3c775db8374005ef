package standalone

import (
	"cmp"
	"context"
	"net/http"

	"github.com/danielgtaylor/huma/v2"

	"github.com/notifyq/notifyq/internal/core"
	"github.com/notifyq/notifyq/internal/server/auth"
	"github.com/notifyq/notifyq/internal/server/portallink"
	"github.com/notifyq/notifyq/internal/server/route"
	"github.com/notifyq/notifyq/internal/wire/api"
)

// PortalPath is the path under which the handler serves the customers' portal.
const PortalPath = "/portal"

type portalLinkRequest struct {
	Actor string `json:"actor" maxLength:"128" doc:"Identifies the person in the audit log. Use an ID, because erasure does not reach that log"`
}

type portalLinkBody struct {
	_         struct{} `additionalProperties:"true"`
	URL       string   `json:"url" doc:"Redirect the person's browser there, or frame it. Treat it as a password"`
	ExpiresAt api.Time `json:"expiresAt"`
}

// addPortal mounts the portal under one wildcard route, like the console. The route for its links is outside that path, so that a
// proxy can expose the portal alone.
func (h *Handler) addPortal(keys *auth.Door) error {
	if h.cfg.Portal == nil {
		h.Disable("The portal is off. The operator must set PORTAL_APP_URL.", portalLinkRoute(nil))
		return nil
	}

	cfg := *h.cfg.Portal
	cfg.Client = h.cfg.Client
	cfg.Keys = keys
	cfg.Share = h.ServePage
	portal, err := portallink.New(cfg)
	if err != nil {
		return err
	}

	h.Add(portalLinkRoute(portal))
	h.addPortalPages(portal)
	return nil
}

func (h *Handler) addPortalPages(portal http.Handler) {
	pages := http.StripPrefix(PortalPath, portal)
	h.Add(
		route.Hidden(http.MethodGet, PortalPath, func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Location", "portal/") // relative, because a proxy may have stripped a prefix
			w.WriteHeader(http.StatusSeeOther)
		}),
		route.Hidden(http.MethodGet, PortalPath+"/{page...}", pages.ServeHTTP),
		route.Hidden(http.MethodPost, PortalPath+"/{page...}", pages.ServeHTTP),
	)
}

func portalLinkRoute(portal *portallink.Handler) route.Route {
	return route.Route{
		Op: huma.Operation{
			OperationID: "create-webhook-portal-link",
			Method:      http.MethodPost,
			Path:        "/webhook-portal-links",
			Summary:     "Create a link to the portal",
			Description: "The link works once, within five minutes. It lets a person manage one tenant's webhook endpoints for an hour, " +
				"or until this key is revoked.",
			Tags: []string{"webhooks"},
		},
		Scope:     auth.ScopeWebhooks,
		Query:     []route.Parameter{route.Text("tenant", "The customer's tenant. Required unless the key has one")},
		Body:      route.JSON[portalLinkRequest](`{"actor": "user-42"}`),
		Successes: route.Status[portalLinkBody](http.StatusCreated, "The link"),
		Problems:  []int{http.StatusConflict},
		Serve: func(ctx context.Context, call *route.Call) (route.Reply, error) {
			return createPortalLink(ctx, call, portal)
		},
	}
}

func createPortalLink(ctx context.Context, call *route.Call, portal *portallink.Handler) (route.Reply, error) {
	var body portalLinkRequest
	if err := call.Decode(&body); err != nil {
		return route.Reply{}, err
	}

	tenant := cmp.Or(call.Query.Get("tenant"), call.Tenant)
	if err := core.Of(call.Client).ForTenant(tenant).ScopeErr; err != nil { // a tenant's key cannot name another
		return route.Reply{}, err
	}

	link, expiresAt, err := portal.NewLink(ctx, tenant, body.Actor, call.Actor, auth.HashOf(auth.Presented(call.Request)))
	if err != nil {
		return route.Reply{}, err
	}
	return route.Reply{Status: http.StatusCreated, Body: portalLinkBody{URL: link, ExpiresAt: api.At(expiresAt)}}, nil
}
