package httpapi

import (
	"context"
	"net/http"

	"github.com/danielgtaylor/huma/v2"

	"github.com/notifyq/notifyq"
)

// receiversBody is the response to a list of receivers.
type receiversBody struct {
	_     struct{}       `additionalProperties:"true"`
	Items []receiverBody `json:"items" nullable:"false"`
}

func (a *api) receiversEndpoint() endpoint {
	return endpoint{
		op: huma.Operation{
			OperationID: "list-webhook-endpoints", Method: http.MethodGet, Path: "/webhook-endpoints",
			Summary:     "List webhook endpoints",
			Description: "Returns up to 1,000 endpoints that events have been sent to, ordered by name.",
			Tags:        []string{tagWebhooks},
		},
		scope:      ScopeOperate,
		allTenants: true,
		successes:  []success{{status: http.StatusOK, doc: "The webhook endpoints", body: receiversBody{}}},
		serve: func(ctx context.Context, c *call) (reply, error) {
			statuses, err := c.client.Endpoints(ctx)
			items := make([]receiverBody, len(statuses))
			for i := range statuses {
				items[i] = newReceiverBody(&statuses[i])
			}
			return reply{body: receiversBody{Items: items}}, err
		},
	}
}

// enableBody documents how to enable a receiver.
type enableBody struct {
	PerSecond float64 `json:"perSecond,omitempty" minimum:"0" maximum:"1000000" doc:"Number of missed events that become due per second; 0 makes all of them due immediately"`
	Reason    string  `json:"reason,omitempty" maxLength:"255" doc:"The reason, recorded in the audit log with the caller's name"`
}

type enabledBody struct {
	_       struct{} `additionalProperties:"true"`
	Name    string   `json:"name" example:"default"`
	Retried int      `json:"retried" minimum:"0" doc:"Number of missed events queued for redelivery"`
	More    bool     `json:"more" doc:"True if more missed events may remain; repeat the request"`
}

// maxEnabled limits the events redriven per request. That many take about 1 s of the 5 s timeout.
const maxEnabled = 10_000

func (a *api) enableEndpoint() endpoint {
	return endpoint{
		op: huma.Operation{
			OperationID: "enable-webhook-endpoint", Method: http.MethodPost, Path: "/webhook-endpoints/{name}/enable",
			Summary: "Enable a webhook endpoint",
			Description: "Resumes delivery to the endpoint and redrives up to 10,000 events that it missed. Repeat the request" +
				" while more is true.",
			Tags: []string{tagWebhooks},
		},
		scope:      ScopeOperate,
		allTenants: true,
		body: &bodyType{
			model: enableBody{}, example: `{"perSecond": 20, "reason": "the receiver is back"}`,
			maxBytes: maxBodyBytes, optional: true,
		},
		successes: []success{{status: http.StatusOK, doc: "The result of the operation", body: enabledBody{}}},
		problems:  []int{http.StatusNotFound},
		serve: func(ctx context.Context, c *call) (reply, error) {
			params, err := decodeEnable(c.body)
			if err != nil {
				return reply{}, err
			}
			params.Name, params.Limit, params.Operation.Actor = c.request.PathValue("name"), maxEnabled, c.actor
			retried, err := c.client.EnableEndpoint(ctx, params)
			return reply{body: enabledBody{Name: params.Name, Retried: retried, More: retried == maxEnabled}}, err
		},
	}
}

func decodeEnable(body []byte) (p notifyq.EnableParams, err error) {
	if len(body) == 0 {
		return p, nil
	}
	d := decoder{whole: "body", model: (*enableBody)(nil)}
	if !d.object(body) {
		return p, d.err()
	}
	for name, value := range d.members(body) {
		switch string(name) {
		case "perSecond":
			p.PerSecond = d.number("perSecond", value)
		case "reason":
			p.Operation.Reason = d.text("reason", value)
		default:
			d.unknown(name)
		}
	}
	return p, d.err()
}
