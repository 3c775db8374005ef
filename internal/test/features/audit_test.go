package features

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/stdlib"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/core"
	"github.com/notifyq/notifyq/internal/store"
	"github.com/notifyq/notifyq/notifyqtest"
)

// auditLines returns a client's audit log, oldest first. It reads pages of two entries.
func auditLines(t *testing.T, client *notifyq.Client) (lines []string) {
	t.Helper()
	p := notifyq.AuditParams{Limit: 2}
	for {
		page, next, err := client.AuditLog(t.Context(), p)
		require.NoError(t, err)
		for _, e := range page {
			lines = slices.Insert(lines, 0, fmt.Sprintf("%s %d %s", e.Action, e.Affected, e.Details))
		}

		if next == "" {
			return lines
		}
		p.Cursor = next
	}
}

func TestAuditLogHasOnlyChanges(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	ctx := t.Context()
	limits := notifyq.TenantLimits{Backlog: 500, Quotas: map[notifyq.Channel]notifyq.Quota{"EMAIL": {Daily: 9}}}
	group := f.client.ForTenant("acme").Group("spring")

	for _, act := range []func() error{
		func() error { return f.client.PauseChannel(ctx, "EMAIL", byOperator) },
		func() error { return f.client.ResumeChannel(ctx, "EMAIL", byOperator) },
		func() error { _, err := group.SetPaused(ctx, true, byOperator); return err },
		func() error { _, err := group.SetPaused(ctx, false, byOperator); return err },
		func() error { return f.client.Limits().Set(ctx, "acme", limits, byOperator) },
		func() error {
			return f.client.Limits().Set(ctx, "acme", notifyq.TenantLimits{Backlog: 100}, byOperator)
		},
		func() error {
			return f.client.Policies().Set(ctx, "news", notifyq.Policy{ExpireAfter: time.Hour}, byOperator)
		},
		func() error {
			return f.client.Policies().Set(ctx, "news", notifyq.Policy{ExpireAfter: time.Minute}, byOperator)
		},
	} {
		require.NoError(t, act())
		require.NoError(t, act())
	}

	require.Equal(t, []string{
		"pause 1 ",
		"resume 1 ",
		"pause_group 1 ",
		"resume_group 1 ",
		"set_limits 1 quotas.EMAIL.daily: none to 9; backlog: none to 500",
		"set_limits 1 quotas.EMAIL.daily: 9 to none; backlog: 500 to 100",
		"set_policy 1 expireAfter: none to 1h0m0s",
		"set_policy 1 expireAfter: 1h0m0s to 1m0s",
	}, auditLines(t, f.client))
	require.Empty(t, auditLines(t, f.client.ForTenant("bolt")))
}

func TestGroupActionsInASQLTxAreAudited(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	db := stdlib.OpenDBFromPool(f.pool)
	defer db.Close()

	tx, err := db.BeginTx(t.Context(), nil)
	require.NoError(t, err)
	defer tx.Rollback()

	group := f.client.ForTenant("acme").Group("spring")
	require.NoError(t, group.PauseSQLTx(t.Context(), tx, byOperator))
	require.NoError(t, group.PauseSQLTx(t.Context(), tx, byOperator))
	require.NoError(t, group.ResumeSQLTx(t.Context(), tx, byOperator))
	_, err = group.CancelSQLTx(t.Context(), tx, byOperator)
	require.NoError(t, err)
	require.NoError(t, tx.Commit())

	require.Equal(t, []string{"pause_group 1 ", "resume_group 1 ", "cancel_group 1 "}, auditLines(t, f.client))
}

func TestLongRedriveRemovesItsRefusalsInOneEntry(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	for i := range 3 {
		f.schedule(inTenant("acme", email(fmt.Sprintf("u%d@example.test", i), "hello")))
	}

	refuse := notifyq.ProviderFunc(func(context.Context, notifyq.Delivery) (notifyq.Receipt, error) {
		return notifyq.Receipt{}, notifyq.Suppress(errors.New("no such user"), notifyq.SuppressionInvalid)
	})
	cfg := f.workerConfig()
	cfg.Providers[notifyq.ChannelEmail] = notifyq.ProviderConfig{Provider: refuse, Timeout: patience}
	require.NoError(t, notifyqtest.RunDue(t.Context(), f.pool, cfg))

	redrive, err := f.client.StartRedrive(t.Context(), notifyq.StartRedriveParams{Status: notifyq.StatusFailed, Tenant: "acme"})
	require.NoError(t, err)
	addresses := func(job *store.Claimed) []string { return []string{job.Recipient} }
	for range 2 {
		_, err := core.Of(f.client).Store.StepRedrive(t.Context(), f.pool, redrive.ID, 2, addresses)
		require.NoError(t, err)
	}

	lines := auditLines(t, f.client.ForTenant("acme"))
	require.Len(t, lines, 2)
	require.Contains(t, lines[0], "redriven: 3")
	require.Equal(t, "remove_suppressions 3 ", lines[1])
}
