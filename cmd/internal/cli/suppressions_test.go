package cli

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestSuppressionsAreAddedListedAndRemoved(t *testing.T) {
	t.Parallel()
	l := newLive(t)
	l.ok(t, "suppressions", "add", "Ann@example.com", "-channel", "email", "-type", "unsubscribe", "-reason", "r")
	l.ok(t, "suppressions", "add", "bob@example.com", "-channel", "EMAIL", "-type", "bounce", "-reason", "r")
	require.NotContains(t, l.ok(t, "suppressions", "list", "BOB@example.com"), "ann@")
	for _, args := range [][]string{{"add", "a@b.c"}, {"remove"}, {"remove", "-since", "1h"}, {"remove", "", "-since", "1h", "-type", "bounce"}} {
		require.Equal(t, exitUsage, l.run(t, append([]string{"suppressions", "-yes", "-reason", "r"}, args...)...).code, args)
	}
	require.Contains(t, l.ok(t, "suppressions", "remove", "-since", "2020-01-01T00:00:00Z", "-type", "bounce", "-yes", "-reason", "r"), "1 suppression removed")
	require.Contains(t, l.ok(t, "suppressions"), "ann@example.com")
	l.ok(t, "suppressions", "remove", "ann@example.com", "-reason", "r")
	require.Equal(t, exitNotFound, l.run(t, "suppressions", "remove", "ann@example.com", "-reason", "r").code)
}
