package notifyq

import (
	"encoding/json"
	"fmt"
	"time"

	"github.com/google/uuid"

	"github.com/notifyq/notifyq/internal/policy/digest"
	"github.com/notifyq/notifyq/internal/store"
)

// Digest makes a notification an item of a summary. When the first item's window ends, a worker combines the items with
// the same tenant, channel, recipient address, category and key into a new job, the digest, and ends them with
// [ReasonDigested].
//
// A digest holds up to 1,000 items or 4 MiB; further items go into the next one. It is sent as a plain-text list unless
// WorkerConfig.Prepare renders Delivery.Items. An item's payload is limited to 64 KiB and cannot reference content.
type Digest struct {
	// Key optionally separates a recipient's digests, such as one for each discussion. It has at most 255 bytes.
	Key string
	// Window is the longest that the item waits for others after its scheduled time, from 1 second to 90 days.
	Window time.Duration
}

// DigestItem is a notification that is part of a digest.
type DigestItem struct {
	ID          uuid.UUID
	ScheduledAt time.Time
	Payload     json.RawMessage
}

// ReasonDigested is the Reason of a CANCELLED job that became part of the digest Job.DigestID.
const ReasonDigested = store.ReasonDigested

// Causes for the items of a digest.
const (
	CauseDigestWindow CauseCode = "digest_window" // the item is waiting for its window to end
	CauseDigested     CauseCode = "digested"      // the item is part of the digest Cause.JobID
)

const (
	maxDigestKeyBytes = 255
	maxDigestWindow   = 90 * 24 * time.Hour
)

// DecodeItems decodes each item's payload into a T. Its error is [Permanent], because a digest's items never change.
func DecodeItems[T any](items []DigestItem) ([]T, error) {
	values := make([]T, len(items))
	for i, item := range items {
		if err := json.Unmarshal(item.Payload, &values[i]); err != nil {
			return nil, Permanent(fmt.Errorf("decode digest item %s: %w", item.ID, err))
		}
	}
	return values, nil
}

// checkDigest validates a digest item.
func (n *Notification) checkDigest() error {
	switch {
	case n.Digest.Window < time.Second || n.Digest.Window > maxDigestWindow:
		return invalid("Digest.Window", "must be from 1 second to 90 days")
	case n.Sensitive:
		return invalid("Digest", "cannot be combined with Sensitive")
	case needsPacking(n.Payload):
		return invalid("Payload", fmt.Sprintf("must be at most %d bytes and reference no content in a digest item", MaxPayloadBytes))
	}
	return checkText("Digest.Key", n.Digest.Key, maxDigestKeyBytes)
}

// digestItems returns nil unless job is a digest.
func digestItems(job *store.Claimed) ([]DigestItem, error) {
	if job.DigestSize == 0 {
		return nil, nil
	}
	stored, err := digest.Items(job.Payload)
	items := make([]DigestItem, len(stored))
	for i, item := range stored {
		items[i] = DigestItem(item)
	}
	return items, err
}

func digestWindowCause(job *Job) Cause {
	return Cause{
		Code: CauseDigestWindow, Until: job.NextAttemptAt,
		Text: "The job is waiting to be included in a digest. The window ends no later than " + clock(job.NextAttemptAt) + ".",
	}
}

func digestedCause(job *Job) Cause {
	id := job.DigestID.String()
	return Cause{
		Code: CauseDigested, JobID: job.DigestID,
		Text: "The job was included in digest " + id + " at " + clock(job.CancelledAt) + " and is not sent separately.",
		Do:   "Check the digest's status.", Command: "notifyq explain " + id,
	}
}
