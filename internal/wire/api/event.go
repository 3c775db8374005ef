package api

import "time"

// These types document webhook bodies. The bodies are written elsewhere, and a test in httpapi compares the two.

// WebhookCommon has the members of every webhook body.
type WebhookCommon struct {
	EventID   string    `json:"eventId" format:"uuid" doc:"The same as the webhook-id header"`
	Timestamp time.Time `json:"timestamp"`
}

// WebhookDetails has the attributes by which an event can be routed.
type WebhookDetails struct {
	Tenant         string `json:"tenant,omitempty" doc:"Absent for the default tenant"`
	Channel        string `json:"channel,omitempty" example:"EMAIL"`
	IdempotencyKey string `json:"idempotencyKey,omitempty" doc:"Erasure masks or removes it"`
	User           string `json:"user,omitempty" doc:"Erasure removes it"`
	Group          string `json:"group,omitempty"`
	Category       string `json:"category,omitempty"`
	Reason         string `json:"reason,omitempty" doc:"Why the job ended, or the type of the suppression" example:"expired"`
}

// JobWebhook reports that a job has finished.
type JobWebhook struct {
	_ struct{} `additionalProperties:"true"`
	WebhookCommon
	JobID        string `json:"jobId" format:"uuid"`
	Status       string `json:"status" enum:"SENT,FAILED,DEAD_LETTERED"`
	AttemptCount int    `json:"attemptCount" minimum:"0"`
	WebhookDetails
}

// ReportWebhook passes on a delivery report.
type ReportWebhook struct {
	_ struct{} `additionalProperties:"true"`
	WebhookCommon
	Type          string `json:"type" doc:"The topic" example:"notification.bounced"`
	JobID         string `json:"jobId" format:"uuid"`
	DeliveryState string `json:"deliveryState,omitempty" doc:"The job's delivery state after the report" example:"bounced"`
	Kind          string `json:"kind" doc:"The kind of report" example:"soft_bounced"`
	Copy          bool   `json:"copy" doc:"Whether the report is about a copy's address instead of the job's recipient"`
	Provider      string `json:"provider" example:"ses"`
	Code          string `json:"code,omitempty" doc:"The vendor's status code" example:"5.1.1"`
	WebhookDetails
}

// RequestWebhook reports the outcome of an idempotency key.
type RequestWebhook struct {
	_ struct{} `additionalProperties:"true"`
	WebhookCommon
	Type      string `json:"type" doc:"The topic" example:"request.finished"`
	JobID     string `json:"jobId" format:"uuid" doc:"The job that you scheduled"`
	Outcome   string `json:"outcome" enum:"sent,unknown,failed,cancelled"`
	DecidedBy string `json:"decidedBy" format:"uuid" doc:"The job that the outcome describes: your job, its digest or its fallback"`
	Sequence  int    `json:"sequence" minimum:"1" doc:"Keep the event with the highest sequence for each jobId"`
	WebhookDetails
}

// SuppressionWebhook reports that a suppression was added or removed.
type SuppressionWebhook struct {
	_ struct{} `additionalProperties:"true"`
	WebhookCommon
	Type          string `json:"type" doc:"The topic" example:"suppression.added"`
	SuppressionID string `json:"suppressionId" format:"uuid"`
	Address       string `json:"address,omitempty" doc:"Absent if it was erased"`
	JobID         string `json:"jobId,omitempty" format:"uuid" doc:"The job that caused the suppression"`
	Provider      string `json:"provider,omitempty"`
	Code          string `json:"code,omitempty" doc:"The provider's error code"`
	Refused       bool   `json:"refused,omitempty" doc:"A provider's refusal of a call caused the suppression"`
	WebhookDetails
}

// RestoreWebhook records a change that a replay can apply to a restored database.
type RestoreWebhook struct {
	_ struct{} `additionalProperties:"true"`
	WebhookCommon
	Type          string     `json:"type" doc:"The topic" example:"recipient.erased"`
	Tenant        string     `json:"tenant,omitempty" doc:"Absent for the default tenant, and with allTenants"`
	AllTenants    bool       `json:"allTenants,omitempty"`
	AddressHashes []string   `json:"addressHashes,omitempty" doc:"Keyed hashes of the address's spellings"`
	TenantHash    string     `json:"tenantHash,omitempty" doc:"Ties the event to this installation"`
	UserHash      string     `json:"userHash,omitempty" doc:"A keyed hash of the user's ID"`
	ProfileHash   string     `json:"profileHash,omitempty" doc:"Tells a stored user from a later one with the same ID"`
	Channel       string     `json:"channel,omitempty"`
	Category      string     `json:"category,omitempty" doc:"Absent for all categories"`
	Enabled       bool       `json:"enabled,omitempty" doc:"The user opted in"`
	WholeCategory bool       `json:"wholeCategory,omitempty" doc:"The preference is about all channels, so channel has no meaning"`
	ChosenAt      *time.Time `json:"chosenAt,omitempty" doc:"Orders the user's preferences. A sign-up's opt-out is dated 1970"`
	Removed       bool       `json:"removed,omitempty" doc:"The suppression, preference or contact was deleted"`
	Reason        string     `json:"reason,omitempty" doc:"The type of the suppression"`
	Provider      string     `json:"provider,omitempty"`
	Source        string     `json:"source,omitempty" doc:"Where the recipient opted out"`
	JobCategory   string     `json:"jobCategory,omitempty" doc:"The categories of the jobs that caused the suppression"`
	ExpiresAt     *time.Time `json:"expiresAt,omitempty"`
	Frequency     string     `json:"frequency,omitempty"`
	QuietFrom     string     `json:"quietFrom,omitempty" doc:"Absent if the user has removed the quiet hours"`
	QuietUntil    string     `json:"quietUntil,omitempty"`
	Device        bool       `json:"device,omitempty" doc:"The contact is a device"`
	NoticeHashes  []string   `json:"noticeHashes,omitempty" doc:"Keyed hashes of up to 500 notices' keys"`
	GroupHash     string     `json:"groupHash,omitempty" doc:"A keyed hash of the notices' group"`
	DueFrom       *time.Time `json:"dueFrom,omitempty" doc:"Only the inbox items that were scheduled for this time or later were removed"`
	StoredBefore  *time.Time `json:"storedBefore,omitempty" doc:"Only the inbox items that were written before this time were removed"`

	SharedSuppressions bool `json:"sharedSuppressions,omitempty" doc:"The erasure also reduced suppressions for all tenants to hashes"`
}

// EndpointWebhook reports that a relay has disabled a tenant's endpoint.
type EndpointWebhook struct {
	_ struct{} `additionalProperties:"true"`
	WebhookCommon
	Type         string `json:"type" doc:"The topic" example:"notifyq.endpoint.disabled"`
	Tenant       string `json:"tenant,omitempty" doc:"Absent for the default tenant"`
	EndpointID   string `json:"endpointId" format:"uuid"`
	EndpointName string `json:"endpointName" example:"crm"`
	Reason       string `json:"reason" enum:"gone,failing" doc:"The endpoint answered 410, or failed for five days"`
}

// ApplicationWebhook carries an event that the application sent to a tenant.
type ApplicationWebhook struct {
	_ struct{} `additionalProperties:"true"`
	WebhookCommon
	Type   string         `json:"type" doc:"The topic" example:"invoice.paid"`
	Data   map[string]any `json:"data" doc:"The object that the application sent, unchanged"`
	Tenant string         `json:"tenant,omitempty" doc:"Absent for the default tenant"`
}

// TestWebhook is the body of a test event.
type TestWebhook struct {
	_ struct{} `additionalProperties:"true"`
	WebhookCommon
	Type string         `json:"type" doc:"The topic" example:"webhook.test"`
	Data map[string]any `json:"data" doc:"An object with a message. An endpoint whose body is data gets only this"`
	WebhookDetails
}
