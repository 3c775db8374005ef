//go:build linux

package main

import (
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestPlanIsDeterminedBySeed(t *testing.T) {
	t.Parallel()
	plan := makePlan(7, 200, time.Minute)
	require.Equal(t, plan, makePlan(7, 200, time.Minute))
	require.NotEqual(t, plan, makePlan(8, 200, time.Minute))
	require.Len(t, plan, 200)
	for _, w := range weights() {
		require.True(t, slices.ContainsFunc(plan, func(f fault) bool { return f.Kind == w.kind }), w.kind)
	}
	for i, f := range plan {
		require.LessOrEqual(t, f.At, time.Minute)
		require.LessOrEqual(t, f.For, longestFault)
		require.True(t, i == 0 || plan[i-1].At <= f.At, "in order")
	}
}

// Failover kinds rotate, and do not change the rest of the plan.
func TestFailoversArePlannedInAdditionToOtherFaults(t *testing.T) {
	t.Parallel()
	c := config{Seed: 7, Faults: 20, For: time.Minute}
	rest := c.plan()
	c.Failovers = 2 * len(pairKinds())
	plan := c.plan()
	require.Equal(t, plan, c.plan())
	seen := map[kind]int{}
	others := slices.DeleteFunc(plan, func(f fault) bool {
		pair := slices.Contains(pairKinds(), f.Kind)
		if pair {
			seen[f.Kind]++
			require.GreaterOrEqual(t, f.For, shortestAbsence)
		}
		return pair
	})
	require.Equal(t, rest, others)
	for _, k := range pairKinds() {
		require.Equal(t, 2, seen[k], k)
	}
}

func TestProviderBehaviourIsDeterminedBySeed(t *testing.T) {
	t.Parallel()
	one, same := newTemper(1, providerMoods()), newTemper(1, providerMoods())
	leave := one.take(losing)
	same.take(losing)
	seen := map[mood]int{}
	for i := range 2000 {
		m := one.towards(uint64(i), 0)
		require.Equal(t, m, same.towards(uint64(i), 0))
		seen[m]++
	}
	require.Greater(t, seen[losing], 400)
	require.Greater(t, seen[accepting], 1000)
	leave()
	for m := range seen {
		seen[m] = 0
	}
	for i := range 2000 {
		seen[one.towards(uint64(i), 0)]++
	}
	require.Less(t, seen[losing], 20)
}
