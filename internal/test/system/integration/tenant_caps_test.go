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
				continue
			}
			stored++
			if resource != "redrives" {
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

func TestSuppressionsCapRefusesOnlyATenantsNewManualEntries(t *testing.T) {
	t.Parallel()
	b, ctx := newBundle(t), t.Context()
	b.limitByDefault(notifyq.TenantLimits{Caps: notifyq.Caps{Suppressions: 2}})
	acme := b.client.ForTenant("acme")
	add := func(c *notifyq.Client, entries ...string) (int, error) {
		return c.Suppressions().AddMany(ctx, func(yield func(notifyq.Suppression, error) bool) {
			for _, e := range entries {
				name, reason, _ := strings.Cut(e, ":")
				yield(notifyq.Suppression{Tenant: "acme", Channel: "EMAIL", Address: name + "@x.test", Reason: notifyq.SuppressionReason(reason)}, nil)
			}
		}, operator)
	}
	stored := func() string {
		return one[string](b, `select string_agg(left(address, 1), ' ' order by address) from @suppressions`)
	}
	added, err := add(acme, "a", "a", "b:bounce", "c", "d", "e:unsubscribe", "f", "g:stop", "h:complaint", "c")
	require.ErrorIs(t, err, notifyq.ErrCapReached)
	require.ErrorContains(t, err, "2 of the manual entries did not fit")
	require.Equal(t, 6, added)
	require.Equal(t, "a b c e g h", stored())
	_, err = add(acme, "a", "c", "i:invalid")
	require.NoError(t, err, "the manual entries exist")

	b.exec(`update @suppressions set expires_at = now() - interval '1 s' where address like 'a%'`)
	_, err = add(acme, "j", "a")
	require.ErrorContains(t, err, "1 of the manual entries", "an expired entry leaves room, and needs room again")

	_, err = add(b.client, "k", "l")
	require.NoError(t, err)
	_, err = b.client.Suppressions().Add(ctx, notifyq.Suppression{Tenant: "acme", Channel: "EMAIL", Address: "m@x.test"}, operator)
	require.NoError(t, err)
	require.Equal(t, "a b c e g h i j k l m", stored())
}

func TestEndedRedrivesLeaveRoomUnderTheCap(t *testing.T) {
	t.Parallel()
	b, ctx := newBundle(t), t.Context()
	b.limitTenant("acme", notifyq.TenantLimits{Caps: notifyq.Caps{Redrives: 1}})
	acme, params := b.client.ForTenant("acme"), notifyq.StartRedriveParams{Status: notifyq.StatusFailed, Operation: operator}
	first, err := acme.StartRedrive(ctx, params)
	require.NoError(t, err)
	_, err = acme.PauseRedrive(ctx, first.ID, operator)
	require.NoError(t, err)
	_, err = acme.StartRedrive(ctx, params)
	require.ErrorIs(t, err, notifyq.ErrCapReached)
	_, err = acme.CancelRedrive(ctx, first.ID, operator)
	require.NoError(t, err)
	second, err := acme.StartRedrive(ctx, params)
	require.NoError(t, err)
	_, err = b.store.StepRedrive(ctx, b.Pool, second.ID, 100, storedRecipient)
	require.NoError(t, err)
	_, err = acme.StartRedrive(ctx, params)
	require.NoError(t, err, "the second one is done")
}

func TestPausedGroupsCapDoesNotStopAnOperator(t *testing.T) {
	t.Parallel()
	b, ctx := newBundle(t), t.Context()
	b.limitTenant("acme", notifyq.TenantLimits{Caps: notifyq.Caps{PausedGroups: 1}})
	acme := b.client.ForTenant("acme")
	require.NoError(t, acme.Group("a").Pause(ctx, operator))
	require.ErrorIs(t, acme.Group("b").InTenant("acme").Pause(ctx, operator), notifyq.ErrCapReached)
	require.NoError(t, b.client.Group("b").InTenant("acme").Pause(ctx, operator))
	require.NoError(t, b.client.Group("c").InAllTenants().Pause(ctx, operator))
	require.Equal(t, 3, b.count("@groups where paused_at is not null"))
}
