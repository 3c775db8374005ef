package breaker

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestCallsComeBackGradually(t *testing.T) {
	t.Parallel()
	var o Opening
	require.True(t, o.Allows(1000))
	now := time.Now()
	o.Begin(0, now)
	for _, want := range []int{2, 4, 8, 16} {
		for range 100 {
			o.Succeeded(now, 20)
		}
		require.True(t, o.Allows(want-1))
		require.False(t, o.Allows(want), "a second doubles them at most, however quick they are")
		now = now.Add(time.Second)
	}
	for range 5 {
		o.Succeeded(now, 20)
	}
	require.Zero(t, o.AtOnce())
}

func TestCallsThatHangFromBeforeTakeNoRoom(t *testing.T) {
	t.Parallel()
	var o Opening
	o.Begin(7, time.Now())
	require.True(t, o.Allows(7))
	require.False(t, o.Allows(8))
}
