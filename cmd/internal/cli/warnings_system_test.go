package cli

import (
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/httpapi"
	"github.com/notifyq/notifyq/internal/test/dbtest"
	testlevel "github.com/notifyq/notifyq/internal/test/level"
)

func TestSystemActionsThatMissTheirTargetWarn(t *testing.T) {
	testlevel.Slow(t)
	t.Parallel()
	l := newLive(t)
	require.Empty(t, l.run(t, "suppressions", "add", "bob@example.com", "-channel", "EMAIL", "-reason", "r").err, "nobody uses tenants")
	for _, tenant := range []string{"acme", "BigCorp", "bolt", "Bolt"} {
		_, err := l.client.ForTenant(tenant).Schedule(t.Context(), notifyq.Notification{
			IdempotencyKey: "k", Group: "spring", Category: tenant + "-news", Channel: notifyq.ChannelEmail, Recipient: "ann@example.com", Payload: []byte(`{}`),
		})
		require.NoError(t, err)
	}
	require.NoError(t, l.client.Policies().Set(t.Context(), "offers", notifyq.Policy{Essential: true}, notifyq.Operation{Actor: "ann"}))
	const acme = `No job has the tenant "Acme", so this affects no existing job. Did you mean "acme"?`
	for _, c := range []struct {
		line, warning string
		code          int
	}{
		{"limits pause Acme", acme, exitDone},
		{"limits set Acme -rate 1", acme, exitDone},
		{"limits pause bigcorp", `Did you mean "BigCorp"?`, exitDone},
		{"limits pause acne", `Did you mean "acme"?`, exitDone},
		{"limits pause zeta", `No job has the tenant "zeta"`, exitDone},
		{"limits pause Bolt", `but not "bolt"`, exitDone},
		{"limits pause acme", "", exitDone},
		{"suppressions add ann@example.com -channel EMAIL -no-tenant", "", exitDone},
		{"suppressions add ann@example.com -channel EMAIL -tenant Acme", acme, exitDone},
		{"suppressions add ann@example.com -channel EMAIL -all-tenants", "", exitDone},
		{"cancel -key k", "only jobs without a tenant were searched", exitNotFound},
		{"cancel -key k -tenant Acme", acme, exitNotFound},
		{"cancel -tenant Acme -dry-run", acme, exitDone},
		{"cancel -group g -no-tenant -dry-run", "", exitDone},
		{"cancel -group Spring -tenant acme -dry-run", `Did you mean "spring"?`, exitDone},
		{"cancel -group spring -tenant acme -category none -dry-run", "", exitDone},
		{"cancel -category Acme-News -dry-run", `Category names are case-sensitive. Did you mean "acme-news"?`, exitDone},
		{"cancel -category Acme-News -tenant BigCorp -dry-run", "", exitDone},
		{"cancel -category acme-news -dry-run", "", exitDone},
		{"cancel -category Offers -dry-run", `Did you mean "offers"?`, exitDone},
		{"cancel -category offers -dry-run", "", exitDone},
		{"erase ann@example.com -tenant Acme -dry-run", acme, exitDone},
		{"redrive -tenant Acme -dry-run", acme, exitDone},
		{"policies delete news -tenant Acme", acme, exitNotFound},
		{"policies set acme-news -policy {}", "", exitDone},
		{"policies set acme-new -policy {} -tenant acme", `No recent job has the category "acme-new". Did you mean "acme-news"?`, exitDone},
		{"policies set login -policy {}", "applies only to jobs with this category", exitDone},
		{"webhooks create a -to https://example.test/a -no-tenant", "", exitDone},
		{"webhooks create a -to https://example.test/a -tenant acme", "", exitDone},
		{"senders set Acme a.example", acme, exitDone},
		{"senders set fresh a.example", "", exitDone},
		{"pause EMIAL", `No worker serves the channel "EMIAL". Did you mean "EMAIL"?`, exitDone},
	} {
		got := l.run(t, append(strings.Fields(c.line), "-reason", "r")...)
		require.Equal(t, c.code, got.code, "%s: %s", c.line, got.err)
		require.Contains(t, got.err, c.warning, c.line)
		require.Equal(t, min(len(c.warning), 1), strings.Count(got.err, "Warning: "), "%s: %s", c.line, got.err)
	}
	for tenant, want := range map[string]string{"Acme": acme, "new": ""} {
		ctx, warnings := l.client.WithWarnings(t.Context())
		_, _, err := l.client.TenantKeys().Create(ctx, tenant, "key-"+strings.ToLower(tenant), []string{"read"}, 0, notifyq.Operation{Actor: "ann"})
		require.NoError(t, err)
		require.Equal(t, want, warnings())
	}
	require.Contains(t, l.run(t, "list", "-group", "spring").err, "covers only jobs without a tenant")
	require.Contains(t, l.run(t, "list", "-group", "Spring", "-tenant", "acme").err, `Did you mean "spring"?`)
	require.NotContains(t, l.run(t, "list", "-group", "spring", "-tenant", "acme", "-status", "SENT").err, "Warning")
	require.Contains(t, l.ok(t, "limits", "pause", "Acme", "-reason", "r", "-o", "json"), `"warning":"No job has`)
}

func TestSystemCancellingAMisspelledChannelSparesTheCorrectOne(t *testing.T) {
	testlevel.Slow(t)
	t.Parallel()
	l := newLive(t)
	api, err := httpapi.New(httpapi.Config{
		Client: l.client, Channels: []notifyq.Channel{"EMAIL"}, Logger: slog.New(slog.DiscardHandler), Timeout: time.Minute,
		Authenticate: func(*http.Request) (httpapi.Identity, error) {
			return httpapi.Identity{Actor: "ann", AllTenants: true, Scopes: []httpapi.Scope{httpapi.ScopeRead, httpapi.ScopeOperate}}, nil
		},
	})
	require.NoError(t, err)
	l.Server = httptest.NewServer(api)
	t.Cleanup(l.Close)

	// This client stands for one that stored the job before any worker ran.
	lenient, err := notifyq.NewClient(l.db.Pool, dbtest.WithMargins(notifyq.ClientConfig{Schema: l.db.Schema, Channels: []notifyq.Channel{"email"}}))
	require.NoError(t, err)
	schedule := func(channel notifyq.Channel) {
		_, err := lenient.Schedule(t.Context(), notifyq.Notification{
			IdempotencyKey: string(channel), Channel: channel, Recipient: "ann@example.com", Payload: []byte(`{}`),
		})
		require.NoError(t, err)
	}
	schedule("EMAIL")
	schedule("email")
	got := l.run(t, "cancel", "-channel", "email", "-yes", "-reason", "r")
	require.Equal(t, exitUsage, got.code)
	require.Contains(t, got.err, "matches two channels")

	l.ok(t, "cancel", "-key", "email", "-reason", "r")
	require.Contains(t, l.ok(t, "cancel", "-channel", "email", "-yes", "-reason", "r"), "1 job cancelled")
}

func TestSystemCancellationNamesTheRequestsThatWait(t *testing.T) {
	testlevel.Slow(t)
	t.Parallel()
	l := newLive(t)
	_, err := l.db.Pool.Exec(t.Context(), strings.ReplaceAll(`
		insert into @user_categories (name, definition) values ('news', '{"Via": [{"Channel": "EMAIL"}]}');
		select @notify_json('{"idempotencyKey": "k", "category": "news", "to": ["ann"], "group": "sale"}')`, "@", l.db.Schema+"."))
	require.NoError(t, err)

	for _, line := range []string{"cancel -category news -dry-run", "cancel -group sale -no-tenant -reason r", "group show sale"} {
		got := l.run(t, append(strings.Fields(line), "-o", "json")...)
		require.Regexp(t, `"waitingRequests": ?1`, got.out, "%s: %s", line, got.err)
		require.Contains(t, got.err, "1 request of notify_json still waits.", line)
	}

	require.Equal(t, exitDone, l.run(t, "group", "cancel", "sale", "-yes", "-reason", "r").code)
	require.NotContains(t, l.run(t, "cancel", "-category", "news", "-dry-run").err, "notify_json")
}
