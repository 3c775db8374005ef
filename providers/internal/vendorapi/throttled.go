package vendorapi

import (
	"hash/maphash"
	"slices"
	"sync"
	"time"
)

// Telegram and Slack return the same response for a chat's rate limit and for the account's. If manyRecipients are
// throttled within throttledWindow, the response no longer proves the recipient scope, so the worker must infer one.
const (
	manyRecipients  = 32
	throttledWindow = time.Minute
)

var recipientSeed = maphash.MakeSeed()

// throttledRecipients holds the most recently throttled recipients, oldest first.
type throttledRecipients struct {
	mu     sync.Mutex
	recent []throttledRecipient
}

type throttledRecipient struct {
	hash uint64
	at   time.Time
}

// add records a throttled call, and reports whether many recipients were throttled recently.
func (t *throttledRecipients) add(recipient string, now time.Time) bool {
	hash := maphash.String(recipientSeed, recipient)

	t.mu.Lock()
	defer t.mu.Unlock()

	t.recent = slices.DeleteFunc(t.recent, func(r throttledRecipient) bool {
		return r.hash == hash || now.Sub(r.at) > throttledWindow
	})
	t.recent = append(t.recent, throttledRecipient{hash: hash, at: now})
	if len(t.recent) < manyRecipients {
		return false
	}

	t.recent = slices.Delete(t.recent, 0, 1)
	return true
}
