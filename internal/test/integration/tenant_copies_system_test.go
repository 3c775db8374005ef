//go:build system

package integration

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
)

// withBcc repeats the recipient, who gets the email once.
func withBcc(n int, text string) func(*notifyq.Notification) {
	addresses := []string{`"U <U@example.test>"`}
	for i := range n {
		addresses = append(addresses, fmt.Sprintf(`"b%d@example.test"`, i))
	}
	return withPayload(`{"text":"` + text + `","bcc":[` + strings.Join(addresses, ",") + `]}`)
}

func TestSystemQuotaCountsCopies(t *testing.T) {
	t.Parallel()
	b, _ := bundleAtMidnight(t)
	b.limitByDefault(notifyq.TenantLimits{Quotas: emailQuota(notifyq.Quota{Daily: 7}), CountCopies: true})
	var refused atomic.Bool
	b.run(notifyq.ProviderFunc(func(context.Context, notifyq.Delivery) (notifyq.Receipt, error) {
		if !refused.Swap(true) {
			return notifyq.Receipt{}, notifyq.Permanent(errors.New("refused"))
		}
		return notifyq.Receipt{}, nil
	}))
	acme := ownedBy("acme")
	b.await(b.schedule(acme, withBcc(5, "its units are released")), notifyq.StatusFailed)

	oversized := b.schedule(acme, withBcc(49, ""))
	b.awaitDelay(oversized, notifyq.CauseTenantQuota)
	health, err := b.client.Health(t.Context(), notifyq.HealthParams{})
	require.NoError(t, err)
	require.True(t, slices.ContainsFunc(health.Problems, func(p notifyq.Problem) bool {
		return p.Code == notifyq.ProblemTenantLimited && p.Tenant == "acme" && p.Count == 1
	}), health.Problems)

	b.await(b.schedule(acme, withBcc(2, "")), notifyq.StatusSent)
	b.await(b.schedule(acme, withBcc(2, strings.Repeat("large", 20_000))), notifyq.StatusSent)
	pair := b.schedule(acme, withBcc(1, ""))
	b.awaitDelay(pair, notifyq.CauseTenantQuota)
	b.await(b.schedule(acme), notifyq.StatusSent)
	last := b.schedule(acme)
	require.False(t, b.awaitDelay(last, notifyq.CauseTenantQuota).IsZero())
	b.await(b.schedule(withBcc(49, "without a tenant")), notifyq.StatusSent)
	usage := b.usageOf(b.client, notifyq.UsageParams{})
	require.Len(t, usage, 1)
	require.EqualValues(t, 3, usage[0].Sent, "usage counts jobs")

	b.limitByDefault(notifyq.TenantLimits{Quotas: emailQuota(notifyq.Quota{Daily: 8}), CountCopies: true})
	b.await(last, notifyq.StatusSent)
	b.limitTenant("acme", notifyq.TenantLimits{Quotas: emailQuota(notifyq.Quota{Daily: 8 + 2 + 50})})
	b.await(oversized, notifyq.StatusSent)
	b.await(pair, notifyq.StatusSent)
	b.awaitDelay(b.schedule(acme), notifyq.CauseTenantQuota)
}
