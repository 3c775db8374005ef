package engine

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestAtMostOnceJobIsMarkedBeforeItStarts(t *testing.T) {
	t.Parallel()
	j := jobOf("A", 2)
	j.channel = &channelState{}
	j.Park = true
	require.True(t, j.needsStarterLocked(time.Now()))
	j.startStored = true
	require.False(t, j.needsStarterLocked(time.Now()))
}

func TestJobIsSettledOnlyOnce(t *testing.T) {
	t.Parallel()
	j := jobOf("A", 2)
	require.True(t, j.tryConclude())
	require.False(t, j.tryConclude())
}
