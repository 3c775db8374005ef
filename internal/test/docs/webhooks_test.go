package docs_test

import (
	"context"
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/test/dbtest"
	"github.com/notifyq/notifyq/internal/test/level"
	"github.com/notifyq/notifyq/internal/test/webhooktest"
	"github.com/notifyq/notifyq/publishers/webhook"
)

// The snippets of docs/guides/webhooks.md.

func _(ctx context.Context, client *notifyq.Client, tx pgx.Tx) {
	id, deliveries, err := client.ForTenant("acme").WebhookEndpoints().SendTx(ctx, tx, notifyq.WebhookEvent{
		Topic: "invoice.paid",
		Data:  []byte(`{"invoiceId":"in_17"}`),
	})
	use(id, deliveries, err)
}

func _(slackMessage []byte) {
	event := notifyq.WebhookEvent{Topic: "invoice.paid", Data: slackMessage, Endpoints: []string{"slack"}}
	use(event)
}

func _(clientConfig *notifyq.ClientConfig, workerConfig *notifyq.WorkerConfig) {
	sender, err := webhook.NewSender(webhook.SenderConfig{})
	webhooks := &notifyq.TenantWebhooks{
		Topics:         []string{"invoice.paid", "invoice.voided"},
		EncryptionKeys: []string{os.Getenv("ENCRYPTION_KEYS")},
		Sender:         sender,
	}
	clientConfig.TenantWebhooks = webhooks
	workerConfig.TenantWebhooks = webhooks
	check(err)
}

func TestWebhookGuideGrantsAllowSendingButNotReading(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	ctx := t.Context()
	db := dbtest.New(t)

	webhooks := webhooktest.Config()
	webhooks.Topics = []string{"invoice.paid"}
	client, err := notifyq.NewClient(db.Pool, dbtest.WithMargins(notifyq.ClientConfig{Schema: db.Schema, TenantWebhooks: webhooks}))
	require.NoError(t, err)

	settings := notifyq.WebhookSettings{URL: "https://example.test/hooks", Events: []string{"invoice.*"}}
	_, _, err = client.ForTenant("acme").WebhookEndpoints().Create(ctx, "crm", settings, notifyq.Operation{})
	require.NoError(t, err)

	blocks := regexp.MustCompile("(?s)```sql\n(.*?)```").FindAllStringSubmatch(read(t, "docs/guides/webhooks.md"), -1)
	require.Len(t, blocks, 4)
	send := blocks[0][1]
	grants := blocks[1][1]
	localize := strings.NewReplacer("notifyq", db.Schema, "shop", "shop_"+uuid.NewString()[:8]).Replace

	// The rollback also removes the role.
	tx, err := db.Pool.Begin(ctx)
	require.NoError(t, err)
	defer func() { require.NoError(t, tx.Rollback(ctx)) }()

	_, err = tx.Exec(ctx, localize("create role shop;"+grants+"set local role shop"))
	require.NoError(t, err)

	var deliveries int
	require.NoError(t, tx.QueryRow(ctx, localize(send)).Scan(&deliveries))
	require.Equal(t, 1, deliveries)

	for sql, code := range map[string]string{
		blocks[2][1]: "42501",
		"select secret from notifyq.tenant_endpoints":                    "42501",
		"select previous_secret from notifyq.tenant_endpoints":           "42501",
		"select url from notifyq.tenant_endpoints":                       "42501",
		"select count(*) from notifyq.webhook_deliveries":                "42501",
		"select notifyq.send_webhook('acme', 'invoice.paid', '[1]')":     "22023",
		"select notifyq.send_webhook('acme', 'notification.sent', '{}')": "22023",
	} {
		err := pgx.BeginFunc(ctx, tx, func(savepoint pgx.Tx) error {
			_, err := savepoint.Exec(ctx, localize(sql))
			return err
		})

		var refusal *pgconn.PgError
		require.ErrorAs(t, err, &refusal, sql)
		require.Equal(t, code, refusal.Code, sql)
	}

	_, err = tx.Exec(ctx, localize(`select event_id, deliveries, error_code, error from notifyq.try_send_webhook('acme', 'invoice.paid', '[1]')`))
	require.NoError(t, err)

	_, err = tx.Exec(ctx, localize("reset role;"+blocks[3][1]+"set local role shop"))
	require.NoError(t, err)
	require.NoError(t, tx.QueryRow(ctx, localize(blocks[2][1])).Scan(&deliveries))
	require.Equal(t, 1, deliveries)
}
