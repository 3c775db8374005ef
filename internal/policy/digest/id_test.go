package digest

import (
	"slices"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/internal/store"
)

func TestKeyLeadsOnlyToItemsThatWereSent(t *testing.T) {
	t.Parallel()
	start := time.Date(2026, 1, 2, 3, 0, 0, 0, time.UTC)
	// Items are letters, in order of creation. p has a group, and z is scheduled for tomorrow.
	item := func(name rune) store.DigestItem {
		at := start.Add(time.Duration(name) * time.Second)
		i := store.DigestItem{ID: store.FirstIDAt(at), ScheduledAt: at, LockedAt: start.Add(2 * time.Hour), Group: map[rune]string{'p': "g"}[name]}
		i.ID[15] = byte(name)
		if name == 'z' {
			i.ScheduledAt = at.Add(24 * time.Hour)
		}
		i.WindowEnd = i.ScheduledAt.Add(time.Hour)
		return i
	}
	for name, c := range map[string]struct{ backup, digest, want string }{
		"all in the backup": {"abpz", "abp", "abp"},
		"some are newer":    {"abz", "abcd", "ab"},
		"all are newer":     {"a", "cd", ""},
		"overflow":          {"abcd", "ab", "ab"},
		"paused group":      {"apq", "aq", "aq"},
		"paused and newer":  {"abp", "abqr", "ab"},
		"one was left out":  {"abc", "ac", "a"},
	} {
		var waiting []store.WaitingItem
		var items []store.DigestItem
		for _, letter := range c.backup {
			i := item(letter)
			waiting = append(waiting, store.WaitingItem{DigestBucket: store.DigestBucket{Item: i.ID}, Group: i.Group, ScheduledAt: i.ScheduledAt})
		}
		for _, letter := range c.digest {
			items = append(items, item(letter))
		}
		_, found := NewRestorer(waiting).Take(newID(items), nil)
		var got []byte
		for _, id := range found {
			got = append(got, id[15])
		}
		require.Equal(t, c.want, string(got), name)
	}
	for _, size := range []int{1, 2, 333, maxItems} {
		id := newID(slices.Repeat([]store.DigestItem{item('a')}, size))
		require.Equal(t, size, sizeOf(id))
		require.Equal(t, uuid.Version(7), id.Version())
		require.WithinDuration(t, item('a').WindowEnd, store.TimeOf(id), time.Millisecond)
	}
}

func TestDigestFollowsItsItemsAfterTheClockWasSetBack(t *testing.T) {
	t.Parallel()
	now := time.Now()
	item := store.DigestItem{ID: store.FirstIDAt(now), ScheduledAt: now, WindowEnd: now.Add(time.Hour), LockedAt: now.Add(-time.Second)}
	require.Greater(t, newID([]store.DigestItem{item}).String(), item.ID.String())
}
