package integration

import (
	"errors"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/test/dbtest"
	"github.com/notifyq/notifyq/notifyqtest"
)

func TestSystemTenantsShareByWeight(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		weight, concurrency, batch int
		rate                       float64
	}{{3, 1, 4, 0}, {3, 10, 50, 0}, {9, 2, 5, 0}, {9, 10, 50, 0}, {3, 10, 0, 300}} {
		t.Run(fmt.Sprint(c), func(t *testing.T) {
			t.Parallel()
			b := newBundle(t)
			b.limitTenant("heavy", notifyq.TenantLimits{Weight: c.weight})
			// The first claim precedes the search for other tenants, so the sample starts after its jobs. Shares can be off
			// by one claim, so claims must be small compared with the sample.
			const firstClaim, sample = 100, 300
			b.scheduleMany(firstClaim, ownedBy("heavy"))
			b.scheduleMany(600, ownedBy("light"))
			b.scheduleMany(600, ownedBy("heavy"))
			var calls, light, heavy atomic.Int64
			p := provider(func(d notifyq.Delivery) error {
				if d.Tenant == "heavy" {
					heavy.Add(1)
				}
				if heavy.Load() > firstClaim && calls.Add(1) <= sample && d.Tenant == "light" {
					light.Add(1)
				}
				time.Sleep(time.Millisecond)
				return nil
			})
			cfg := b.config(p)
			cfg.Concurrency, cfg.BatchSize = c.concurrency, c.batch
			cfg.Providers["EMAIL"] = notifyq.ProviderConfig{Provider: p, RatePerSecond: c.rate}
			b.start(cfg)
			require.Eventually(t, func() bool { return calls.Load() > sample }, patience, poll)
			require.InEpsilon(t, sample/(c.weight+1), light.Load(), 0.4)
		})
	}
}

func TestSystemIdleReservationsCountTowardTheQuota(t *testing.T) {
	t.Parallel()
	for _, quota := range []notifyq.Quota{{Daily: 20}, {Monthly: 20}} {
		b, _ := bundleAtMidnight(t)
		b.meter(0, quota)
		parked := b.scheduleMany(4, ownedBy("acme"), func(n *notifyq.Notification) { n.OnAmbiguous = notifyq.AmbiguousPark })
		lost := provider(func(notifyq.Delivery) error { return notifyq.Ambiguous(errors.New("lost response")) })
		require.NoError(t, notifyqtest.RunDue(t.Context(), b.Pool, dbtest.WithMargins(b.config(lost))))
		c := accepting()
		send := func(n int) {
			b.scheduleMany(n, ownedBy("acme"))
			require.NoError(t, notifyqtest.RunDue(t.Context(), b.Pool, dbtest.WithMargins(b.config(c))))
		}
		idle := func() int { return b.count("@quota_reservations where claim_token = $1", uuid.Nil) }
		send(1)
		require.Equal(t, 4, idle())

		_, err := b.client.Redrive(t.Context(), parked[0], operator)
		require.NoError(t, err)
		b.exec("update @quota_reservations set job_id = $2 where job_id = $1", parked[1], uuid.New()) // as if retention had deleted the job
		send(1)
		require.Equal(t, 3, idle(), "with room to spare, only the redriven job's reservation is read")
		send(30)
		require.Equal(t, 2, idle())
		require.Len(t, c.all(), 18)
	}
}

func TestSystemQuotaResetsInSimulatedTime(t *testing.T) {
	t.Parallel()
	b, _ := bundleAtMidnight(t)
	b.meter(0, notifyq.Quota{Daily: 2})
	b.scheduleMany(7, ownedBy("acme"))
	c := accepting()
	for _, want := range []int{2, 4, 6} {
		require.NoError(t, notifyqtest.RunDue(t.Context(), b.Pool, dbtest.WithMargins(b.config(c))))
		require.Len(t, c.all(), want)
		require.NoError(t, b.store.Advance(t.Context(), b.Pool, 24*time.Hour))
	}
}
