package api

import (
	"time"

	"github.com/notifyq/notifyq/notifyqtype"
)

// Priorities has the priorities by name. An omitted one is zero.
var Priorities = map[string]notifyqtype.Priority{
	"LOW":    notifyqtype.PriorityLow,
	"NORMAL": notifyqtype.PriorityNormal,
	"HIGH":   notifyqtype.PriorityHigh,
}

// NewJob converts a job. It leaves out the lease, and the members that only some bodies have.
func NewJob(job *notifyqtype.Job) Job {
	body := Job{
		ID:             job.ID.String(),
		Status:         string(job.Status),
		Tenant:         job.Tenant,
		IdempotencyKey: job.IdempotencyKey,
		Recipient:      job.Recipient,
		Channel:        string(job.Channel),
		Priority:       job.Priority.String(),
		ScheduledAt:    At(job.ScheduledAt),
		NextAttemptAt:  At(job.NextAttemptAt),
		ExpiresAt:      At(job.ExpiresAt),
		AttemptCount:   job.AttemptCount,
		MaxAttempts:    job.MaxAttempts,
		LastError:      Text(job.LastError),
		ErrorCode:      Text(job.ErrorCode),
		Reason:         Text(job.Reason),
		ProviderID:     Text(job.ProviderID),
		Provider:       Text(job.Provider),
		Warning:        Text(job.Warning),
		SentAt:         At(job.SentAt),
		FailedAt:       At(job.FailedAt),
		DeadLetteredAt: At(job.DeadLetteredAt),
		CancelledAt:    At(job.CancelledAt),
		RedriveCount:   job.RedriveCount,
		LastRedrivenAt: At(job.LastRedrivenAt),
		CreatedAt:      At(job.CreatedAt),
		UpdatedAt:      At(job.UpdatedAt),

		User:            Text(job.User),
		Group:           Text(job.Group),
		Category:        Text(job.Category),
		TimeZone:        Text(job.TimeZone),
		Sensitive:       job.Sensitive,
		FallbackID:      OptionalID(job.FallbackID),
		FallbackFor:     OptionalID(job.FallbackFor),
		FallbackStarted: job.FallbackStarted,
		DigestID:        OptionalID(job.DigestID),
		DigestSize:      job.DigestSize,
		DeliveryState:   Text(job.DeliveryState),
		DeliveryStateAt: At(job.DeliveryStateAt),
	}

	if job.Digest.Window != 0 || job.DigestSize != 0 {
		body.Digest = &JobDigest{Key: job.Digest.Key, WindowSeconds: int64(job.Digest.Window / time.Second)}
	}
	return body
}

// NewAttempt converts an attempt.
func NewAttempt(attempt *notifyqtype.Attempt) Attempt {
	return Attempt{
		RedriveCount: attempt.RedriveCount,
		Number:       attempt.Number,
		StartedAt:    At(attempt.StartedAt),
		EndedAt:      At(attempt.EndedAt),
		Class:        attempt.Class,
		Error:        Text(attempt.Error),
		ErrorCode:    Text(attempt.ErrorCode),
		Provider:     Text(attempt.Provider),
		Worker:       Text(attempt.Worker),
	}
}

// NewJobReport converts a delivery report.
func NewJobReport(report *notifyqtype.Report) JobReport {
	return JobReport{
		Kind:          string(report.Kind),
		At:            At(report.At),
		Provider:      report.Provider,
		ProviderID:    Text(report.ProviderID),
		Address:       Text(report.Address),
		Code:          Text(report.Code),
		Detail:        Text(report.Detail),
		Authenticated: !report.Unauthenticated,
	}
}
