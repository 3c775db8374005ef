package engine

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/internal/store"
)

func TestRepeatedFailuresAreIsolatedOnlyAmongFewUsers(t *testing.T) {
	t.Parallel()
	var f failingUsers
	now := time.Now()
	fail := func(id string) bool { return f.add(store.UserKey{ID: id}, now) }

	for _, id := range []string{"ann", "ben", "cai", "dan"} {
		require.False(t, fail(id))
		require.True(t, fail("ann"))
	}
	for _, id := range []string{"eve", "ann", "fay", "fay"} {
		require.False(t, fail(id))
	}
	require.Len(t, f.latest, store.ManyUsers)

	now = now.Add(failureWindow + time.Second)
	require.False(t, fail("ann"))
	require.True(t, fail("ann"))
}
