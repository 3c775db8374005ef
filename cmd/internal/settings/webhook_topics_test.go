package settings

import (
	"testing"

	"github.com/stretchr/testify/assert"
)

func TestWebhookTopicsOverrideTheDefaults(t *testing.T) {
	t.Parallel()
	for environ, want := range map[string]string{
		"":                                   "@notifyq",
		"WEBHOOK_TOPICS=*":                   "*",
		"WEBHOOK_TOPICS=@notifyq" + toBroker: "@notifyq",
		"WEBHOOK_TOPICS=@notifyq,invoice.* OUTBOX_BROKER_TOPICS=order.*":             "@notifyq,invoice.*",
		"WEBHOOK_TOPICS=invoice.* OUTBOX_BROKER_TOPICS=@notifyq REQUEST_EVENTS=true": "invoice.*",
	} {
		s, _ := loadFields(t, RoleWorker, environ+toWebhook)
		assert.Equal(t, want, s.WebhookTopics(), environ)
		assert.Empty(t, s.Warnings, environ)
	}
}

func TestMistakesInWebhookTopicsNameTheRemedy(t *testing.T) {
	t.Parallel()
	const list = "WEBHOOK_TOPICS="
	for mistake, want := range map[string]string{
		list + "*": "WEBHOOK_TOPICS is ignored because WEBHOOK_URL is not set",
		list + "https://h.example/canary*x" + toWebhook:  "error: WEBHOOK_TOPICS: must list topics",
		list + "order.>" + toWebhook:                     "error: WEBHOOK_TOPICS: must use * as the wildcard",
		list + "^order" + toWebhook:                      "is not read as a regular expression",
		list + "*,@forward" + toWebhook:                  "error: WEBHOOK_TOPICS: must not include @forward",
		list + "*" + toWebhook + toBroker:                "error: WEBHOOK_TOPICS: must not overlap OUTBOX_BROKER_TOPICS",
		list + "order.* REQUEST_EVENTS=true" + toWebhook: "error: WEBHOOK_TOPICS: must include request.finished",
		list + "@application" + toWebhook:                "leaves out events about jobs",
		list + "notification.failed" + toWebhook:         "leaves out events about jobs",
	} {
		got := said(RoleWorker, mistake)
		assert.Contains(t, got, want, mistake)
		assert.NotContains(t, got, "canary", mistake)
	}
}
