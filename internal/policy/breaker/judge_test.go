package breaker

import (
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"
)

var began = time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)

func at(d time.Duration) time.Time { return began.Add(d) }

func TestThreeThatFailRaiseDoubt(t *testing.T) {
	t.Parallel()
	ids := []uuid.UUID{uuid.New(), uuid.New(), uuid.New(), uuid.New()}
	var j Judge
	require.False(t, j.Trusted(), "nobody knows yet")
	require.Zero(t, j.FailingSince())
	for _, id := range ids {
		require.False(t, j.Failed(id, at(0), false), "several at once may be chance")
	}
	require.Equal(t, at(0), j.FailingSince())
	require.True(t, j.Failed(ids[0], at(time.Second), false))
	require.True(t, j.Failed(ids[0], at(time.Hour), false), "until something succeeds")
	j.Succeeded()
	require.True(t, j.Trusted())
	require.Zero(t, j.FailingSince())
	require.False(t, j.Failed(ids[1], at(2*time.Hour), false), "and then it begins anew")
}

func TestOneThatFailsIsItsOwnFault(t *testing.T) {
	t.Parallel()
	var j Judge
	j.Succeeded()
	poisoned := uuid.New()
	for i := range 100 {
		require.False(t, j.Failed(poisoned, at(time.Duration(i)*time.Minute), false))
		require.True(t, j.Trusted())
	}
}

func TestPoisonedAmongHealthyOnesRaiseNoDoubt(t *testing.T) {
	t.Parallel()
	var j Judge
	for i := range 1000 {
		require.False(t, j.Failed(uuid.New(), at(time.Duration(2*i)*time.Second), false))
		require.False(t, j.Failed(uuid.New(), at(time.Duration(2*i+1)*time.Second), false))
		j.Succeeded()
	}
}

func TestWhoAsksForLessIsInDoubtOnlyAfterAWhile(t *testing.T) {
	t.Parallel()
	var j Judge
	for i := range 10 {
		require.False(t, j.Failed(uuid.New(), at(time.Duration(i)*time.Second), true))
	}
	require.True(t, j.Failed(uuid.New(), at(10*time.Second), true), "the quota of a day may be used up")
	j.Succeeded()
	require.False(t, j.Failed(uuid.New(), at(0), true))
	require.False(t, j.Failed(uuid.New(), at(0), false))
	require.True(t, j.Failed(uuid.New(), at(time.Second), true), "one of them was no matter of pace")
}

func TestPausesGrow(t *testing.T) {
	t.Parallel()
	for i, want := range []time.Duration{5, 10, 20, 25, 25} {
		require.Equal(t, want*time.Second, Usual.After(i, 0))
		require.Equal(t, want*time.Second*9/10, Usual.After(i, 0.5))
	}
	require.Equal(t, 25*time.Second, Usual.After(1<<30, 0))
	require.Equal(t, 5*time.Minute, Pauses{First: 5 * time.Minute, Max: 5 * time.Minute}.After(1<<30, 0))
}
