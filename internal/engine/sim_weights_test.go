//go:build !race

package engine

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"

	"github.com/notifyq/notifyq/internal/policy/tenant"
	"github.com/notifyq/notifyq/internal/store"
	"github.com/notifyq/notifyq/internal/test/level"
)

func TestTenantsShareALimitedRateByWeight(t *testing.T) {
	t.Parallel()
	for _, rate := range level.Size([]float64{3, 20}, []float64{1, 3, 5, 8, 20, 100}) {
		for _, weights := range [][]int{{3, 1}, {9, 1}, {3, 2, 1}, {30, 10}} {
			for _, call := range []time.Duration{time.Millisecond, 300 * time.Millisecond} {
				for _, workers := range []int{1, 2} {
					cfg := simConfig{workers: workers, concurrency: 10, channels: []string{"EMAIL"}, rate: rate, sharedRate: workers > 1}
					t.Run(fmt.Sprint(rate, weights, call, workers), func(t *testing.T) {
						synctest.Test(t, func(t *testing.T) { checkShares(t, cfg, weights, call) })
					})
				}
			}
		}
	}
}

func TestAccountsShareALimitedRateByWeight(t *testing.T) {
	t.Parallel()
	for _, rate := range level.Size([]float64{5}, []float64{1, 5, 20}) {
		call := 1250 * time.Millisecond / time.Duration(rate) // calls overlap, but stay below an account's limit of three
		for _, weights := range [][]int{{3, 1}, {1, 3}, {1, 1}} {
			for _, accounts := range [][]string{{"0"}, {"0", "1"}} {
				cfg := simConfig{workers: 1, concurrency: 10, channels: []string{"EMAIL"}, rate: rate, route: accountRoutes(accounts)["looked up"]}
				t.Run(fmt.Sprint(rate, weights, accounts), func(t *testing.T) {
					synctest.Test(t, func(t *testing.T) { checkShares(t, cfg, weights, call) })
				})
			}
		}
	}
}

func checkShares(t *testing.T, cfg simConfig, weights []int, call time.Duration) {
	const firstClaims, sample = 60, 240

	s := newSimFleet(t, 1, cfg, func(int, *simJob) (Result, time.Duration) { return simSent, call })
	limits := new(tenant.Limits)
	for _, w := range s.fleet {
		w.jobs.channels[0].limits = limits
	}

	total := 0
	for i, weight := range weights {
		total += weight
		limits.Put(store.TenantLimits{Tenant: fmt.Sprint(i), Weight: weight})
		ofTenant(fmt.Sprint(i), normal, s.mails(0, 2*sample, 1))
	}

	for len(s.calls) < firstClaims+sample && s.now() < time.Hour {
		s.run(s.now() + time.Second)
	}

	sent := make(map[string]int)
	for _, c := range s.calls[firstClaims : firstClaims+sample] {
		sent[c.job.Tenant]++
	}
	for i, weight := range weights {
		assert.InDelta(t, sample*weight/total, sent[fmt.Sprint(i)], sample/20, sent)
	}
}
