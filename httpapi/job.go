package httpapi

import (
	"time"

	"github.com/notifyq/notifyq"
)

// jobBody is the JSON form of a job. It omits the payload.
type jobBody struct {
	_              struct{}  `additionalProperties:"true"`
	ID             string    `json:"id" format:"uuid" doc:"The job ID, which is also the delivery key of every attempt"`
	Status         string    `json:"status" enum:"PENDING,PROCESSING,SENT,FAILED,DEAD_LETTERED,CANCELLED"`
	Tenant         string    `json:"tenant" doc:"Empty for the default tenant"`
	IdempotencyKey string    `json:"idempotencyKey" doc:"After erasure, the recipient is masked in the key"`
	Recipient      string    `json:"recipient" doc:"Empty after the job's personal data has been erased"`
	Channel        string    `json:"channel" example:"EMAIL"`
	Priority       string    `json:"priority" enum:"LOW,NORMAL,HIGH"`
	ScheduledAt    timestamp `json:"scheduledAt" doc:"The earliest delivery time"`
	NextAttemptAt  timestamp `json:"nextAttemptAt" nullable:"true" doc:"When the next attempt is due; null once the job has ended, and 9999-12-31 while a paused group holds it"`
	ExpiresAt      timestamp `json:"expiresAt" nullable:"true"`
	AttemptCount   int       `json:"attemptCount" minimum:"0" doc:"Number of attempts since the job was created or last redriven"`
	MaxAttempts    int       `json:"maxAttempts" minimum:"1"`
	LastError      *string   `json:"lastError" doc:"The error from the last failed attempt, including an attempt not counted because the provider was misconfigured"`
	ErrorCode      *string   `json:"errorCode" doc:"The vendor's code for lastError"`
	Reason         *string   `json:"reason" doc:"Why the job ended, or the reason for cancelling it. A tenant's key sees only reasons given by that tenant"`
	ProviderID     *string   `json:"providerId" doc:"The message ID assigned by the provider"`
	Provider       *string   `json:"provider" doc:"The name of the provider last called, if the channel has several"`
	Warning        *string   `json:"warning" doc:"A problem that the provider reported although it accepted the notification"`
	SentAt         timestamp `json:"sentAt" nullable:"true"`
	FailedAt       timestamp `json:"failedAt" nullable:"true"`
	DeadLetteredAt timestamp `json:"deadLetteredAt" nullable:"true"`
	CancelledAt    timestamp `json:"cancelledAt" nullable:"true"`
	RedriveCount   int       `json:"redriveCount" minimum:"0" doc:"Number of times the job has been redriven"`
	LastRedrivenAt timestamp `json:"lastRedrivenAt" nullable:"true"`
	CreatedAt      timestamp `json:"createdAt"`
	UpdatedAt      timestamp `json:"updatedAt"`

	Group           *string        `json:"group"`
	Category        *string        `json:"category"`
	TimeZone        *string        `json:"timeZone"`
	Sensitive       bool           `json:"sensitive" doc:"If true, the payload cannot be revealed and the job cannot be redriven"`
	FallbackID      *string        `json:"fallbackId" format:"uuid" doc:"The ID of this job's fallback"`
	FallbackFor     *string        `json:"fallbackFor" format:"uuid" doc:"On a fallback, the ID of its primary job"`
	FallbackStarted bool           `json:"fallbackStarted" doc:"True on both jobs once the fallback has replaced the primary"`
	Digest          *jobDigestBody `json:"digest" doc:"Null unless the job is a digest or a digest item"`
	DigestID        *string        `json:"digestId" format:"uuid" doc:"On a digest item, the ID of the digest that includes it"`
	DigestSize      int            `json:"digestSize" minimum:"0" doc:"On a digest, the number of items; otherwise 0"`
	DeliveryState   *string        `json:"deliveryState" doc:"dropped, delivered, bounced or complained; null until a delivery report arrives"`
	DeliveryStateAt timestamp      `json:"deliveryStateAt" nullable:"true" doc:"The time in that report"`

	Replaced int `json:"replaced,omitempty" doc:"Number of pending jobs that replace cancelled. Only in the response that creates the job"`
	InFlight int `json:"inFlight,omitempty" doc:"Number of replaced jobs that were processing and may still be sent. Only in the response that creates the job"`
}

type jobDigestBody struct {
	_             struct{} `additionalProperties:"true" nullable:"true"`
	Key           string   `json:"key"`
	WindowSeconds int64    `json:"windowSeconds" minimum:"0" doc:"An item's window; 0 on the digest itself"`
}

func newJobDigestBody(j *notifyq.Job) *jobDigestBody {
	if j.Digest.Window == 0 && j.DigestSize == 0 {
		return nil
	}
	return &jobDigestBody{Key: j.Digest.Key, WindowSeconds: int64(j.Digest.Window / time.Second)}
}

func newJobBody(j *notifyq.Job) jobBody {
	return jobBody{
		ID: j.ID.String(), Status: string(j.Status), Tenant: j.Tenant, IdempotencyKey: j.IdempotencyKey, Recipient: j.Recipient, Channel: string(j.Channel),
		Priority: j.Priority.String(), ScheduledAt: timestamp(j.ScheduledAt), NextAttemptAt: timestamp(j.NextAttemptAt),
		ExpiresAt: timestamp(j.ExpiresAt), AttemptCount: j.AttemptCount, MaxAttempts: j.MaxAttempts,
		LastError: orNull(j.LastError), Reason: orNull(j.Reason), ProviderID: orNull(j.ProviderID),
		ErrorCode: orNull(j.ErrorCode), Provider: orNull(j.Provider), Warning: orNull(j.Warning),
		SentAt: timestamp(j.SentAt), FailedAt: timestamp(j.FailedAt), DeadLetteredAt: timestamp(j.DeadLetteredAt),
		CancelledAt: timestamp(j.CancelledAt), RedriveCount: j.RedriveCount, LastRedrivenAt: timestamp(j.LastRedrivenAt),
		CreatedAt: timestamp(j.CreatedAt), UpdatedAt: timestamp(j.UpdatedAt),
		Group: orNull(j.Group), Category: orNull(j.Category), TimeZone: orNull(j.TimeZone), Sensitive: j.Sensitive,
		FallbackID: idOrNull(j.FallbackID), FallbackFor: idOrNull(j.FallbackFor), FallbackStarted: j.FallbackStarted,
		Digest: newJobDigestBody(j), DigestID: idOrNull(j.DigestID), DigestSize: j.DigestSize,
		DeliveryState: orNull(string(j.DeliveryState)), DeliveryStateAt: timestamp(j.DeliveryStateAt),
	}
}

func orNull(text string) *string {
	if text == "" {
		return nil
	}
	return &text
}

type attemptBody struct {
	_            struct{}  `additionalProperties:"true"`
	RedriveCount int       `json:"redriveCount" minimum:"0" doc:"Number of redrives before this attempt"`
	Number       int       `json:"number" minimum:"1" doc:"The attempt number, which restarts at 1 after each redrive"`
	StartedAt    timestamp `json:"startedAt" nullable:"true" doc:"Null for the successful attempt"`
	EndedAt      timestamp `json:"endedAt" nullable:"true"`
	Class        string    `json:"class" enum:"sent,transient,permanent,ambiguous,timeout,panic,lease_expired"`
	Error        *string   `json:"error"`
	ErrorCode    *string   `json:"errorCode" doc:"The vendor's code for the error"`
	Provider     *string   `json:"provider" doc:"The name of the provider called, if the channel has several"`
	Worker       *string   `json:"worker" doc:"Null for a key that is restricted to a tenant"`
}

func newAttemptBody(at *notifyq.Attempt) attemptBody {
	return attemptBody{
		RedriveCount: at.RedriveCount, Number: at.Number, StartedAt: timestamp(at.StartedAt), EndedAt: timestamp(at.EndedAt),
		Class: at.Class, Error: orNull(at.Error), Worker: orNull(at.Worker), ErrorCode: orNull(at.ErrorCode), Provider: orNull(at.Provider),
	}
}

func newReceiverBody(s *notifyq.EndpointStatus) receiverBody {
	return receiverBody{
		Name: s.Name, Failures: s.Failures, FailingSince: timestamp(s.FailingSince), DisabledAt: timestamp(s.DisabledAt),
		Reason: orNull(s.Reason),
	}
}
