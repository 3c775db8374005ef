package digest

import (
	"encoding/json"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/internal/store"
)

func TestDigestInheritsFromItsItems(t *testing.T) {
	t.Parallel()
	items := []store.DigestItem{
		{},
		{Group: "g", TimeZone: "Asia/Tokyo", Priority: 3, MaxAttempts: 5, Park: true, ExpiresAt: time.Unix(20, 0)},
		{Group: "g", Recipient: "newest", Priority: 1, MaxAttempts: 1, ExpiresAt: time.Unix(10, 0)},
	}
	job := newJob(store.DigestBucket{}, items[1:])
	require.Equal(t, store.NewJob{
		LimitsChecked: true,
		Options:       store.Options{Group: "g", TimeZone: "Asia/Tokyo", DigestSize: 2},
		Key:           job.Key, Fingerprint: job.Fingerprint, Recipient: "newest", Priority: 3, MaxAttempts: 5, Park: true, ExpiresAt: time.Unix(20, 0),
	}, job)
	job = newJob(store.DigestBucket{}, items)
	require.Empty(t, job.Group)
	require.Zero(t, job.ExpiresAt)
}

func TestBatchSplitsOnlyItsFirstWindow(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		sizes                 []int // of the windows
		bytes, items, windows int
	}{
		"all fit":             {[]int{1, 0, 5, 0}, 1, 6, 4},
		"too many items":      {[]int{200, 40, 20, 1}, 1, 240, 2},
		"too many bytes":      {[]int{2, 3, 1}, maxBytes / 4, 2, 1},
		"the first is large":  {[]int{0, 400, 1}, 1, 400, 2},
		"the first is full":   {[]int{maxItems, 0}, 1, maxItems, 1},
		"the first overflows": {[]int{5, 1}, maxBytes / 4, 4, 1},
		"a later one was cut": {[]int{1, maxItems - 1, 0}, 1, 1, 1},
	} {
		var found []store.FoundItem
		for bucket, n := range c.sizes {
			for range n {
				found = append(found, store.FoundItem{Bucket: bucket, Bytes: c.bytes})
			}
		}
		items, windows := fitTransaction(found, len(c.sizes))
		require.Equal(t, []int{c.items, c.windows}, []int{len(items), windows}, name)
	}
}

func TestSummaryOnAnEmailSubchannelListsAllItems(t *testing.T) {
	t.Parallel()
	payloads := slices.Repeat([]json.RawMessage{[]byte(`{"text":"Ann commented on your post."}`)}, 50)
	summaryOn := func(channel string) string {
		_, text := summaryTexts(channel, payloads, english{})
		return text
	}

	require.Equal(t, summaryOn("EMAIL"), summaryOn("EMAIL.news"))
	require.Less(t, len(summaryOn("EMAILER")), len(summaryOn("EMAIL")))
}
