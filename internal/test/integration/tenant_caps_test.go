package integration

import (
	"cmp"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
)

func (b *bundle) limitByDefault(l notifyq.TenantLimits) {
	b.t.Helper()
	_, err := b.client.Limits().UpdateDefaults(b.t.Context(), func(old *notifyq.TenantLimits) { *old = l }, operator)
	require.NoError(b.t, err)
}

func emailQuota(q notifyq.Quota) map[notifyq.Channel]notifyq.Quota {
	return map[notifyq.Channel]notifyq.Quota{"EMAIL": q}
}

func TestDefaultLimitsApplyFieldByField(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	b.limitByDefault(notifyq.TenantLimits{
		RatePerSecond: 5, Backlog: 10, BacklogReserve: 4, Quotas: emailQuota(notifyq.Quota{Daily: 10, Monthly: 100, Reserve: 2}), CountCopies: true,
		Caps: notifyq.Caps{Policies: 1, Redrives: 2},
	})
	own := notifyq.TenantLimits{
		Backlog: 3, Quotas: emailQuota(notifyq.Quota{Daily: 50}), Exempt: []string{"countCopies", "quotas.EMAIL.monthly", "redrives"},
	}
	b.limitTenant("acme", own)
	all, _, err := b.client.Limits().List(t.Context(), "")
	require.NoError(t, err)
	require.Len(t, all, 1)
	require.Equal(t, own, all[0].TenantLimits)
	require.Equal(t, notifyq.TenantLimits{
		RatePerSecond: 5, Backlog: 3, Quotas: emailQuota(notifyq.Quota{Daily: 50, Reserve: 2}), Caps: notifyq.Caps{Policies: 1},
	}, all[0].Effective)

	for _, bad := range []notifyq.TenantLimits{{Paused: true}, {Exempt: []string{"backlog"}}, {Caps: notifyq.Caps{Policies: -1}}} {
		_, err := b.client.Limits().UpdateDefaults(t.Context(), func(l *notifyq.TenantLimits) { *l = bad }, operator)
		require.ErrorIs(t, err, notifyq.ErrInvalid)
	}
	_, err = b.client.ForTenant("acme").Limits().UpdateDefaults(t.Context(), func(*notifyq.TenantLimits) {}, operator)
	require.ErrorIs(t, err, notifyq.ErrInvalid)
}

func TestDefaultBacklogAndHorizonHoldOnEveryPath(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	b.limitByDefault(notifyq.TenantLimits{Backlog: 2, BacklogReserve: 1, Horizon: time.Hour})
	for path, schedule := range b.schedulingPaths() {
		b.limitTenant("larger-"+path, notifyq.TenantLimits{Backlog: 3})
		b.limitTenant("exempt-"+path, notifyq.TenantLimits{Exempt: []string{"backlog"}})
		for tenant, want := range map[string]string{
			"new-" + path: "stored backlog_full backlog_full", "larger-" + path: "stored stored backlog_full",
			"exempt-" + path: "stored stored stored", "": "stored stored stored",
		} {
			var got []string
			for i := range 3 {
				got = append(got, schedule(tenantJob(tenant, fmt.Sprint(path, i))))
			}
			require.Equal(t, want, strings.Join(got, " "), tenant)
		}
		late := tenantJob("exempt-"+path, "late")
		late.Delay = 2 * time.Hour
		require.Equal(t, "must be at most 3600 seconds", schedule(late), path)
	}
}

func TestCapsHoldUnderConcurrentRequests(t *testing.T) {
	t.Parallel()
	b, ctx := newBundle(t), t.Context()
	b.limitByDefault(notifyq.TenantLimits{Caps: notifyq.Caps{ContentBytes: 4, Policies: 2, PausedGroups: 2, Redrives: 2, Suppressions: 2}})
	acme := b.client.ForTenant("acme")
	suppress := func(name string, reason notifyq.SuppressionReason) error {
		_, err := acme.Suppressions().Add(ctx, notifyq.Suppression{Channel: "EMAIL", Address: name + "@example.test", Reason: reason}, operator)
		return err
	}
	adds := map[string]func(name string) error{
		"contentBytes": func(name string) error { _, err := acme.StoreContent(ctx, name); return err },
		"policies":     func(name string) error { return acme.Policies().Set(ctx, name, notifyq.Policy{}, operator) },
		"pausedGroups": func(name string) error { return acme.Group(name).Pause(ctx, operator) },
		"suppressions": func(name string) error { return suppress(name, "") },
		"redrives": func(string) error {
			_, err := acme.StartRedrive(ctx, notifyq.StartRedriveParams{Status: notifyq.StatusFailed, Operation: operator})
			return err
		},
	}
	for resource, add := range adds {
		results := make([]error, 5)
		var all sync.WaitGroup
		for i := range results {
			all.Go(func() { results[i] = add(fmt.Sprint("n", i)) })
		}
		all.Wait()
		stored := 0
		for i, err := range results {
			if err != nil {
				require.ErrorIs(t, err, notifyq.ErrCapReached)
				require.ErrorContains(t, err, resource)
			} else if stored++; resource != "redrives" {
				require.NoError(t, add(fmt.Sprint("n", i)), "an existing item")
			}
		}
		require.Equal(t, 2, stored, resource)
	}
	for _, reason := range []notifyq.SuppressionReason{"stop", "unsubscribe", "complaint", "bounce"} {
		require.NoError(t, suppress("other", reason))
	}
	b.inTx(pgx.ReadCommitted, func(tx pgx.Tx) {
		require.ErrorIs(t, acme.Group("more").PauseTx(ctx, tx, operator), notifyq.ErrCapReached)
	})
	require.Equal(t, 2, b.count("@groups"), "the transaction committed without the pause")
	_, err := b.client.StoreContent(ctx, "content without a tenant")
	require.NoError(t, err)
}

func TestContentCapRefusesOnlyNewLargePayloads(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	b.limitByDefault(notifyq.TenantLimits{Caps: notifyq.Caps{ContentBytes: 100_000}})
	large := func(tenant, key, letter string) notifyq.Notification {
		n := tenantJob(tenant, key)
		n.Payload = []byte(`{"text":"` + strings.Repeat(letter, 70_000) + `"}`)
		return n
	}
	results, err := b.client.ScheduleMany(t.Context(), []notifyq.Notification{
		large("acme", "z", "a"), large("acme", "same content", "a"), tenantJob("acme", "small"), large("acme", "a", "b"),
	})
	require.NoError(t, err)
	require.NoError(t, cmp.Or(results[0].Err, results[1].Err, results[2].Err))
	require.ErrorIs(t, results[3].Err, notifyq.ErrCapReached)
	_, err = b.client.Schedule(t.Context(), large("acme", "alone", "b"))
	require.ErrorIs(t, err, notifyq.ErrCapReached)

	inSQL := b.schedulingPaths()["schedule_json"]
	require.Equal(t, "stored", inSQL(large("bolt", "1", "a")))
	require.Equal(t, "cap_reached", inSQL(large("bolt", "2", "b")))
	b.limitByDefault(notifyq.TenantLimits{Caps: notifyq.Caps{ContentBytes: 1}})
	require.Equal(t, "replayed", inSQL(large("bolt", "1", "a")))
	require.Equal(t, "stored", inSQL(large("bolt", "3", "a")))
	require.Equal(t, "replayed", b.schedulingPaths()["single"](large("acme", "z", "a")))
}
