package settings

import (
	"fmt"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
)

const withEncryptionKey = " ENCRYPTION_KEYS=AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA="

func TestWebhookTopicsAreAListForTheAPI(t *testing.T) {
	t.Parallel()
	s, err := Load([]string{"TENANT_WEBHOOK_TOPICS=invoice.paid, @notifyq"}, Options{Role: RoleAPI, Dev: true})
	require.NoError(t, err)
	assert.Equal(t, []string{"invoice.paid", "@notifyq"}, s.TenantWebhookTopics)

	const list = "TENANT_WEBHOOK_TOPICS="
	for mistake, want := range map[string]string{
		list + "invoice.paid":                            "ENCRYPTION_KEYS: is required with TENANT_WEBHOOK_TOPICS",
		list + "a,invoice.*" + withEncryptionKey:         "entry 2 must name one topic",
		list + "a,,b" + withEncryptionKey:                "entry 2 must have 1 to 255 letters",
		list + "a,notification.sent" + withEncryptionKey: "add @notifyq to offer notifyq's",
	} {
		assert.Contains(t, said(RoleAPI, mistake), want)
	}

	assert.Contains(t, said(RoleWorker, list+"invoice.paid"), "TENANT_WEBHOOK_TOPICS belongs on notifyq-api")
}

func TestHeaderTemplatesAreCheckedAndCompared(t *testing.T) {
	t.Parallel()
	const headers = "PROVIDER=mock TENANT_WEBHOOK_HEADERS="
	assert.Contains(t, said(RoleWorker, headers+"A:b"), "ENCRYPTION_KEYS: is required with TENANT_WEBHOOK_HEADERS")
	assert.Contains(t, said(RoleWorker, headers+"A:{{.Sekret}}"+withEncryptionKey), "TENANT_WEBHOOK_HEADERS: line 1 must use only the fields")
	assert.Contains(t, said(RoleAPI, headers+"A:b"+withEncryptionKey), "TENANT_WEBHOOK_HEADERS")

	compared := func(templates string) []notifyq.Setting {
		return Settings{TenantWebhookHeaders: templates}.Compared(RoleWorker)
	}
	first := compared("A: canary")
	assert.NotEqual(t, first, compared("A: other"))
	assert.NotContains(t, fmt.Sprint(first), "canary")
}

func TestTenantWebhooksNeedNoProvider(t *testing.T) {
	t.Parallel()
	load := func(o Options, fields string) (Settings, error) {
		return Load(append(strings.Fields(fields+withEncryptionKey), databaseEnv), o)
	}

	worker := Options{Role: RoleWorker}
	s, err := load(worker, "RETENTION_DAYS=90 AWS_REGION=eu-central-1")
	require.NoError(t, err)
	assert.True(t, s.WebhooksOnly)
	assert.Empty(t, s.Provider)
	assert.Empty(t, s.Warnings)
	assert.Equal(t, []notifyq.Setting{{Name: "BLOCK_CIDRS"}}, s.Compared(RoleWorker))

	s, err = load(worker, toBroker)
	require.NoError(t, err)
	assert.True(t, s.WebhooksOnly)
	assert.Empty(t, s.Warnings)

	s, err = load(worker, "RETENTION_DAYS=90 AUDIT_RETENTION_DAYS=90"+toBroker)
	require.NoError(t, err)
	assert.Zero(t, s.RetentionDays)
	assert.Zero(t, s.AuditRetentionDays)

	for _, fields := range []string{"PROVIDER=mock", "CHANNELS=SMS PROVIDER_SMS=mock", "PROVIDER=mock" + toBroker} {
		s, err = load(worker, fields)
		require.NoError(t, err, fields)
		assert.False(t, s.WebhooksOnly, fields)
	}

	forgotten := []string{
		"SMTP_URL=smtp://localhost", "SENDGRID_API_KEY=x", "RATE_LIMIT_MAX=1", "USERS=true", "PROVIDER_SMS_CONCURRENCY=1",
		"REQUEST_EVENTS=true",
	}
	for _, fields := range forgotten {
		_, err = load(worker, fields)
		require.ErrorContains(t, err, "PROVIDER: is required", fields)
	}

	_, err = load(Options{Role: RoleWorker, Channel: "EMAIL"}, "")
	require.ErrorContains(t, err, "PROVIDER: is required", "send-test must not fall back to the mock")
}
