package notifyqtype

import (
	"time"

	"github.com/google/uuid"
)

// WebhookEndpoint is a URL that receives one tenant's events.
type WebhookEndpoint struct {
	// EndpointStatus holds the name and health. Its Reason is "manual" after WebhookEndpoints.Disable.
	EndpointStatus
	WebhookSettings
	ID        string // identifies the endpoint in logs
	Tenant    string
	CreatedAt time.Time
}

// WebhookSettings holds the settings that can be changed after an endpoint is created.
type WebhookSettings struct {
	// URL is an http or https URL of at most 2,048 bytes, without credentials or a fragment.
	URL string

	// Events lists up to 50 topics to send, such as "notification.failed". A trailing "*" matches any suffix. An empty list
	// matches all of notifyq's topics. The application's topics need their name, or a pattern that matches none of notifyq's.
	Events []string
}

// TopicWebhookTest is the topic of the event that notifyq.WebhookEndpoints.SendTest sends.
const TopicWebhookTest = "webhook.test"

// WebhookState is the state of a [WebhookDelivery].
type WebhookState string

// The states of a webhook delivery.
const (
	WebhookPending   WebhookState = "pending"
	WebhookPublished WebhookState = "published"
	WebhookParked    WebhookState = "parked"
)

// WebhookUnpublished selects both pending and parked deliveries in a [WebhookDeliveryFilter]. Replay them after an outage.
const WebhookUnpublished WebhookState = "unpublished"

// WebhookDelivery is the delivery of one event to one of a tenant's endpoints.
type WebhookDelivery struct {
	ID            uuid.UUID // identifies the delivery in logs
	EventID       uuid.UUID // the same for every endpoint, attempt and replay
	JobID         uuid.UUID // zero if the event is not about a job
	Topic         string
	State         WebhookState
	ParkedReason  ParkedReason
	Failures      int    // failed attempts since the delivery was created or replayed
	LastError     string // includes the status and the redacted body of the response, if there was one
	CreatedAt     time.Time
	NextAttemptAt time.Time // zero unless an attempt is scheduled
	FinishedAt    time.Time // when it was published or parked
}

// WebhookDeliveryFilter selects one page of an endpoint's deliveries. All fields are optional.
type WebhookDeliveryFilter struct {
	EventID uuid.UUID
	State   WebhookState
	Since   time.Time // the earliest CreatedAt
	Until   time.Time // exclusive
	Limit   int       // 1 to 1,000; the default is 50 for Deliveries and 1,000 for Replay
	Cursor  string    // next from the previous call
}

// WebhookEvent is an application's event for a tenant's endpoints. They receive it in this body:
//
//	{"eventId":"019b…","type":"invoice.paid","timestamp":"2026-01-02T03:04:05.678Z","data":{"invoice":17},"tenant":"acme"}
type WebhookEvent struct {
	// Topic must be listed in TenantWebhooks.Topics.
	Topic string

	// Data is a JSON object of at most 256 KiB, and arrives as it is written. Erasure does not reach it, so send IDs instead of
	// personal data.
	Data []byte

	// ID is generated if it is uuid.Nil. An endpoint that has an event with this ID in its log gets no second one, even if the
	// topic or the data differs.
	ID uuid.UUID
}
