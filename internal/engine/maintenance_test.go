package engine

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/internal/base/timing"
)

func TestOnlyAnOutagePostponesRecoveryIndefinitely(t *testing.T) {
	t.Parallel()
	var failures databaseFailures
	now := time.Now()
	require.Zero(t, failures.delay(now, recoveryGrace, false))

	failAfter := func(gap time.Duration, inARow int) time.Duration {
		now = now.Add(gap)
		failures.add(now, timing.Backoff(inARow, 0))
		return failures.delay(now, recoveryGrace, false)
	}

	for inARow := 1; inARow < 100; inARow++ {
		require.Equal(t, recoveryGrace, failAfter(5*time.Second, inARow), "in an outage")
	}
	for range 12 {
		require.Equal(t, recoveryGrace, failAfter(5*time.Second, 1), "in the first minute of brief failures")
	}
	require.Zero(t, failAfter(5*time.Second, 1))
	require.Equal(t, recoveryGrace, failures.delay(now, recoveryGrace, true), "while outcomes are unwritten")

	require.Equal(t, recoveryGrace, failAfter(time.Minute, 1), "after a call that hung")
	require.Zero(t, failures.delay(now.Add(recoveryGrace), recoveryGrace, false))
}
