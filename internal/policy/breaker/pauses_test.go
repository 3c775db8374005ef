package breaker

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestPausesGrow(t *testing.T) {
	t.Parallel()
	for i, want := range []time.Duration{5, 10, 20, 25, 25} {
		require.Equal(t, want*time.Second, Usual.After(i, 0))
		require.Equal(t, want*time.Second*9/10, Usual.After(i, 0.5))
	}
	require.Equal(t, 25*time.Second, Usual.After(1<<30, 0))
	require.Equal(t, 5*time.Minute, Pauses{First: 5 * time.Minute, Max: 5 * time.Minute}.After(1<<30, 0))
}
