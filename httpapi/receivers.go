package httpapi

import (
	"context"
	"errors"
	"net/http"

	"github.com/danielgtaylor/huma/v2"

	"github.com/notifyq/notifyq"
)

// receiversBody is the response to a list of receivers.
type receiversBody struct {
	_          struct{}       `additionalProperties:"true"`
	Items      []receiverBody `json:"items" nullable:"false"`
	NextCursor string         `json:"nextCursor,omitempty" doc:"Present if there is another page"`
}

func (a *api) receiversEndpoint() endpoint {
	return endpoint{
		op: huma.Operation{
			OperationID: "list-webhook-endpoints", Method: http.MethodGet, Path: "/webhook-endpoints",
			Summary: "List webhook endpoints",
			Description: "Returns the tenant's endpoints, ordered by name. For a key with access to all tenants that names no tenant, " +
				"the list starts with up to 1,000 of the operator's endpoints.",
			Tags: []string{tagWebhooks},
		},
		scope: ScopeOperate, sharedWithTenants: true,
		query: []parameter{
			endpointOwnerParameter(),
			{"allTenants", "List the endpoints of every tenant that the key can access, 100 per page", &huma.Schema{Type: huma.TypeBoolean}},
			{"cursor", "The nextCursor of the previous page", &huma.Schema{Type: huma.TypeString}},
		},
		successes: []success{{status: http.StatusOK, doc: "The webhook endpoints", body: receiversBody{}}},
		serve:     listReceivers,
	}
}

// actsAsOperator reports whether a call may refer to the operator's own webhook endpoints.
func (c *call) actsAsOperator() bool { return c.allTenants && !c.query.Has("tenant") }

func listReceivers(ctx context.Context, c *call) (reply, error) {
	endpoints := c.webhooks()
	switch all := c.query.Get("allTenants"); {
	case all == "true" && !c.query.Has("tenant"):
		endpoints = c.client.WebhookEndpoints()
	case all != "" && all != "false":
		return reply{}, invalidRequest("allTenants", "must be true or false, and cannot be true together with tenant")
	}
	items := []receiverBody{}
	if c.actsAsOperator() && !c.query.Has("cursor") {
		statuses, err := c.client.Endpoints(ctx)
		if err != nil {
			return reply{}, err
		}
		for i := range statuses {
			items = append(items, newReceiverBody(&statuses[i]))
		}
	}
	page, next, err := endpoints.List(ctx, c.query.Get("cursor"))
	for i := range page {
		items = append(items, newWebhookBody(&page[i]))
	}
	return reply{body: receiversBody{Items: items, NextCursor: next}}, err
}

// enableBody documents how to enable a receiver.
type enableBody struct {
	PerSecond float64 `json:"perSecond,omitempty" minimum:"0" maximum:"1000000" doc:"Number of missed events that become due per second; 0 makes all of them due immediately. Only for the operator's endpoints"`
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
		scope: ScopeOperate, sharedWithTenants: true,
		query: []parameter{endpointOwnerParameter()},
		body: &bodyType{
			model: enableBody{}, example: `{"perSecond": 20, "reason": "the receiver is back"}`,
			maxBytes: maxBodyBytes, optional: true,
		},
		successes: []success{{status: http.StatusOK, doc: "The result of the operation", body: enabledBody{}}},
		problems:  []int{http.StatusNotFound},
		serve:     enableReceiver,
	}
}

// enableReceiver prefers the operator's endpoint to one of the default tenant with the same name.
func enableReceiver(ctx context.Context, c *call) (reply, error) {
	p, err := decodeEnable(c.body)
	if err != nil {
		return reply{}, err
	}
	p.Name, p.Limit, p.Operation.Actor = c.request.PathValue("name"), maxEnabled, c.actor
	if c.actsAsOperator() {
		if retried, err := c.client.EnableEndpoint(ctx, p); !errors.Is(err, notifyq.ErrNotFound) {
			return reply{body: enabledBody{Name: p.Name, Retried: retried, More: retried == maxEnabled}}, err
		}
	}
	e, err := c.webhooks().Get(ctx, p.Name)
	if err != nil {
		return reply{}, err
	}
	if p.PerSecond != 0 {
		return reply{}, invalidRequest("perSecond", "applies only to the operator's endpoints")
	}
	retried, more, err := c.webhooks().Enable(ctx, e.ID, p.Operation)
	return reply{body: enabledBody{Name: e.Name, Retried: retried, More: more}}, err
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
