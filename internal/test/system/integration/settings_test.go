package integration

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/notifyqtest"
	"github.com/notifyq/notifyq/publishers/webhook"
)

// awaitProblems waits until the texts of the operator's problems, one on each line, match a pattern entirely.
func (b *bundle) awaitProblems(pattern string) {
	b.t.Helper()
	require.EventuallyWithT(b.t, func(t *assert.CollectT) {
		h, err := b.client.Health(b.t.Context(), notifyq.HealthParams{Timeout: patience})
		require.NoError(t, err)
		var texts []string
		for _, p := range h.Problems {
			texts = append(texts, p.Text)
		}
		require.Regexp(t, "^"+pattern+"$", strings.Join(texts, "\n"))
	}, patience, poll)
}

// named returns the configuration of a worker for one channel.
func (b *bundle) named(id string, channel notifyq.Channel) notifyq.WorkerConfig {
	provider := &notifyqtest.Provider{}
	cfg := b.config(provider)
	cfg.ID, cfg.Providers = id, map[notifyq.Channel]notifyq.ProviderConfig{channel: {Provider: provider}}
	return cfg
}

func TestHealthNamesWorkersWhoseSettingsDiffer(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	odd := func(cfg notifyq.WorkerConfig) notifyq.WorkerConfig {
		cfg.DisableAutoSuppress, cfg.UnsubscribeURL = true, "https://example.test/unsubscribe"
		cfg.RateLimits = []notifyq.RateLimit{{Max: 1, Window: time.Hour}}
		cfg.Settings = []notifyq.Setting{{Name: "senders", Channel: "EMAIL", Value: "canary.example"}}
		return cfg
	}
	first, other := b.named("w1", "EMAIL"), odd(b.named("sms", "SMS"))
	first.Settings, first.Retention = []notifyq.Setting{{Name: "senders", Channel: "EMAIL"}}, time.Hour
	other.Settings, other.Concurrency = nil, 1
	b.start(first)
	b.start(other)
	require.Eventually(t, func() bool { return b.count("@workers") == 2 }, patience, poll)
	b.health(b.client)

	second := odd(b.named("w2", "EMAIL"))
	second.RecordEvents, second.Retention = !first.RecordEvents, 2*time.Hour
	w := b.start(second)
	b.awaitProblems(`AUTO_SUPPRESS .*: set on worker w2; not set on worker w1.\nPUBLIC_URL .*\nRATE_LIMIT_MAX.*\n` +
		`RETENTION_DAYS .*: one value on worker w1; another on worker w2.\nWEBHOOK_URL .*w2.*\nsenders .*`)
	b.health(b.client.ForTenant("acme"))
	require.Zero(t, b.count("@workers where settings::text ~ 'canary|example'"))
	require.NoError(t, w.stop())
	b.health(b.client)
}

func TestHealthComparesTheAPIWithWorkers(t *testing.T) {
	t.Parallel()
	h := newHookFixture(t)
	h.worker(func(c *notifyq.WorkerConfig) {
		c.ID, c.TenantWebhooks.EncryptionKeys = "w", []string{encryptionKey("b")}
	})
	h.awaitProblems(`ENCRYPTION_KEYS .*: worker w cannot decrypt the webhook secrets from the process that made this report.`)

	api := h.client
	h.client = h.newClient(h.Pool, notifyq.ClientConfig{})
	registered := h.startRun(func(ctx context.Context) error { return api.Register(ctx) })
	h.awaitProblems(`ENCRYPTION_KEYS .*: worker w cannot decrypt the webhook secrets from API \S+.`)
	workers, err := h.client.Workers(t.Context())
	require.NoError(t, err)
	require.Len(t, workers, 1, "the API is not a worker")
	require.NoError(t, registered.stop())
	h.health(h.client)

	h.exec(`insert into @processes select id, now(), now() - interval '1 minute', 'API', 'killed', '[{"name": "AUTO_SUPPRESS",
		"field": "AutoSuppress", "channel": "EMAIL", "fingerprints": ["0"]}]' from @workers`)
	h.health(h.client)
	h.startRun(func(ctx context.Context) error { return h.client.Register(ctx) })
	require.Eventually(t, func() bool { return h.count("@processes where name = 'killed'") == 0 }, patience, poll)

	requireInvalid(t, api.Register(t.Context(), notifyq.Setting{}), "Settings[0].Name")
	requireInvalid(t, api.Register(t.Context(), notifyq.Setting{Name: "a"}, notifyq.Setting{Name: "a", Value: "b"}), "Settings[1]")
	require.ErrorIs(t, api.ForTenant("acme").Register(t.Context()), notifyq.ErrInvalid)
}

func TestHealthComparesRelays(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	b.idleWorker()
	start := func(id, path string, secrets ...string) *runningRelay { // there are no events, so it connects to nothing
		p, err := webhook.New(webhook.Config{URL: "https://hooks.example.com/" + path, Secrets: secrets})
		require.NoError(t, err)
		return b.relay(p, func(cfg *notifyq.RelayConfig) { cfg.ID, cfg.Concurrency = id, 1 })
	}
	older, newer := encryptionKey("o"), encryptionKey("n")
	start("r1", "a", older)
	start("r2", "a", newer, "whsec_"+older)
	require.Eventually(t, func() bool { return b.count("@processes") == 2 }, patience, poll)
	b.health(b.client)

	odd := start("r3", "b", newer)
	b.awaitProblems(fmt.Sprintf(`WEBHOOK_SECRET .*\nWEBHOOK_URL .*: one value on %[1]s1, %[1]s2; another on %[1]s3.`, "relay r"))
	require.NoError(t, odd.stop())
	b.awaitProblems("")
}

func TestHealthComparesTheTopicsOfTenantWebhooks(t *testing.T) {
	t.Parallel()
	h := newHookFixture(t)
	h.worker()
	register := func(topics ...string) (stop func() error) {
		cfg := h.cfg
		cfg.Topics = topics
		api := h.newClient(h.Pool, notifyq.ClientConfig{TenantWebhooks: &cfg})
		return h.startRun(func(ctx context.Context) error { return api.Register(ctx) }).stop
	}

	register("invoice.paid", "note.added")
	register("note.added", "invoice.paid")
	require.Eventually(t, func() bool { return h.count("@processes where role = 'API'") == 2 }, patience, poll)
	h.awaitProblems("")

	stop := register("invoice.paid")
	h.awaitProblems(`TENANT_WEBHOOK_TOPICS .* differs between processes: one value on API .*; another on API .*`)
	h.health(h.client, "warning settings_differ")
	require.NoError(t, stop())
	h.awaitProblems("")
}
