// Package webhooktest configures tenant webhooks for tests that manage endpoints but send nothing.
package webhooktest

import (
	"encoding/base64"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/publishers/webhook"
)

// Config returns a value for notifyq.ClientConfig.TenantWebhooks.
func Config() *notifyq.TenantWebhooks {
	sender, err := webhook.NewSender(webhook.SenderConfig{})
	if err != nil {
		panic(err) // the zero configuration is valid
	}
	return &notifyq.TenantWebhooks{Sender: sender, EncryptionKeys: []string{base64.StdEncoding.EncodeToString(make([]byte, 32))}}
}
