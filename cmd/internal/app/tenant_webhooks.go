package app

import (
	"fmt"
	"time"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/cmd/internal/headertemplate"
	"github.com/notifyq/notifyq/cmd/internal/settings"
	"github.com/notifyq/notifyq/publishers/webhook"
)

// tenantWebhooks returns nil without ENCRYPTION_KEYS. It must never use WEBHOOK_ALLOW_CIDRS, which would open the
// operator's private network to tenants.
func tenantWebhooks(s settings.Settings) (*notifyq.TenantWebhooks, error) {
	if len(s.EncryptionKeys) == 0 {
		return nil, nil
	}

	sender, err := webhook.NewSender(webhook.SenderConfig{
		AllowCIDRs: s.TenantWebhookAllowCIDRs,
		BlockCIDRs: s.BlockCIDRs,
		Timeout:    s.WebhookTimeout,
	})
	if err != nil {
		return nil, err
	}

	relay := webhookRelay(s)
	relay.MaxAttempts = s.WebhookMaxAttempts
	webhooks := &notifyq.TenantWebhooks{
		EncryptionKeys: s.EncryptionKeys,
		Sender:         sender,
		Topics:         s.TenantWebhookTopics,
		Body:           s.TenantWebhookBody,
		Relay:          relay,
		Retention:      time.Duration(s.TenantWebhookRetentionDays) * day,
	}

	if s.TenantWebhookHeaders != "" {
		headers, err := headertemplate.Parse(s.TenantWebhookHeaders)
		if err != nil {
			return nil, fmt.Errorf("TENANT_WEBHOOK_HEADERS: %w", err)
		}
		webhooks.Headers = headers.Render
	}
	return webhooks, nil
}

// webhookRelay returns the configuration that the operator's and the tenants' relays share.
func webhookRelay(s settings.Settings) notifyq.RelayConfig {
	cfg := notifyq.RelayConfig{
		PollInterval: s.WebhookPollInterval,
		Timeout:      s.WebhookTimeout + relayMargin,
		EventDetails: s.WebhookEventDetails,
	}

	if s.WebhooksUseJobBackoff() {
		cfg.Retry = workerConfig(s).Retry
	}
	return cfg
}
