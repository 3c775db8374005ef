package webhooks

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/google/uuid"

	"github.com/notifyq/notifyq/internal/action"
	"github.com/notifyq/notifyq/internal/base/registration"
	"github.com/notifyq/notifyq/internal/base/topics"
	"github.com/notifyq/notifyq/internal/base/warn"
	"github.com/notifyq/notifyq/internal/store"
	"github.com/notifyq/notifyq/notifyqtype"
)

const maxNamedEndpoints = 1000

// Send stores an application's event for the client's tenant. It returns the event's ID and the number of deliveries.
func Send(ctx context.Context, c *action.Client, tx action.Tx, e *notifyqtype.WebhookEvent) (uuid.UUID, int, error) {
	sent, err := action.Perform(ctx, c, tx, action.Action[store.SentWebhook]{
		Name:          "send webhook",
		ValidationErr: checkEvent(c, e),
		Run: func(q store.Querier) (store.SentWebhook, error) {
			return c.Producer.SendWebhook(ctx, q, store.NewWebhook{
				ID:        e.ID,
				Tenant:    c.TenantName(),
				Topic:     e.Topic,
				Data:      string(e.Data),
				Endpoints: e.Endpoints,
			})
		},
	})
	if err != nil {
		return uuid.Nil, 0, err
	}

	// Only the server knows how deeply its parser can nest.
	if sent.Refusal != "" {
		return uuid.Nil, 0, action.Invalid("Data", strings.TrimPrefix(sent.Refusal, "data: "))
	}
	return sent.ID, sent.Deliveries, nil
}

func checkEvent(c *action.Client, e *notifyqtype.WebhookEvent) error {
	if err := checkConfigured(c); err != nil {
		return err
	}

	switch {
	case e.Topic == topics.Own || !slices.Contains(c.WebhookTopics, e.Topic):
		return action.Invalid("Topic", "must be one of the application's topics in TenantWebhooks.Topics")
	case len(e.Data) > notifyqtype.MaxWebhookDataBytes:
		return action.Invalid("Data", "must be at most 256 KiB")
	case !utf8.Valid(e.Data):
		return action.Invalid("Data", "must be valid UTF-8")
	case !isJSONObject(e.Data):
		return action.Invalid("Data", "must be a JSON object")
	case len(e.Endpoints) > maxNamedEndpoints:
		return action.Invalid("Endpoints", "must have at most 1,000 names")
	}

	for i, name := range e.Endpoints {
		if err := action.CheckName(fmt.Sprintf("Endpoints[%d]", i), name, maxEndpointNameBytes); err != nil {
			return err
		}
	}
	return nil
}

func isJSONObject(data []byte) bool {
	return json.Valid(data) && bytes.TrimSpace(data)[0] == '{'
}

// Settings must match among the processes that create endpoints.
func Settings(c *action.Client) []registration.Setting {
	topicsKey := registration.Key{Name: "TENANT_WEBHOOK_TOPICS", Field: "TenantWebhooks.Topics"}
	bodyKey := registration.Key{Name: "TENANT_WEBHOOK_BODY", Field: "TenantWebhooks.Body"}
	return []registration.Setting{
		registration.Unordered(topicsKey, c.WebhookTopics...),
		registration.New(bodyKey, cmp.Or(c.WebhookBody, notifyqtype.WebhookBodyEnvelope)),
	}
}

// checkFilter rejects patterns that would silently match nothing, or match events that the application does not offer. An
// endpoint may keep the patterns of its current filter, which is nil for a new endpoint.
func checkFilter(c *action.Client, filter, current []string) error {
	offer := c.WebhookTopics
	expanded := offer.Expand(filter, current)
	if err := checkCustomerFilter(c, expanded, current); err != nil {
		return err
	}
	if len(expanded) > maxEndpointTopics {
		return action.Invalid("Events", fmt.Sprintf("must have at most %d topics; a pattern can select more", maxEndpointTopics))
	}

	keepsOwn := slices.Contains(current, topics.Own)
	if len(filter) == 0 && !keepsOwn && !offer.HasOwn() {
		return action.Invalid("Events", "must list at least one topic, such as "+offer[0]+", or "+topics.Application+" for all")
	}

	for i, pattern := range filter {
		if slices.Contains(current, pattern) || (pattern == "*" && keepsOwn) {
			continue
		}
		if err := offer.CheckPattern(pattern); err != nil {
			return action.Invalid(fmt.Sprintf("Events[%d]", i), err.Error())
		}
	}
	return nil
}

// warnOfFilter warns of a filter such as request.*, which seems to select the application's events.
func warnOfFilter(ctx context.Context, c *action.Client, action string, filter []string) {
	missed := c.WebhookTopics.Missed(filter)
	if len(missed) == 0 {
		return
	}

	const format = "The endpoint will not receive topics such as %s. Add their names, a pattern with a longer prefix, or @application for all."
	warn.Report(ctx, c.Log, action, fmt.Sprintf(format, missed[0]))
}
