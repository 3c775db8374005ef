package httpapi

import (
	"context"
	"net/http"
	"reflect"
	"time"

	"github.com/danielgtaylor/huma/v2"

	"github.com/notifyq/notifyq"
)

// webhookRoute describes a route for the endpoints that tenants own.
type webhookRoute struct {
	id, method, path, summary, description string
	query                                  []parameter
	body                                   *bodyType
	success                                success
	serve                                  func(ctx context.Context, r *webhookRequest) (reply, error)
}

func webhookEndpoints() (all []endpoint) {
	text := &huma.Schema{Type: huma.TypeString}
	action := &bodyType{model: webhookActionBody{}, example: `{"reason": "maintenance"}`, maxBytes: maxBodyBytes, optional: true}
	one := success{status: http.StatusOK, doc: "The endpoint", body: receiverBody{}}
	for _, route := range []webhookRoute{{
		id: "create-webhook-endpoint", method: http.MethodPost, summary: "Create a webhook endpoint", serve: createWebhook,
		description: "The endpoint receives only its tenant's events. Store the secret, which is not returned again. A tenant can have 50 endpoints.",
		body:        &bodyType{model: createWebhookBody{}, example: `{"name": "crm", "url": "https://example.com/hooks"}`, maxBytes: maxBodyBytes},
		success:     success{status: http.StatusCreated, doc: "The endpoint and its signing secret", body: receiverBody{}},
	}, {
		id: "get-webhook-endpoint", method: http.MethodGet, path: "/{name}", summary: "Get a webhook endpoint", serve: getWebhook, success: one,
	}, {
		id: "update-webhook-endpoint", method: http.MethodPatch, path: "/{name}", summary: "Update a webhook endpoint", serve: updateWebhook,
		description: "Fields that are absent keep their values.", success: one,
		body: &bodyType{model: updateWebhookBody{}, example: `{"events": ["notification.failed"]}`, maxBytes: maxBodyBytes},
	}, {
		id: "delete-webhook-endpoint", method: http.MethodDelete, path: "/{name}", summary: "Delete a webhook endpoint", serve: deleteWebhook,
		description: "Also deletes the delivery log. Pending deliveries are not sent.",
		query:       []parameter{{"reason", "The reason, recorded in the audit log with the caller's name. At most 255 bytes", text}},
		success:     success{status: http.StatusOK, doc: "The endpoint was deleted", body: deletedWebhookBody{}},
	}, {
		id: "disable-webhook-endpoint", method: http.MethodPost, path: "/{name}/disable", summary: "Disable a webhook endpoint", serve: disableWebhook,
		description: "Deliveries are parked until the endpoint is enabled.", body: action, success: one,
	}, {
		id: "rotate-webhook-secret", method: http.MethodPost, path: "/{name}/rotate-secret", summary: "Rotate a signing secret", serve: rotateSecret,
		description: "During the overlap, requests are signed with both the new and the replaced secret.",
		body:        &bodyType{model: rotateSecretBody{}, example: `{"overlapSeconds": 3600}`, maxBytes: maxBodyBytes, optional: true},
		success:     success{status: http.StatusOK, doc: "The new secret", body: webhookSecretBody{}},
	}, {
		id: "test-webhook-endpoint", method: http.MethodPost, path: "/{name}/test", summary: "Send a test event", serve: testWebhook,
		description: "Queues a webhook.test event, regardless of the filter. Its result appears in the delivery log.", body: action,
		success: success{status: http.StatusOK, doc: "The event was queued", body: webhookTestBody{}},
	}, {
		id: "list-webhook-deliveries", method: http.MethodGet, path: "/{name}/deliveries", summary: "List deliveries", serve: listDeliveries,
		description: "Returns the endpoint's delivery log, newest first.",
		query: []parameter{
			{"eventId", "Only this event", text},
			{"state", "pending, published or parked", text},
			{"since", "Only events created at or after this time", text},
			{"until", "Only events created before this time", text},
			{"limit", "The page size, from 1 to 1,000. Defaults to 50", &huma.Schema{Type: huma.TypeInteger}},
			{"cursor", "The nextCursor of the previous page", text},
		},
		success: success{status: http.StatusOK, doc: "A page of deliveries", body: webhookDeliveriesBody{}},
	}, {
		id: "replay-webhook-deliveries", method: http.MethodPost, path: "/{name}/replay", summary: "Replay deliveries", serve: replayDeliveries,
		description: "Sends up to 1,000 logged events again, with the same IDs and bodies. Requires eventId, state or since.",
		body:        &bodyType{model: replayWebhookBody{}, example: `{"state": "parked"}`, maxBytes: maxBodyBytes},
		success:     success{status: http.StatusOK, doc: "The result of the operation", body: replayedWebhookBody{}},
	}} {
		all = append(all, route.endpoint())
	}
	return all
}

func (w webhookRoute) endpoint() endpoint {
	return endpoint{
		op: huma.Operation{
			OperationID: w.id, Method: w.method, Path: "/webhook-endpoints" + w.path, Summary: w.summary, Description: w.description,
			Tags: []string{tagWebhooks},
		},
		scope: ScopeOperate, query: append(w.query, endpointOwnerParameter()), body: w.body, successes: []success{w.success},
		problems: []int{http.StatusNotFound, http.StatusConflict},
		serve: func(ctx context.Context, c *call) (reply, error) {
			r, err := w.read(c)
			if err != nil {
				return reply{}, err
			}
			return w.serve(ctx, r)
		},
	}
}

func (w webhookRoute) read(c *call) (r *webhookRequest, err error) {
	r = &webhookRequest{endpoints: c.webhooks(), name: c.request.PathValue("name"), overlap: 24 * time.Hour, op: c.operation(c.query.Get("reason"))}
	if r.filter.Limit, err = readLimit(c.query); err != nil {
		return nil, err
	}
	d := &decoder{whole: "body"}
	for _, p := range w.query {
		if c.query.Has(p.name) {
			r.setFilter(d, p.name, c.query.Get(p.name))
		}
	}
	if w.body != nil && len(c.body) > 0 && d.object(c.body) {
		d.model = reflect.New(reflect.TypeOf(w.body.model)).Interface()
		r.decode(d, c.body)
	}
	return r, d.err()
}

func endpointOwnerParameter() parameter {
	return parameter{"tenant", "Act as this tenant. Defaults to the key's tenant, or to the default tenant", &huma.Schema{Type: huma.TypeString}}
}

// webhooks returns the endpoints of the one tenant that the call acts as.
func (c *call) webhooks() notifyq.WebhookEndpoints {
	if c.allTenants || c.query.Has("tenant") {
		return c.client.ForTenant(c.query.Get("tenant")).WebhookEndpoints()
	}
	return c.client.WebhookEndpoints()
}

func createWebhook(ctx context.Context, r *webhookRequest) (reply, error) {
	e, secret, err := r.endpoints.Create(ctx, r.name, r.settings, r.op)
	body := newWebhookBody(&e)
	body.Secret = secret
	return reply{status: http.StatusCreated, body: body}, err
}

func webhookReply(e notifyq.WebhookEndpoint, err error) (reply, error) {
	return reply{body: newWebhookBody(&e)}, err
}

func getWebhook(ctx context.Context, r *webhookRequest) (reply, error) {
	return webhookReply(r.endpoints.Get(ctx, r.name))
}

func updateWebhook(ctx context.Context, r *webhookRequest) (reply, error) {
	return webhookReply(r.endpoints.Update(ctx, r.name, r.settings, r.op))
}

func disableWebhook(ctx context.Context, r *webhookRequest) (reply, error) {
	return webhookReply(r.endpoints.Disable(ctx, r.name, r.op))
}

func deleteWebhook(ctx context.Context, r *webhookRequest) (reply, error) {
	return reply{body: deletedWebhookBody{Deleted: true}}, r.endpoints.Delete(ctx, r.name, r.op)
}

func rotateSecret(ctx context.Context, r *webhookRequest) (reply, error) {
	secret, err := r.endpoints.RotateSecret(ctx, r.name, r.overlap, r.op)
	return reply{body: webhookSecretBody{Secret: secret}}, err
}

func testWebhook(ctx context.Context, r *webhookRequest) (reply, error) {
	id, err := r.endpoints.SendTest(ctx, r.name, r.op)
	return reply{body: webhookTestBody{EventID: id.String()}}, err
}

func listDeliveries(ctx context.Context, r *webhookRequest) (reply, error) {
	page, next, err := r.endpoints.Deliveries(ctx, r.name, r.filter)
	body := webhookDeliveriesBody{Items: make([]webhookDeliveryBody, len(page)), NextCursor: orNull(next)}
	for i := range page {
		body.Items[i] = newWebhookDeliveryBody(&page[i])
	}
	return reply{body: body}, err
}

func replayDeliveries(ctx context.Context, r *webhookRequest) (reply, error) {
	n, next, err := r.endpoints.Replay(ctx, r.name, r.filter, r.op)
	return reply{body: replayedWebhookBody{Replayed: n, NextCursor: orNull(next)}}, err
}
