package notifyqtype

import "time"

// Limits and defaults for notifications. Scheduling returns an [*InvalidError] for the first limit that is exceeded.
// Horizon is how far ahead a notification can be scheduled, unless [TenantLimits] sets another horizon.
const (
	MaxIdempotencyKeyBytes = 255
	MaxRecipientBytes      = 320      // RFC 5321: 64 for the local part, 255 for the domain, and the @
	MaxPayloadBytes        = 64 << 10 // default for channels other than EMAIL
	MaxPayloadDepth        = 64       // the top-level value has depth 1
	MaxChannelBytes        = 64
	MaxTenantBytes         = 64
	MaxUserBytes           = 255
	MaxAttemptsLimit       = 1000
	MaxBatch               = 10_000   // notifications per ScheduleMany call
	MaxBatchPayloadBytes   = 64 << 20 // total payload size per ScheduleMany call
	Horizon                = 365 * 24 * time.Hour
	DefaultMaxAttempts     = MaxAttemptsLimit // retries are limited by RetryPolicy.GiveUpAfter instead
	DefaultSchema          = "notifyq"
)

// MaxReports is the largest number of reports in one call to notifyq.Client.RecordReports.
const MaxReports = 10_000

// MaxWebhookDataBytes limits [WebhookEvent.Data]. Each subscribed endpoint stores a copy.
const MaxWebhookDataBytes = 256 << 10

// Size limits for application events.
const (
	MaxTopicBytes     = 255
	MaxEventKeyBytes  = 255
	MaxEventBodyBytes = 1 << 20
	MaxEventBatch     = 1000 // events per PublishManyTx call
)
