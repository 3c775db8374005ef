package integration

import (
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"os/exec"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/publishers/webhook"
)

// useEveryFeature acts as the tenant "dune". Its addresses and texts contain "secret", and the names that it chooses end in
// "-name".
func (b *bundle) useEveryFeature() {
	t, ctx := b.t, b.t.Context()
	receiver := httptest.NewServer(http.NotFoundHandler())
	defer receiver.Close()
	sender, err := webhook.NewSender(webhook.SenderConfig{AllowCIDRs: []netip.Prefix{netip.MustParsePrefix("127.0.0.1/32")}})
	require.NoError(t, err)
	hooks := &notifyq.TenantWebhooks{EncryptionKeys: []string{encryptionKey("a")}, Sender: sender}
	b.client = b.newClient(b.Pool, notifyq.ClientConfig{ReportEvents: true, TenantWebhooks: hooks})
	dune := b.client.ForTenant("dune")
	_, _, keyErr := b.client.TenantKeys().Create(ctx, "dune", "key-name", []string{"read"}, 0, operator)
	_, _, hookErr := dune.WebhookEndpoints().Create(ctx, "endpoint-name", notifyq.WebhookSettings{URL: receiver.URL + "/secret"}, operator)
	require.NoError(t, errors.Join(keyErr, hookErr,
		errorOf(b.client.TenantSenders().Set(ctx, "dune", []string{"secret.example.test"}, operator)),
		errorOf(dune.StoreContent(ctx, "secret content")),
		dune.Policies().Set(ctx, "category-name", notifyq.Policy{Unsubscribe: true}, operator),
		errorOf(dune.Suppressions().Add(ctx, notifyq.Suppression{Channel: "EMAIL", Address: "secret@example.test"}, operator)),
	))
	b.limitTenant("dune", notifyq.TenantLimits{RatePerSecond: 1000, Backlog: 100, CountCopies: true, Quotas: map[notifyq.Channel]notifyq.Quota{"EMAIL": {Daily: 100}}})
	job := func(name string, edit func(*notifyq.Notification)) notifyq.Scheduled {
		n := notifyq.Notification{
			Tenant: "dune", IdempotencyKey: "secret-" + name, Channel: "EMAIL", Recipient: "secret-" + name + "@example.test",
			Group: "group-name", Category: "category-name", Payload: []byte(`{"subject":"secret","text":"secret","bcc":"secret-copy@example.test"}`),
		}
		if edit != nil {
			edit(&n)
		}
		return b.scheduled(n)
	}
	bounced := job("bounced", nil).ID
	complained := job("complained", nil).ID
	failed := job("failed", nil).ID
	large := job("large", func(n *notifyq.Notification) {
		n.Payload = fmt.Appendf(nil, `{"text":%q}`, strings.Repeat("secret", 20_000))
	}).ID
	sensitive := job("code", func(n *notifyq.Notification) { n.Sensitive = true }).ID
	job("digest", func(n *notifyq.Notification) { n.Digest = &notifyq.Digest{Key: "secret", Window: time.Hour} })
	job("fallback", func(n *notifyq.Notification) {
		n.Delay, n.Fallback = time.Hour, &notifyq.Fallback{Channel: "SMS", Recipient: "+491710000007", Payload: []byte(`{"body":"secret"}`)}
	})
	cancelled := job("cancelled", func(n *notifyq.Notification) { n.Delay = time.Hour }).ID

	cfg := b.config(provider(func(d notifyq.Delivery) error {
		if strings.Contains(d.Recipient, "failed") {
			return notifyq.Permanent(errors.New("no mailbox " + d.Recipient))
		}
		return nil
	}))
	cfg.UnsubscribeURL = "https://shop.example/u"
	worker := b.start(cfg)
	for _, id := range []uuid.UUID{bounced, complained, large, sensitive} {
		b.await(id, notifyq.StatusSent)
	}
	b.await(failed, notifyq.StatusFailed)
	require.NoError(t, worker.stop())
	b.recordReports(reportAbout(bounced, notifyq.ReportBounced, "secret-copy@example.test"), reportOf(complained, notifyq.ReportComplained))
	require.NoError(t, errors.Join(
		errorOf(dune.Reveal(ctx, bounced, operator)),
		errorOf(dune.Cancel(ctx, cancelled, operator)),
		errorOf(dune.StartRedrive(ctx, notifyq.StartRedriveParams{Status: notifyq.StatusFailed, ErrorContains: "secret", Operation: operator})),
		errorOf(dune.Erase(ctx, notifyq.EraseParams{Recipient: "secret-code@example.test"})),
		dune.Group("group-name").Pause(ctx, operator),
		dune.RecordReportAuth(ctx, "ses", false),
	))
}

// dump returns the rows that pg_dump writes, by table.
func (b *bundle) dump() map[string]string {
	output, err := exec.CommandContext(b.t.Context(), "pg_dump", "--data-only", "--schema", b.Schema, b.URL).CombinedOutput()
	if errors.Is(err, exec.ErrNotFound) || strings.Contains(string(output), "server version mismatch") {
		b.t.Skip("pg_dump is missing or older than the server")
	}
	require.NoError(b.t, err, "%s", output)
	tables := map[string]string{}
	for _, section := range strings.Split(string(output), "\nCOPY "+b.Schema+".")[1:] {
		table, _, _ := strings.Cut(section, " ")
		_, rows, _ := strings.Cut(section, "FROM stdin;")
		tables[table], _, _ = strings.Cut(rows, "\n\\.\n")
	}
	return tables
}

// tablesWith also finds text in bytea columns.
func tablesWith(dump map[string]string, text string) (tables []string) {
	for table, rows := range dump {
		if strings.Contains(rows, text) || strings.Contains(rows, fmt.Sprintf("%x", text)) {
			tables = append(tables, table)
		}
	}
	slices.Sort(tables)
	return tables
}

// The guide on purging lists the same tables.
func TestSystemDumpAfterAPurgeHasNoAddressOrText(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	b.useEveryFeature()
	require.Subset(t, tablesWith(b.dump(), "secret"), []string{"contents", "delivery_reports", "notifications", "suppressions", "webhook_deliveries"})
	require.NoError(t, errorOf(b.client.PurgeTenant(t.Context(), "dune", operator)))
	require.NoError(t, b.continuePurge("dune"))

	dump := b.dump()
	require.Empty(t, tablesWith(dump, "secret"))
	require.Empty(t, tablesWith(dump, "491710000007"))
	require.Equal(t, []string{"api_keys", "job_owners", "operations", "suppressions", "tenant_limits", "tenant_purges", "tenant_rates"},
		slices.DeleteFunc(tablesWith(dump, "dune"), func(table string) bool { return strings.HasPrefix(table, "tenant_usage") }))
	for name, tables := range map[string][]string{
		"key-name": {"api_keys", "operations"}, "endpoint-name": {"operations"}, "group-name": {"operations"},
		"category-name": {"job_owners", "operations", "suppressions"},
	} {
		require.Equal(t, tables, tablesWith(dump, name), name)
	}
}
