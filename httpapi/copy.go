package httpapi

import (
	"context"
	"net/http"

	"github.com/danielgtaylor/huma/v2"

	"github.com/notifyq/notifyq/internal/server/auth"
	"github.com/notifyq/notifyq/internal/server/route"
	"github.com/notifyq/notifyq/internal/wire/api"
)

func copyRoutes() []route.Route {
	return []route.Route{{
		Op: huma.Operation{
			OperationID: "release-copy",
			Method:      http.MethodPost,
			Path:        "/copy/release",
			Summary:     "Release a copy of the database",
			Description: "Sends the jobs, notices and tenants' webhooks that came with a dump or another copy of a database. " +
				"Call it after a restore or a move, once no worker runs on the old database.",
			Tags: []string{tagWorkers},
		},
		Scope:      auth.ScopeOperate,
		AllTenants: true,
		Body:       reasonOnly(),
		Successes:  route.OK[api.Copy]("The decision"),
		Problems:   []int{http.StatusConflict},
		Serve:      decideCopy(true),
	}, {
		Op: huma.Operation{
			OperationID: "cancel-copy",
			Method:      http.MethodPost,
			Path:        "/copy/cancel",
			Summary:     "Cancel what a copy of the database brought",
			Description: "Cancels the jobs, notices and tenants' webhooks that came with a dump or another copy of a database. " +
				"Call it in staging.",
			Tags: []string{tagWorkers},
		},
		Scope:      auth.ScopeOperate,
		AllTenants: true,
		Body:       reasonOnly(),
		Successes:  route.OK[api.Copy]("The decision"),
		Problems:   []int{http.StatusConflict},
		Serve:      decideCopy(false),
	}}
}

func decideCopy(release bool) route.Serve {
	return func(ctx context.Context, call *route.Call) (route.Reply, error) {
		reason, err := decodeReason(call)
		if err != nil {
			return route.Reply{}, err
		}

		decide := call.Client.CancelCopy
		if release {
			decide = call.Client.ReleaseCopy
		}

		if err := decide(ctx, call.Operation(reason)); err != nil {
			return route.Reply{}, err
		}
		return route.Reply{Body: api.Copy{Released: release}}, nil
	}
}
