package jobs

import (
	"github.com/notifyq/notifyq/internal/action"
	"github.com/notifyq/notifyq/internal/base/mask"
	"github.com/notifyq/notifyq/internal/store"
	"github.com/notifyq/notifyq/notifyqtype"
)

func AttemptsFromRows(rows []store.Attempt) []notifyqtype.Attempt {
	attempts := make([]notifyqtype.Attempt, len(rows))
	for i, r := range rows {
		attempts[i] = notifyqtype.Attempt{
			RedriveCount: int(r.RedriveCount),
			Number:       int(r.Number),
			StartedAt:    action.UTC(r.StartedAt),
			EndedAt:      action.UTC(r.EndedAt),
			Class:        r.Class,
			Error:        r.Error,
			ErrorCode:    r.ErrorCode,
			Provider:     r.Provider,
			Worker:       r.Worker,
		}
	}

	return attempts
}

// FromRow converts a stored row to a Job.
func FromRow(row *store.Job) notifyqtype.Job {
	job := notifyqtype.Job{
		ID:                    row.ID,
		Status:                store.StatusOf(row.Status),
		Tenant:                row.Tenant,
		IdempotencyKey:        visibleKey(row),
		Recipient:             row.Recipient,
		Channel:               notifyqtype.Channel(row.Channel),
		Priority:              notifyqtype.Priority(row.Priority),
		ScheduledAt:           action.UTC(row.ScheduledAt),
		NextAttemptAt:         action.UTC(row.NextAttemptAt),
		ExpiresAt:             action.UTC(row.ExpiresAt),
		AttemptCount:          int(row.AttemptCount),
		MaxAttempts:           int(row.MaxAttempts),
		LastError:             row.LastError,
		Reason:                row.Reason,
		ProviderID:            row.ProviderID,
		LockedBy:              row.LockedBy,
		LeasedUntil:           action.UTC(row.LeasedUntil),
		ErrorCode:             row.ErrorCode,
		Provider:              row.Provider,
		Warning:               row.Warning,
		Group:                 row.Group,
		Category:              row.Category,
		TimeZone:              row.TimeZone,
		Sensitive:             row.Sensitive,
		User:                  row.User,
		FallbackID:            row.FallbackID,
		FallbackFor:           row.FallbackFor,
		FallbackStarted:       row.FallbackStarted,
		Digest:                notifyqtype.Digest{Key: row.DigestKey, Window: row.DigestWindow},
		DigestID:              row.DigestID,
		DigestSize:            row.DigestSize,
		DeliveryState:         notifyqtype.DeliveryState(row.DeliveryState),
		DeliveryStateAt:       action.UTC(row.DeliveryStateAt),
		ErasedAt:              action.UTC(row.ErasedAt),
		RedriveCount:          int(row.RedriveCount),
		LastRedrivenAt:        action.UTC(row.LastRedrivenAt),
		ReconciliationGranted: row.Granted,
		CreatedAt:             action.UTC(row.Created),
		UpdatedAt:             action.UTC(row.Updated),
	}

	switch job.Status {
	case notifyqtype.StatusSent:
		job.SentAt = action.UTC(row.FinishedAt)
	case notifyqtype.StatusFailed:
		job.FailedAt = action.UTC(row.FinishedAt)
	case notifyqtype.StatusDeadLettered:
		job.DeadLetteredAt = action.UTC(row.FinishedAt)
	case notifyqtype.StatusCancelled:
		job.CancelledAt = action.UTC(row.FinishedAt)
	case notifyqtype.StatusPending, notifyqtype.StatusProcessing:
	}

	return job
}

// Visible converts a row for this client. Tenants do not see worker names or operators' reasons.
func Visible(c *action.Client, row *store.Job) notifyqtype.Job {
	j := FromRow(row)
	if c.Tenant != nil {
		j.LockedBy = ""
		if row.PrivateReason {
			j.Reason = ""
		}
	}
	return j
}

// visibleAttempts is like job, for a job's attempts.
func visibleAttempts(c *action.Client, rows []store.Attempt) []notifyqtype.Attempt {
	attempts := AttemptsFromRows(rows)
	if c.Tenant != nil {
		for i := range attempts {
			attempts[i].Worker = ""
		}
	}
	return attempts
}

// visibleKey returns the idempotency key to show. Earlier releases stored no masked key when they erased a job.
func visibleKey(row *store.Job) string {
	if row.ErasedAt.IsZero() {
		return row.Key
	}
	return mask.Key(row.Key, "")
}
