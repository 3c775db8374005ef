package notifyq

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"time"

	"github.com/google/uuid"

	"github.com/notifyq/notifyq/internal/store"
)

// Fallback is a second message, which is sent if a notification (the primary) fails or misses a deadline. It is stored
// as a separate job, and inherits the primary's tenant, priority, attempt limit, OnAmbiguous, group, category, time zone
// and Sensitive.
//
// It is cancelled if the primary is sent or cancelled. The recipient can get both only after an attempt with an unknown
// outcome, and never with [AmbiguousPark].
type Fallback struct {
	// After is the deadline, counted from the primary's due time. A primary that is still pending then is cancelled; an
	// attempt in flight finishes first. The default and maximum is [Horizon], so by default only a failure starts the
	// fallback.
	After time.Duration
	// Channel, Recipient and Payload are required, and follow the rules of [Notification].
	Channel   Channel
	Recipient string
	Payload   json.RawMessage
	// ExpiresAt defaults to the primary's, so both expire together. With a later time, the primary's expiry also starts
	// the fallback.
	ExpiresAt time.Time
}

func (f *Fallback) checkTimes(primaryExpiresAt time.Time) error {
	switch {
	case f.After < 0:
		return invalid("After", "must not be negative")
	case f.After > Horizon:
		return invalid("After", "must be at most 365 days")
	case f.ExpiresAt.IsZero():
	case primaryExpiresAt.IsZero():
		return invalid("ExpiresAt", "requires an expiry on the notification")
	case f.ExpiresAt.Before(primaryExpiresAt):
		return invalid("ExpiresAt", "must not be before the notification's expiry")
	}
	return nil
}

// newJobWithFallback is newJob for a notification with a Fallback. Validators see the two messages separately.
func (c *Client) newJobWithFallback(n Notification) (store.NewJob, error) {
	if n.Digest != nil {
		return store.NewJob{}, invalid("Fallback", "cannot be combined with Digest")
	}
	f := n.Fallback
	n.Fallback = nil
	job, primaryErr := c.newJob(n)
	if err := f.checkTimes(n.ExpiresAt); err != nil || job.Key == "" {
		return store.NewJob{}, cmp.Or(primaryErr, inFallback(err))
	}
	n.Channel, n.Recipient, n.Payload = f.Channel, f.Recipient, f.Payload
	if !f.ExpiresAt.IsZero() {
		n.ExpiresAt = f.ExpiresAt
	}
	second, err := c.newJob(n)
	if err = cmp.Or(primaryErr, inFallback(err)); second.Key == "" {
		return store.NewJob{}, err
	}
	second.ExpiresAt = wholeMicros(f.ExpiresAt)
	job.Fallback = &store.NewFallback{NewJob: second, After: (f.After + time.Microsecond - 1).Truncate(time.Microsecond)}
	return job, err
}

// inFallback attributes a validation error to the fallback.
func inFallback(err error) error {
	var broken *InvalidError
	if errors.As(err, &broken) {
		return invalid("Fallback."+broken.Field, broken.Rule)
	}
	return err
}

// cancelFallback extends a job's cancellation to its fallback. It returns ErrNotCancellable if the fallback was sent.
func (c *Client) cancelFallback(ctx context.Context, q store.Querier, job *Job) (err error) {
	switch {
	case job.FallbackID == uuid.Nil:
	case job.Status == StatusCancelled:
		if err = c.store.CancelFallback(ctx, q, job.FallbackID); err == nil && job.FallbackStarted {
			return c.checkNotSent(ctx, q, job.FallbackID)
		}
	case job.Status == StatusProcessing: // CancelByKey may have marked it
		err = c.store.SettleFallbacksOf(ctx, q, job.ID)
	}
	return databaseError("cancel", err)
}

func (c *Client) checkNotSent(ctx context.Context, q store.Querier, id uuid.UUID) error {
	job, err := c.get(ctx, q, id)
	if job.Status == StatusSent || errors.Is(err, ErrNotFound) { // a deleted job may have been sent
		return ErrNotCancellable
	}
	return err
}
