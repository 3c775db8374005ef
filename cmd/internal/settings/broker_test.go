package settings

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/internal/base/topics"
)

const (
	toBroker  = " OUTBOX_BROKER_URL=nats://u:canary@127.0.0.1:1"
	toWebhook = " WEBHOOK_URL=https://h.example WEBHOOK_SECRET=" + secret
)

func TestBrokerAndWebhookDivideTheTopics(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		environ, broker, webhook string
		jobEvents                bool
	}{
		{"NATS_URL=nats://127.0.0.1:1", "", "@notifyq", false},
		{toBroker, "@application", "*,-@application", false},
		{"OUTBOX_BROKER_TOPICS=@application", "@application", "*,-@application", false},
		{"OUTBOX_BROKER_TOPICS=order.*,-order.viewed" + toBroker, "order.*,-order.viewed", "*,-order.*,order.viewed", false},
		{"OUTBOX_BROKER_TOPICS=order.*,", "order.*,", "*,-order.*", false},
		{"OUTBOX_BROKER_TOPICS=notification.failed" + toBroker, "notification.failed", "*,-notification.failed", true},
	} {
		s, _ := loadFields(t, RoleWorker, c.environ+toWebhook)
		assert.Equal(t, c.broker, s.BrokerTopics, c.environ)
		assert.Equal(t, c.webhook, s.WebhookTopics(), c.environ)
		assert.Equal(t, c.jobEvents, s.BrokerTakesJobEvents(), c.environ)
		assert.Empty(t, s.Warnings, c.environ)
		assert.NotRegexp(t, "canary|nats:", s.String(), c.environ)
	}
}

func TestBrokerTopicsCanSpanLines(t *testing.T) {
	t.Parallel()
	s, err := Load([]string{databaseEnv, "PROVIDER=mock", "OUTBOX_BROKER_TOPICS=order.*,\r\n\t-order.viewed\n"}, Options{Role: RoleWorker})
	require.NoError(t, err)
	assert.Equal(t, "*,-order.*,order.viewed", s.WebhookTopics())
}

func TestLongestBrokerTopicsLeaveTheWebhookAValidFilter(t *testing.T) {
	t.Parallel()
	s, _ := loadFields(t, RoleWorker, "OUTBOX_BROKER_TOPICS=aa"+strings.Repeat(",a", maxTopicsBytes/2-1))
	_, err := topics.Parse(s.WebhookTopics())
	require.NoError(t, err)
}

func TestBrokerNeedsNoProvider(t *testing.T) {
	t.Parallel()
	load := func(o Options, fields string) (Settings, error) {
		return Load(append(strings.Fields(fields), databaseEnv), o)
	}

	worker := Options{Role: RoleWorker}
	s, err := load(worker, "OUTBOX_BROKER_URL_FILE="+secretFile(t, "kafka://127.0.0.1:1\n"))
	require.NoError(t, err)
	assert.True(t, s.OutboxOnly)
	assert.Empty(t, s.Provider)
	assert.Empty(t, s.Warnings)

	s, err = load(worker, "SMTP_URL=smtp://localhost RETENTION_DAYS=7 EVENT_RETENTION_DAYS=7 USERS=false"+toBroker)
	require.NoError(t, err)
	assert.Equal(t, []string{"without PROVIDER, this worker sends no notifications, and ignores SMTP_URL, RETENTION_DAYS"}, s.Warnings)

	s, err = load(worker, "CHANNELS=SMS PROVIDER_SMS=mock"+toBroker)
	require.NoError(t, err)
	assert.False(t, s.OutboxOnly)

	_, err = load(worker, "OUTBOX_BROKER_URL=canary")
	require.ErrorContains(t, err, "OUTBOX_BROKER_URL: must begin with nats://")
	assert.NotRegexp(t, "canary|PROVIDER", err.Error())

	for _, fields := range []string{"NATS_URL=nats://127.0.0.1:1", "OUTBOX_BROKER_TOPICS=*", "PROVIDER_SMS_CONCURRENCY=1" + toBroker} {
		_, err = load(worker, fields)
		require.ErrorContains(t, err, "PROVIDER: is required", fields)
	}

	_, err = load(Options{Role: RoleWorker, Channel: "EMAIL"}, toBroker)
	require.ErrorContains(t, err, "PROVIDER: is required", "send-test must not fall back to the mock")

	s, err = load(Options{Role: RoleAPI, Dev: true}, toBroker)
	require.NoError(t, err)
	assert.Empty(t, s.BrokerURL)
	assert.Equal(t, "*,-@application", s.WebhookTopics())
	assert.Contains(t, strings.Join(s.Warnings, ""), "-dev ignores OUTBOX_BROKER_URL")
}

func TestAWSBrokerRefusesForwarding(t *testing.T) {
	t.Parallel()
	const refusal = "error: OUTBOX_BROKER_TOPICS: must not include @forward"
	for _, scheme := range []string{"sqs", "sns"} {
		toAWS := " OUTBOX_BROKER_URL=" + scheme + "://eu-central-1/123456789012/events"
		for _, list := range []string{"@forward", "*,@forward", "notifyq.forward.*", "order.*,notifyq.forward.eu", "@forward,-notifyq.forward.eu"} {
			assert.Contains(t, said(RoleWorker, "OUTBOX_BROKER_TOPICS="+list+toAWS), refusal, list)
			assert.Contains(t, said(RoleWorker, "OUTBOX_BROKER_TOPICS="+list+toAWS+toWebhook), refusal, list)
			assert.NotContains(t, said(RoleWorker, "OUTBOX_BROKER_TOPICS="+list+toBroker), refusal, list)
		}
		for _, list := range []string{"", "*", "*,-@forward", "@notifyq", "notifyq.*"} {
			assert.Empty(t, said(RoleWorker, "OUTBOX_BROKER_TOPICS="+list+toAWS), list)
		}
	}
}

func TestMistakesWithABrokerNameTheRemedy(t *testing.T) {
	t.Parallel()
	const list = "OUTBOX_BROKER_TOPICS="
	keys := " ENCRYPTION_KEYS=" + strings.Repeat("A", 43) + "="
	for mistake, want := range map[string]string{
		"OUTBOX_BROKER_URL=redis://u:canary@h":                  "error: OUTBOX_BROKER_URL: must begin with",
		"OUTBOX_BROKER_URL=nats://" + strings.Repeat("x", 8192): "error: OUTBOX_BROKER_URL: must be at most 8192 bytes",
		"OUTBOX_URL=x":                                "did you mean OUTBOX_BROKER_URL?",
		"OUTBOX_TOPICS=x":                             "did you mean OUTBOX_BROKER_TOPICS?",
		list + "order.>":                              "error: OUTBOX_BROKER_TOPICS: must use * as the wildcard",
		list + "nats://u:canary*x@h":                  "belongs in OUTBOX_BROKER_URL",
		list + ",,":                                   "error: OUTBOX_BROKER_TOPICS: must list at least one topic",
		list + `order\..*` + toBroker:                 "is not read as a regular expression",
		list + "^order" + toWebhook:                   "is not read as a regular expression",
		list + "(a|b)":                                "is not read as a regular expression",
		list + "order.paid,-order.*":                  "must not exclude every topic",
		list + strings.Repeat("x", 2049):              "must be at most 2048 bytes",
		list + "order.*":                              "is ignored because neither",
		list + "*" + toBroker + toWebhook:             "WEBHOOK_URL receives no events",
		list + "notification.sent" + toBroker:         "add notification.*",
		list + "supp*" + toBroker:                     "AUTO_SUPPRESS writes suppression.added only",
		"REQUEST_EVENTS=true" + toBroker:              "error: REQUEST_EVENTS: requires",
		list + "request.* REQUEST_EVENTS=true" + keys: "error: OUTBOX_BROKER_TOPICS: must include notification.*",
	} {
		got := said(RoleWorker, mistake)
		assert.Contains(t, got, want, mistake)
		assert.NotContains(t, got, "canary", mistake)
	}

	assert.Empty(t, said(RoleWorker, list+"request.* REQUEST_EVENTS=true"+toBroker))
	assert.Empty(t, said(RoleWorker, list+"@notifyq"))
	assert.Contains(t, said(RoleAPI, toBroker), "OUTBOX_BROKER_URL belongs on notifyq-worker")
}
