package main

import (
	"context"
	"encoding/json"
	"net/netip"
	"os"
	"path/filepath"

	"github.com/jackc/pgx/v5"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/store/schema"
	"github.com/notifyq/notifyq/publishers/webhook"
	"github.com/notifyq/notifyq/templates"
	"github.com/notifyq/notifyq/users"
)

// fillCopy replaces the schema with a held copy, which also has users' choices and custom endpoints. It is a fixture of its own,
// because a copy would hold back all of the other one's work.
func (m *maker) fillCopy() {
	_, err := m.pool.Exec(context.Background(), "drop schema "+schema.Default+" cascade")
	check(err)
	m.run("notifyq-api", "migrate", "up")
	m.open("copy", lastWrite)

	dir, err := os.MkdirTemp("", "templates")
	check(err)
	defer os.RemoveAll(dir)
	c := m.newChoices(dir)
	c.declare()

	start := func() *process {
		return m.start("notifyq-worker", "CHANNELS=EMAIL,SMS", "PUBLIC_URL="+publicURL, "USERS=true", "TEMPLATES_DIR="+dir,
			"ENCRYPTION_KEYS="+m.kept.EncryptionKey, "TENANT_WEBHOOK_ALLOW_CIDRS=127.0.0.0/8", "WEBHOOK_SECRET=",
			"PROVIDER_TIMEOUT_MS=30000", "JOB_VISIBILITY_TIMEOUT_SECONDS=60")
	}

	worker := start()
	c.ownChoices()
	c.removals()
	c.imports()
	c.addressEntries()
	c.customEndpoints()
	m.until("not exists (select from notice_requests where outcome is distinct from 'unreached') and not exists (select from notification_queue)")
	worker.stop()

	c.leaveWorkForCopy()
	_, err = m.pool.Exec(c.ctx, "update database_origins set table_oid = 0") // as a restore leaves it: the OIDs are another database's
	check(err)

	worker = start()
	m.until(`exists (select from notification_queue where next_attempt_at = 'infinity')
		and exists (select from notice_requests where next_attempt_at = 'infinity')
		and exists (select from webhook_deliveries where next_attempt_at = 'infinity')`)
	worker.stop()

	c.leaveSignUps()
}

func (m *maker) newChoices(templateDir string) *choices {
	sender, err := webhook.NewSender(webhook.SenderConfig{AllowCIDRs: []netip.Prefix{netip.MustParsePrefix("127.0.0.0/8")}})
	check(err)
	client, err := notifyq.NewClient(m.pool, notifyq.ClientConfig{
		RestoreEvents: true,
		TenantWebhooks: &notifyq.TenantWebhooks{
			Topics:         []string{paid, overdue},
			EncryptionKeys: []string{m.kept.EncryptionKey},
			Sender:         sender,
		},
	})
	check(err)

	check(os.Mkdir(filepath.Join(templateDir, "mention"), 0o755))
	for _, name := range []string{"mention/email.tmpl", "mention/sms.tmpl"} {
		check(os.WriteFile(filepath.Join(templateDir, name), []byte(templateFiles[name]), 0o644))
	}
	set, err := templates.New(templates.Config{FS: os.DirFS(templateDir)})
	check(err)
	people, err := users.New(m.pool, client, users.Config{Templates: set, URL: publicURL})
	check(err)

	return &choices{maker: m, ctx: context.Background(), client: client, people: people}
}

// customEndpoints lets the running worker deliver to one endpoint with headers, and fail at another.
func (c *choices) customEndpoints() {
	for name, settings := range map[string]notifyq.WebhookSettings{
		"good": {
			Events:  []string{paid},
			Headers: map[string]string{"X-Api-Key": "key-of-good"},
		},
		"refusing": {
			Events:  []string{overdue},
			Secret:  "the plain secret of an earlier system",
			Headers: map[string]string{"X-Api-Key": "key-of-refusing"},
			Body:    notifyq.WebhookBodyData,
		},
	} {
		settings.URL = c.mocks.url + "/" + name
		_, _, err := c.client.ForTenant(billedTenant).WebhookEndpoints().Create(c.ctx, name, settings, operator)
		check(err)
	}

	c.sendEvent(paid, `{"name":"delivered"}`)
	c.sendEvent(overdue, `{"name":"retrying"}`)
	c.until("(select count(*) from webhook_deliveries where attempts is not null) = 2")
}

func (c *choices) sendEvent(topic, data string) {
	check(pgx.BeginFunc(c.ctx, c.pool, func(tx pgx.Tx) error {
		e := notifyq.WebhookEvent{Topic: topic, Data: json.RawMessage(data)}
		_, _, err := c.client.ForTenant(billedTenant).WebhookEndpoints().SendTx(c.ctx, tx, e)
		return err
	}))
}

// leaveWorkForCopy stores a job, a sign-up and an event, which the copy then holds back.
func (c *choices) leaveWorkForCopy() {
	_, err := c.client.Schedule(c.ctx, withDefaults("held-job", request{}))
	check(err)
	c.signUp("held-sign-up", off("news", sms))
	c.sendEvent(paid, `{"name":"held"}`)
}
