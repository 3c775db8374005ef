package main

import (
	"context"
	"encoding/base64"
	"errors"
	"net/http"
	"strings"
	"time"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/notifyqtest"
)

func tenantWebhooks() *notifyq.TenantWebhooks {
	return &notifyq.TenantWebhooks{
		Sender:         &notifyqtest.WebhookSender{Answer: answerWebhook},
		EncryptionKeys: []string{base64.StdEncoding.EncodeToString(make([]byte, 32))},
	}
}

// answerWebhook simulates a tenant's webhook endpoint, whose URL selects the response.
func answerWebhook(r notifyq.WebhookRequest) (notifyq.WebhookResponse, error) {
	switch {
	case strings.Contains(r.Endpoint.URL, "gone"):
		return notifyq.WebhookResponse{Status: http.StatusGone}, nil
	case strings.Contains(r.Endpoint.URL, "failing"):
		return notifyq.WebhookResponse{Status: http.StatusServiceUnavailable, Body: []byte("down for maintenance")}, nil
	default:
		return notifyq.WebhookResponse{Status: http.StatusOK}, nil
	}
}

// seedEndpoints must precede the jobs whose events the endpoints receive.
func (m *incident) seedEndpoints(ctx context.Context) error {
	for _, e := range []struct {
		tenant string
		name   string
		url    string
		events []string
	}{
		{"retail", "crm", "https://crm.retail.example/failing", []string{notifyq.TopicFailed, notifyq.TopicDeadLettered}},
		{"retail", "legacy", "https://old.retail.example/gone", []string{notifyq.TopicFailed}},
		{"wholesale", "erp", "https://erp.wholesale.example/events", []string{notifyq.TopicDeadLettered}},
		{longTenant, "warehouse-management-production", "https://wms.eu-central-1.integrations.logistics-holding.example/events", nil},
	} {
		settings := notifyq.WebhookSettings{URL: e.url, Events: e.events}
		if _, _, err := m.client.ForTenant(e.tenant).WebhookEndpoints().Create(ctx, e.name, settings, notifyq.Operation{Actor: "ops"}); err != nil {
			return err
		}
	}

	return nil
}

// seedLimits adds default limits, a paused tenant with due jobs, and a tenant with every kind of limit.
func (m *incident) seedLimits(ctx context.Context) error {
	op := notifyq.Operation{Actor: "ops", Reason: "unpaid invoice"}
	quotas := map[notifyq.Channel]notifyq.Quota{notifyq.ChannelEmail: {Daily: 1}, notifyq.ChannelPush: {Daily: 2000, Monthly: 25_000}}

	_, err := m.client.Limits().UpdateDefaults(ctx, func(l *notifyq.TenantLimits) {
		l.Backlog = 100_000
		l.Caps = notifyq.Caps{ContentBytes: 100_000_000, WebhookEndpoints: 10}
		l.Quotas = map[notifyq.Channel]notifyq.Quota{notifyq.ChannelEmail: {Monthly: 1_000_000}}
	}, notifyq.Operation{Actor: "ops", Reason: "standard plan"})

	err = errors.Join(
		err,
		m.client.Limits().Set(ctx, "outlet", notifyq.TenantLimits{Paused: true}, op),
		m.client.Limits().Set(ctx, longTenant, notifyq.TenantLimits{
			RatePerSecond: 0.5,
			Horizon:       730 * 24 * time.Hour,
			Quotas:        quotas,
		}, op),
	)

	for order := range 2 {
		n := sample{name: "offer", channel: notifyq.ChannelEmail, recipient: "finn#@example.com"}.notification(order)
		n.Tenant = "outlet"
		n.Group = ""
		made, failed := m.client.Schedule(ctx, n)
		m.ofPausedTenant = made.ID
		err = errors.Join(err, failed)
	}
	return err
}
