package notifyq

import (
	"cmp"
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/google/uuid"

	"github.com/notifyq/notifyq/internal/store"
)

// Errors returned by [WebhookEndpoints].
var (
	ErrEndpointExists        = errors.New("notifyq: the tenant already has a webhook endpoint with this name")
	ErrWebhooksNotConfigured = errors.New("notifyq: ClientConfig.TenantWebhooks is not set")
)

const (
	maxTenantEndpoints = 50
	maxEndpointTopics  = 50
	webhookPage        = 100
	disabledManually   = "manual"
)

// WebhookEndpoints manages the webhook endpoints that a tenant owns. Methods that take a name also accept the endpoint's
// ID, and return [ErrNotFound] if the tenant has no such endpoint. Changes apply to attempts that are claimed afterwards.
type WebhookEndpoints struct{ c *Client }

// WebhookEndpoints returns a handle for the endpoints of the client's tenant; see [Client.ForTenant]. An unscoped client
// lists all tenants' endpoints, and otherwise acts as the default tenant. For the operator's own endpoints, which receive
// every tenant's events, use [Client.Endpoints].
func (c *Client) WebhookEndpoints() WebhookEndpoints { return WebhookEndpoints{c} }

// Available reports whether ClientConfig.TenantWebhooks is set, so that endpoints can be created.
func (ws WebhookEndpoints) Available() bool { return ws.configured() == nil }

// WebhookEndpoint is a URL that receives one tenant's events.
type WebhookEndpoint struct {
	// EndpointStatus holds the name and health. Its Reason is "manual" after WebhookEndpoints.Disable.
	EndpointStatus
	WebhookSettings
	ID        string // identifies the endpoint in logs
	Tenant    string
	CreatedAt time.Time
}

// WebhookSettings holds the settings that can be changed after an endpoint is created.
type WebhookSettings struct {
	// URL is an http or https URL of at most 2,048 bytes, without credentials or a fragment.
	URL string
	// Events lists up to 50 topics to send, such as "notification.failed". A trailing "*" matches any suffix. An empty list
	// matches every topic.
	Events []string
}

// Create adds an endpoint and returns it with its signing secret, which cannot be retrieved later. The name has 1 to 64
// letters, digits, '_', '.' and '-', and starts with a letter. A tenant can have 50 endpoints. Create returns
// [ErrEndpointExists] if the name is in use.
func (ws WebhookEndpoints) Create(ctx context.Context, name string, s WebhookSettings, op Operation) (_ WebhookEndpoint, secret string, err error) {
	c := ws.c
	if err := cmp.Or(ws.configured(), checkEndpointName(name), ws.checkURL(s.URL), checkTopicFilter(s.Events), checkOperation(op)); err != nil {
		return WebhookEndpoint{}, "", err
	}
	secret = newWebhookSecret()
	e := &store.TenantEndpoint{ID: uuid.NewString(), Tenant: ws.tenant(), Name: name, URL: s.URL, Target: uuid.NewString(), Topics: s.Events}
	e.Secret = c.keys.Seal([]byte(secret), secretContext(e))
	const what = "create_webhook"
	err = c.inTx(ctx, func(q store.Querier) error {
		if err := ws.insert(ctx, q, e); err != nil {
			return err
		}
		if err := c.store.AuditTenantEndpoint(ctx, q, what, e, store.By(op)); err != nil {
			return err
		}
		return c.store.NotifyTx(ctx, q) // starts the workers' relays, even if this process exits now
	})
	if err != nil {
		return WebhookEndpoint{}, "", databaseError("create webhook endpoint", err)
	}
	return ws.changed(what, e, op), secret, nil
}

func (ws WebhookEndpoints) insert(ctx context.Context, q store.Querier, e *store.TenantEndpoint) error {
	if err := ws.c.store.LockEndpointCreation(ctx, q, e.Tenant); err != nil {
		return err
	}
	switch others, err := ws.c.store.EndpointsOfTenant(ctx, q, e.Tenant); {
	case err != nil:
		return err
	case slices.ContainsFunc(others, func(other store.TenantEndpoint) bool { return other.Name == e.Name }):
		return ErrEndpointExists
	case len(others) >= maxTenantEndpoints:
		return invalid("Tenant", fmt.Sprintf("must not have more than %d webhook endpoints", maxTenantEndpoints))
	}
	return ws.c.store.InsertTenantEndpoint(ctx, q, e)
}

// Get returns an endpoint.
func (ws WebhookEndpoints) Get(ctx context.Context, name string) (WebhookEndpoint, error) {
	e, err := ws.find(ctx, ws.c.pool, name, false)
	if err != nil {
		return WebhookEndpoint{}, databaseError("get webhook endpoint", err)
	}
	return webhookEndpointFromRow(e), nil
}

// List returns up to 100 endpoints, ordered by tenant and name. Pass an empty cursor for the first page, and next for the
// following one. next is empty on the last page.
func (ws WebhookEndpoints) List(ctx context.Context, cursor string) (page []WebhookEndpoint, next string, err error) {
	c := ws.c
	text, err := base64.RawURLEncoding.DecodeString(cursor)
	name, tenant, _ := strings.Cut(string(text), " ")
	var rows []store.TenantEndpoint
	switch {
	case c.broken != nil:
		return nil, "", c.broken
	case cursor != "" && (c.tenant != nil || cmp.Or(err, checkEndpointName(name), checkText("", tenant, MaxTenantBytes)) != nil):
		return nil, "", invalid("Cursor", "must come from the previous page")
	case c.tenant != nil:
		rows, err = c.store.EndpointsOfTenant(ctx, c.pool, *c.tenant)
	default:
		rows, err = c.store.AllTenantEndpoints(ctx, c.pool, tenant, name, webhookPage+1)
	}
	if len(rows) > webhookPage {
		last := &rows[webhookPage-1]
		rows, next = rows[:webhookPage], base64.RawURLEncoding.EncodeToString([]byte(last.Name+" "+last.Tenant))
	}
	for i := range rows {
		page = append(page, webhookEndpointFromRow(&rows[i]))
	}
	return page, next, databaseError("list webhook endpoints", err)
}

// Update changes an endpoint's URL unless s.URL is empty, and its filter unless s.Events is nil. A new URL also applies to
// pending deliveries, and resets the failure count. A new filter applies only to later events.
func (ws WebhookEndpoints) Update(ctx context.Context, name string, s WebhookSettings, op Operation) (WebhookEndpoint, error) {
	err := checkTopicFilter(s.Events)
	if s.URL != "" {
		err = cmp.Or(ws.checkURL(s.URL), err)
	}
	if err != nil {
		return WebhookEndpoint{}, err
	}
	return ws.change(ctx, "update_webhook", name, op, func(q store.Querier, e *store.TenantEndpoint) error {
		if s.URL != "" && s.URL != e.URL {
			e.URL, e.Target, e.Failures, e.FailingSince = s.URL, uuid.NewString(), 0, time.Time{}
		}
		if s.Events != nil {
			e.Topics = s.Events
		}
		return ws.c.store.SaveTenantEndpoint(ctx, q, e)
	})
}

// Disable stops sending to an endpoint. Its deliveries are parked until it is enabled, for up to TenantWebhooks.Retention.
func (ws WebhookEndpoints) Disable(ctx context.Context, name string, op Operation) (WebhookEndpoint, error) {
	return ws.change(ctx, "disable_webhook", name, op, func(q store.Querier, e *store.TenantEndpoint) error {
		if e.DisabledAt.IsZero() {
			e.DisabledAt, e.Reason = e.ReadAt, disabledManually
		}
		return ws.c.store.SaveTenantEndpoint(ctx, q, e)
	})
}

// Enable enables an endpoint and replays up to 10,000 of its parked deliveries. Call it again while more is true.
func (ws WebhookEndpoints) Enable(ctx context.Context, name string, op Operation) (replayed int, more bool, err error) {
	parked := store.DeliveryFilter{States: []int32{store.DeliveryParked}, Before: store.Mark{At: endOfLog}, Limit: 10_000}
	var next string
	_, err = ws.change(ctx, "enable_webhook", name, op, func(q store.Querier, e *store.TenantEndpoint) (err error) {
		e.EnabledAt, e.DisabledAt, e.Reason, e.Failures, e.FailingSince = e.ReadAt, time.Time{}, "", 0, time.Time{}
		if replayed, next, err = ws.replay(ctx, q, e, parked); err != nil {
			return err
		}
		return ws.c.store.SaveTenantEndpoint(ctx, q, e)
	})
	if err != nil {
		return 0, false, err
	}
	return replayed, next != "", nil
}

// Delete removes an endpoint and its delivery log. Pending deliveries are not sent.
func (ws WebhookEndpoints) Delete(ctx context.Context, name string, op Operation) error {
	_, err := ws.change(ctx, "delete_webhook", name, op, func(q store.Querier, e *store.TenantEndpoint) error {
		return ws.c.store.DeleteTenantEndpoint(ctx, q, e.ID)
	})
	return err
}

// change locks an endpoint, calls do and writes the audit entry, in one transaction.
func (ws WebhookEndpoints) change(
	ctx context.Context, what, name string, op Operation, do func(q store.Querier, e *store.TenantEndpoint) error,
) (WebhookEndpoint, error) {
	if err := checkOperation(op); err != nil {
		return WebhookEndpoint{}, err
	}
	var e *store.TenantEndpoint
	err := ws.c.inTx(ctx, func(q store.Querier) (err error) {
		if e, err = ws.find(ctx, q, name, true); err != nil {
			return err
		}
		if err := do(q, e); err != nil {
			return err
		}
		return ws.c.store.AuditTenantEndpoint(ctx, q, what, e, store.By(op))
	})
	if err != nil {
		return WebhookEndpoint{}, databaseError("change webhook endpoint", err)
	}
	return ws.changed(what, e, op), nil
}

func (ws WebhookEndpoints) changed(what string, e *store.TenantEndpoint, op Operation) WebhookEndpoint {
	ws.c.log.Info("webhook.endpoint_changed", "endpoint", e.ID, "operation", what, "actor", op.Actor)
	ws.c.relays.wake()
	return webhookEndpointFromRow(e)
}

func (ws WebhookEndpoints) find(ctx context.Context, q store.Querier, name string, lock bool) (*store.TenantEndpoint, error) {
	if err := cmp.Or(ws.c.broken, checkName("Name", name, maxEndpointBytes)); err != nil {
		return nil, err
	}
	e, err := ws.c.store.TenantEndpoint(ctx, q, ws.tenant(), name, lock)
	if err == nil && e == nil {
		err = ErrNotFound
	}
	return e, err
}

func (ws WebhookEndpoints) tenant() string {
	if ws.c.tenant == nil {
		return ""
	}
	return *ws.c.tenant
}

func (ws WebhookEndpoints) configured() error {
	if ws.c.keys == nil {
		return ErrWebhooksNotConfigured
	}
	return nil
}

func webhookEndpointFromRow(e *store.TenantEndpoint) WebhookEndpoint {
	return WebhookEndpoint{
		EndpointStatus: EndpointStatus{
			Name: e.Name, Failures: e.Failures, FailingSince: utc(e.FailingSince), DisabledAt: utc(e.DisabledAt), Reason: e.Reason,
		},
		WebhookSettings: WebhookSettings{URL: e.URL, Events: e.Topics},
		ID:              e.ID, Tenant: e.Tenant, CreatedAt: utc(e.CreatedAt),
	}
}
