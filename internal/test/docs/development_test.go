package docs_test

import (
	"context"
	"net/http"
	"time"

	"github.com/danielgtaylor/huma/v2"
	"github.com/google/uuid"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/server/auth"
	"github.com/notifyq/notifyq/internal/server/route"
	"github.com/notifyq/notifyq/internal/wire/api"
)

// What the snippets expect from package httpapi, and from the reader.
var (
	tagNotifications string
	pathID           func(*route.Call) (uuid.UUID, error)
	snoozeJob        func(context.Context, *notifyq.Client, uuid.UUID, time.Duration, notifyq.Operation) (notifyq.Job, error)
)

var _ = []route.Route{
	{
		Op: huma.Operation{
			OperationID: "snooze-notification",
			Method:      http.MethodPost,
			Path:        "/notifications/{id}/snooze",
			Summary:     "Snooze a job",
			Tags:        []string{tagNotifications},
		},
		Scope:     auth.ScopeOperate,
		Body:      route.JSON[snoozeBody](`{"delaySeconds": 600}`),
		Successes: route.OK[api.Job]("The updated job"),
		Problems:  []int{http.StatusNotFound},
		Serve:     snooze,
	},
}

type snoozeBody struct {
	DelaySeconds int64  `json:"delaySeconds" minimum:"1" doc:"How long to wait"`
	Reason       string `json:"reason,omitempty" maxLength:"255" doc:"The reason, recorded in the audit log"`
}

func snooze(ctx context.Context, c *route.Call) (route.Reply, error) {
	id, err := pathID(c)
	if err != nil {
		return route.Reply{}, err
	}

	var b snoozeBody
	if err := c.Decode(&b); err != nil {
		return route.Reply{}, err
	}

	job, err := snoozeJob(ctx, c.Client, id, api.Duration(b.DelaySeconds), c.Operation(b.Reason)) // your call of the library
	if err != nil {
		return route.Reply{}, err
	}

	return route.Reply{Body: api.NewJob(&job)}, nil
}
