package tenant

import (
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/internal/store"
)

func TestJobUsesItsQuotaAndBudgetOrNeither(t *testing.T) {
	t.Parallel()
	var ls Limits
	now := time.Now()
	ls.Put(store.TenantLimits{Tenant: store.AllTenants, Quotas: map[string]store.Quota{"EMAIL": {Daily: 2}}, UpdatedAt: now},
		store.TenantLimits{Quotas: map[string]store.Quota{"EMAIL": {Daily: 5}}, LimitOptions: store.LimitOptions{CountCopies: true}, UpdatedAt: now})
	var requests []Request
	for _, name := range []string{"a", "a", "b", "c"} {
		r, _ := ls.Request(&store.Claimed{ID: uuid.New(), Tenant: name, Channel: "EMAIL"}, uuid.New(), ls.Of(name))
		r.Copies = 4
		requests = append(requests, r)
	}
	state, units := StateFor(requests...), map[string]int64{}
	state.Now = now
	for _, r := range Decide(state, requests, 0).Insert {
		units[r.Tenant] += 1 + r.Copies
	}
	require.Equal(t, map[string]int64{"a": 5, "b": 5, store.AllTenants: 2}, units)
	ls.HoldRefused(&requests[1], now.Add(time.Hour))
	require.False(t, ls.Held("", "EMAIL", 0, now), "a quota holds only its tenant")
	ls.HoldRefused(&requests[3], now.Add(time.Hour))
	require.True(t, ls.Held("", "EMAIL", 0, now))
	require.False(t, ls.Held("", "EMAIL", store.HighPriority, now))
}

func TestBudgetExtendsRetryPeriodsUntilItIsDeleted(t *testing.T) {
	t.Parallel()
	var ls Limits
	now := time.Now()
	retry := &store.Claimed{Channel: "SMS", Rules: store.RuleTenantLimits, TriedFor: time.Hour}
	require.True(t, ls.Applies(retry), "a new worker must learn of a deleted budget")
	ls.Put(store.TenantLimits{Tenant: store.AllTenants, Quotas: map[string]store.Quota{"SMS": {Daily: 2}}, UpdatedAt: now.Add(-time.Hour)})
	require.Equal(t, now, ls.DelayedUntil(retry, now))
	ls.Put(store.TenantLimits{Tenant: store.AllTenants, UpdatedAt: now})
	require.Equal(t, now, ls.DelayedUntil(retry, now.Add(time.Hour)))
}
