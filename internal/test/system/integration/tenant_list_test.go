package integration

import (
	"fmt"
	"log/slog"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/store"
	"github.com/notifyq/notifyq/internal/test/dbtest"
)

// clientAfter returns a client of a new schema in which sql has run.
func clientAfter(t *testing.T, sql string) (*notifyq.Client, *dbtest.DB) {
	t.Helper()
	db := dbtest.New(t)
	client, err := notifyq.NewClient(db.Pool, dbtest.WithMargins(notifyq.ClientConfig{Schema: db.Schema, Logger: slog.New(slog.DiscardHandler)}))
	require.NoError(t, err)
	_, err = db.Pool.Exec(t.Context(), strings.ReplaceAll(sql, "@", db.Schema+"."))
	require.NoError(t, err)
	return client, db
}

func TestTenantsListsEveryActiveTenantOnce(t *testing.T) {
	t.Parallel()
	client, db := clientAfter(t, `
		insert into @tenant_usage (tenant, channel, sent, day)
		select tenant, 'SMS', sent, (now() at time zone 'UTC')::date - age
		  from (values ('billed', 5, 0), ('billed', 70, 40), ('former', 9, 40)) u (tenant, sent, age);
		insert into @tenant_usage_log (tenant, channel, sent, day) values ('billed', 'SMS', 2, (now() at time zone 'UTC')::date)`)
	var jobs []notifyq.Notification
	for i, tenant := range []string{"", "a", "a b", "a b", "a b", "a b", "a b", "über", "über"} {
		jobs = append(jobs, notifyq.Notification{Tenant: tenant, IdempotencyKey: fmt.Sprint(i), Channel: "EMAIL", Recipient: "u@example.test", Payload: []byte(`{}`)})
	}
	_, err := client.ScheduleMany(t.Context(), jobs)
	require.NoError(t, err)
	for _, tenant := range []string{"a", "limited"} {
		require.NoError(t, client.Limits().Set(t.Context(), tenant, notifyq.TenantLimits{Backlog: 9}, notifyq.Operation{}))
	}
	list := func(c *notifyq.Client, p notifyq.TenantParams) (all []string) {
		for more := true; more; more = p.Cursor != "" {
			var page []notifyq.TenantSummary
			page, p.Cursor, err = c.Tenants(t.Context(), p)
			require.NoError(t, err)
			for _, s := range page {
				all = append(all, fmt.Sprintf("%s %d/%d %d %d", s.Tenant, s.Backlog, s.Limits.Backlog, s.SentToday["SMS"], s.SentThisMonth["SMS"]))
			}
		}
		return all
	}
	want := []string{"a 1/9 0 0", "a b 5/0 0 0", "billed 0/0 7 7", "limited 0/9 0 0", "über 2/0 0 0"}
	for _, limit := range []int{0, 1, 2} {
		require.Equal(t, want, list(client, notifyq.TenantParams{Limit: limit}))
	}
	require.Equal(t, want[1:2], list(client.ForTenant("a b"), notifyq.TenantParams{}))
	require.Empty(t, list(client.ForTenant(""), notifyq.TenantParams{}))
	require.Empty(t, list(client, notifyq.TenantParams{Tenant: "former"}))
	_, _, err = client.ForTenant("a").Tenants(t.Context(), notifyq.TenantParams{Tenant: "billed"})
	require.ErrorIs(t, err, notifyq.ErrInvalid)

	for budget, large := range map[int]store.TenantBacklog{6: {Jobs: 5}, 4: {Jobs: 2, Capped: true}} {
		backlogs, err := store.New(db.Schema, store.Guards{}).TenantBacklogs(t.Context(), db.Pool, []string{"a", "a b", "über"}, budget)
		require.NoError(t, err)
		require.Equal(t, map[string]store.TenantBacklog{"a": {Jobs: 1}, "a b": large, "über": {Jobs: 2}}, backlogs)
	}
}

func TestAuditLogScansInBoundedPages(t *testing.T) {
	t.Parallel()
	client, _ := clientAfter(t, fmt.Sprintf(`
		insert into @operations (id, what, tenant, actor, reason) overriding system value
		select i, case when i <= 3 then 'rare' else 'usual' end, case i when 2 then 'acme' when 3 then '' end, 'ann', 'private'
		  from generate_series(1, %d) i`, store.AuditScan+2))
	page, next, err := client.AuditLog(t.Context(), notifyq.AuditParams{Action: "rare"})
	require.NoError(t, err)
	require.Len(t, page, 1, "the last entry of the scan")
	page, next, err = client.AuditLog(t.Context(), notifyq.AuditParams{Action: "rare", Actor: "ann", Cursor: next})
	require.NoError(t, err)
	require.Empty(t, next)
	require.Len(t, page, 2)
	require.Equal(t, notifyq.Operation{Actor: "ann", Reason: "private"}, page[0].Operation)
	require.True(t, page[1].AllTenants)

	page, next, err = client.AuditLog(t.Context(), notifyq.AuditParams{Actor: "bob"})
	require.NoError(t, err)
	require.Empty(t, page)
	require.NotEmpty(t, next)

	for _, tenant := range []string{"acme", ""} {
		page, next, err = client.ForTenant(tenant).AuditLog(t.Context(), notifyq.AuditParams{})
		require.NoError(t, err)
		require.Empty(t, next)
		require.Len(t, page, 1)
		require.Equal(t, notifyq.AuditEntry{At: page[0].At, Action: "rare", Tenant: tenant, Affected: 1}, page[0])
	}
}
