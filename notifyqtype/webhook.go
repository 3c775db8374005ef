package notifyqtype

import (
	"log/slog"
	"slices"
	"time"

	"github.com/google/uuid"
)

// WebhookEndpoint is a URL that receives one tenant's events.
type WebhookEndpoint struct {
	// EndpointStatus holds the name and health. Its Reason is "manual" after WebhookEndpoints.Disable.
	EndpointStatus
	// WebhookSettings never has Secret or Headers here.
	WebhookSettings
	HeaderNames []string // sorted
	ID          string   // identifies the endpoint in logs
	Tenant      string
	CreatedAt   time.Time
}

// LogValue identifies the endpoint. It omits the URL, which can contain a token.
func (e WebhookEndpoint) LogValue() slog.Value {
	return slog.GroupValue(slog.String("id", e.ID), slog.String("tenant", e.Tenant), slog.String("name", e.Name))
}

// WebhookSettings holds the settings of a tenant's endpoint.
type WebhookSettings struct {
	// URL is an http or https URL of at most 2,048 bytes, without a fragment. A login, as in https://ann:secret@example.com,
	// is removed from the URL and becomes the header Authorization.
	URL string

	// Events lists up to 50 topics to send, such as "invoice.paid". A trailing "*" matches any suffix, but a pattern that matches
	// one of notifyq's topics matches none of the application's. "@application" matches all of the application's topics, and
	// "@notifyq" all of notifyq's.
	//
	// "*" and an empty list select every offered topic. They become "@notifyq", and also "@application" if the application offers
	// topics. If it offers only its own, they are refused.
	Events []string

	// Secret is an existing signing secret, and only Create accepts it. It has at most 1,024 bytes of text, without control
	// characters, or white space, quotes or NAME= around it. If it is empty, one is generated. A private key, such as whsk_…, is
	// accepted only if TenantWebhooks.Headers is set, which must then sign with it.
	//
	// The header webhook-signature is signed with the decoded secret if that is "whsec_" and base64, and otherwise with its text.
	// Base64 without the prefix gets both signatures.
	Secret string `json:"-"`

	// Headers are sent with every request. There can be 10, with 4,096 bytes of printable ASCII in total. They are encrypted, and
	// cannot be retrieved later. The names that describe the event are refused, such as webhook-signature and a Content-Type other
	// than JSON. So are those that control HTTP, proxies or a cloud's metadata service, such as Host.
	Headers map[string]string `json:"-"`

	// Body is the format of the application's events. The default is TenantWebhooks.Body. It cannot be changed later.
	Body WebhookBody
}

// LogValue omits the URL, the secret and the headers.
func (s WebhookSettings) LogValue() slog.Value {
	return slog.GroupValue(slog.Any("events", s.Events), slog.String("body", string(s.Body)))
}

// WebhookBody is the format in which an endpoint receives the application's events. It does not apply to notifyq's own events.
type WebhookBody string

// The formats of a request's body.
const (
	WebhookBodyEnvelope WebhookBody = "envelope" // as shown for WebhookEvent
	WebhookBodyData     WebhookBody = "data"     // only WebhookEvent.Data
)

// TopicWebhookTest is the topic of the event that notifyq.WebhookEndpoints.SendTest sends.
const TopicWebhookTest = "webhook.test"

// WebhookState is the state of a [WebhookDelivery].
type WebhookState string

// The states of a webhook delivery.
const (
	WebhookPending   WebhookState = "pending"   // it waits for an attempt, or is being sent
	WebhookPublished WebhookState = "published" // it succeeded
	WebhookParked    WebhookState = "parked"    // it failed, or its endpoint is disabled, and it is no longer retried
)

// WebhookUnpublished selects the deliveries that have not succeeded in a [WebhookDeliveryFilter]. Resend them after an outage.
const WebhookUnpublished WebhookState = "unpublished"

// WebhookDelivery is the delivery of one event to one of a tenant's endpoints.
type WebhookDelivery struct {
	ID            uuid.UUID // identifies the delivery in logs
	EventID       uuid.UUID // the same for every endpoint, attempt and resend
	JobID         uuid.UUID // zero if the event is not about a job
	Topic         string
	State         WebhookState
	ParkedReason  ParkedReason // why it is no longer retried
	Failures      int          // failed attempts since the delivery was created or resent
	LastStatus    int          // the HTTP status of the last attempt, or 0 if it got no response or none is logged
	LastError     string       // why the last attempt failed, or why none can be made; empty once it has succeeded
	CreatedAt     time.Time
	NextAttemptAt time.Time // zero unless an attempt is scheduled
	FinishedAt    time.Time // when it succeeded or failed

	// Body is the request body, exactly as it is sent. Only WebhookEndpoints.Delivery sets it. An erasure removes the
	// idempotency key and the user from the bodies of notifyq's events, both here and in later attempts.
	Body []byte

	// Attempts holds up to ten attempts, oldest first, including those before a resend. Only WebhookEndpoints.Delivery sets it.
	// An eleventh attempt replaces the oldest one with status 429, or else the oldest.
	Attempts []WebhookAttempt
}

// WithoutBodies returns a copy of d without the request body and the responses. Show it to those who may not see personal data.
func (d WebhookDelivery) WithoutBodies() WebhookDelivery {
	d.Body = nil
	d.Attempts = slices.Clone(d.Attempts)
	for i := range d.Attempts {
		d.Attempts[i].Response = ""
	}
	return d
}

// WebhookAttempt is one attempt to send a [WebhookDelivery].
type WebhookAttempt struct {
	At       time.Time     // when it began
	Status   int           // the HTTP status, or 0 if there was no response
	Duration time.Duration // in whole milliseconds
	Error    string        // empty if it succeeded

	// Response is the first 1 KB of a failed attempt's response body, without the endpoint's secrets. It ends in "… [truncated]" if
	// the body was longer. It can quote the request. For one of notifyq's own events, an erasure clears it and Interrupted, and
	// replaces the Error with "erased".
	Response string

	// Interrupted means that the worker recorded no result, for example because it crashed. The attempt then has an Error, but no
	// Status or Duration. At is when the worker's lease expired.
	Interrupted bool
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

	// Endpoints narrows the tenant's subscribers to those with one of up to 1,000 names or IDs. Nil means every subscriber, and
	// an empty list nobody. An unknown name is ignored.
	Endpoints []string
}
