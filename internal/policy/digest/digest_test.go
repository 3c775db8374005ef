package digest

import (
	"encoding/json"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/internal/store"
)

// Render is for the tests that import providers.
func Render(t *testing.T, channel string, payloads ...string) json.RawMessage {
	items := make([]store.DigestItem, len(payloads))
	for i, p := range payloads {
		items[i].Payload = []byte(p)
	}
	payload, err := render(store.DigestBucket{Channel: channel}, items)
	require.NoError(t, err)
	return payload
}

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
