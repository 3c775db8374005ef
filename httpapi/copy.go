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
	const work = "the jobs, notices and tenants' webhooks that came with a dump or another copy of a database. "
	return []route.Route{
		copyRoute("release", "Release a copy of the database",
			"Sends "+work+"Call it after a restore or a move, once no worker runs on the old database."),
		copyRoute("cancel", "Cancel what a copy of the database brought", "Cancels "+work+"Call it in staging."),
	}
}

func copyRoute(action, summary, description string) route.Route {
	return route.Route{
		Op: huma.Operation{
			OperationID: action + "-copy",
			Method:      http.MethodPost,
			Path:        "/copy/" + action,
			Summary:     summary,
			Description: description,
			Tags:        []string{tagWorkers},
		},
		Scope:      auth.ScopeOperate,
		AllTenants: true,
		Body:       reasonOnly(),
		Successes:  route.OK[api.Copy]("The decision"),
		Problems:   []int{http.StatusConflict},
		Serve:      decideCopy(action == "release"),
	}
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
