package notifyqtype

import (
	"context"
	"fmt"
	"log/slog"
	"net/http"
	"time"

	"github.com/google/uuid"
)

// WebhookSender connects to the endpoints that tenants own. Package publishers/webhook implements it, and package notifyqtest has
// a fake. Its methods are called concurrently. URLs are untrusted input.
type WebhookSender interface {
	// CheckURL returns an [*InvalidError] if the URL is not allowed. It must not perform I/O.
	CheckURL(url string) error

	// Send posts a request and returns the response, whatever its status. It must not follow redirects, and must return when
	// ctx is done.
	//
	// An error means that there was no response. The tenant can read its text. Mark it with notifyq.NotSent if the request cannot
	// have arrived.
	Send(ctx context.Context, r WebhookRequest) (WebhookResponse, error)
}

// WebhookRequest is one signed attempt to send an event to a tenant's endpoint.
type WebhookRequest struct {
	Endpoint WebhookEndpoint
	EventID  uuid.UUID
	Topic    string

	// Header has the names as they are sent, such as "webhook-id". Its method Get finds only those in canonical form.
	Header http.Header `json:"-"`

	// Body must not be modified.
	Body []byte
}

// LogValue identifies the request. It omits the URL, the headers and the body.
func (r WebhookRequest) LogValue() slog.Value {
	return slog.GroupValue(slog.Any("endpoint", r.Endpoint), slog.String("eventId", r.EventID.String()), slog.String("topic", r.Topic))
}

// WebhookResponse is an endpoint's response. Any 2xx status acknowledges the event.
type WebhookResponse struct {
	Status int

	// Header is read only for Retry-After and Date. It may be nil.
	Header http.Header

	// Body is the start of a failure's body. notifyq removes the secrets from it, and keeps 1 KB.
	Body []byte
}

// WebhookMessage is what the hook notifyq.TenantWebhooks.Headers can sign. Printing it shows only the event's ID.
type WebhookMessage struct {
	Endpoint WebhookEndpoint
	EventID  uuid.UUID // the same for every endpoint and attempt
	Topic    string
	Time     time.Time // of this attempt, as in the header webhook-timestamp

	// Secret is the one to use for a single signature. After a rotation, it stays the old secret until the overlap ends, because the
	// receiver may not have the new one yet. It is the exact text that was imported, or that notifyq returned.
	Secret string `json:"-"`

	// Secrets is for a header that can list several signatures. It has the new and the old secret during an overlap, and otherwise one.
	Secrets []string `json:"-"`

	// Signature is the value of the header webhook-signature, for a receiver that reads it under another name.
	Signature string `json:"-"`

	// Body is the exact body of the request. It must not be modified.
	Body []byte
}

// String returns the event's ID.
func (m WebhookMessage) String() string { return "webhook " + m.EventID.String() }

// Format implements fmt.Formatter. It prints String for every verb, so that %+v and %#v do not reveal secrets.
func (m WebhookMessage) Format(f fmt.State, _ rune) { _, _ = f.Write([]byte(m.String())) }

// LogValue implements slog.LogValuer and returns the same text as String.
func (m WebhookMessage) LogValue() slog.Value { return slog.StringValue(m.String()) }
