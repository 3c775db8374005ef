package cli

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestLimitsSetChangesOnlyTheGivenLimits(t *testing.T) {
	t.Parallel()
	l := newLive(t)
	for _, tenant := range []string{"acme", "a/b ü?"} {
		l.ok(t, "limits", "set", tenant, "-rate", "0.5", "-daily", "EMAIL=10", "-horizon", "730d", "-backlog", "5", "-reason", "r")
		l.ok(t, "limits", "pause", tenant, "-reason", "r")
		l.ok(t, "limits", "set", tenant, "-monthly", "EMAIL=90", "-backlog", "0", "-reason", "r")
		require.Regexp(t, `paused +0.5/s +unlimited +730d +1 +EMAIL 10/day, EMAIL 90/month`, l.ok(t, "limits"))
		l.ok(t, "limits", "resume", tenant, "-reason", "r")
		require.Contains(t, l.ok(t, "limits", "show", tenant), "active")
		l.ok(t, "limits", "delete", tenant, "-reason", "r")
	}
	for _, bad := range []string{"-reason=r", "-rate=NaN", "-horizon=1ms", "-horizon=730", "-horizon=-1d", "-daily=5", "-weight=101", "-backlog="} {
		require.Equal(t, exitUsage, l.run(t, "limits", "set", "acme", bad, "-reason", "r").code, bad)
	}
	require.Equal(t, exitUsage, l.run(t, "limits", "pause", "*", "-reason", "r").code)
	require.Contains(t, l.ok(t, "limits"), "No tenant has limits.")
}
