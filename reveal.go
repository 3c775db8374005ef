package notifyq

import (
	"bytes"
	"context"
	"slices"

	"github.com/google/uuid"

	"github.com/notifyq/notifyq/internal/core"
	"github.com/notifyq/notifyq/internal/operate/reveal"
	"github.com/notifyq/notifyq/internal/store"
	"github.com/notifyq/notifyq/internal/wire/content"
	"github.com/notifyq/notifyq/notifyqtype"
)

// Revealed holds a job, its payload and its message, including personal data. See [notifyqtype.Revealed].
type Revealed = notifyqtype.Revealed

// Reveal returns a job with its payload and message, and records the access in the audit log. op.Reason is required.
//
// Use it in tools that mask recipients, errors and payloads by default. If the audit entry cannot be written, Reveal
// returns an error and no data. For an erased job, it returns the fields that remain. It returns [ErrNotFound] for an
// unknown job.
func (c *Client) Reveal(ctx context.Context, id uuid.UUID, op Operation) (Revealed, error) {
	return reveal.Job(ctx, c.base(), id, op)
}

// renderingOf returns the record of a delivery that has passed the Prepare hook, or "" if it needs none. items are those that
// the hook was given.
func renderingOf(job *store.Claimed, delivery *Delivery, items []DigestItem, notes *content.Warnings) string {
	version := notes.Version()
	isPlain := !job.Templated && job.DigestSize == 0 && version == ""
	if job.Sensitive || isPlain {
		return ""
	}

	message := reveal.WithShownLink(delivery.Payload, delivery.UnsubscribeURL)
	record := store.Rendering{
		Version:    version,
		Locale:     notes.Locale(),
		TimeZone:   delivery.TimeZone,
		PolicyZone: notes.UsedPolicyZone(),
		LinkBytes:  len(delivery.UnsubscribeURL),
		Essential:  delivery.Essential,
		HasCC:      core.Of(delivery).HasCC,
		Checksum:   new(reveal.Checksum(message)),
	}

	if choice := notes.Choice(); choice != nil {
		record.ChosenTitle = &choice.Title
	}

	if len(delivery.Items) == len(items) {
		return record.Encode()
	}

	// A hook that clears Items, or leaves the stored summary as it is, has omitted nothing from the message.
	byHook := len(delivery.Items) > 0 && !bytes.Equal(delivery.Payload, job.Payload)
	record.Omissions = map[uuid.UUID]store.Omission{}
	for _, item := range items {
		if why, ok := notes.Omitted(item.ID); ok {
			inEveryAttempt := job.RedriveCount == 0 && why.Since.Before(job.FirstAttemptAt)
			record.Omissions[item.ID] = store.Omission{Reason: why.Reason, Always: inEveryAttempt}
			record.Omitted = append(record.Omitted, item.ID)
			continue
		}

		if byHook && !slices.ContainsFunc(delivery.Items, func(kept DigestItem) bool { return kept.ID == item.ID }) {
			record.Omissions[item.ID] = store.Omission{Reason: store.OmittedByHook}
			record.Omitted = append(record.Omitted, item.ID)
		}
	}

	return record.Encode()
}
