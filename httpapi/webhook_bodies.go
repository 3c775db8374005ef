package httpapi

import (
	"fmt"
	"slices"
	"time"

	"github.com/google/uuid"

	"github.com/notifyq/notifyq"
)

// receiverBody is an endpoint of a tenant or of the operator.
type receiverBody struct {
	_            struct{}   `additionalProperties:"true"`
	ID           string     `json:"id,omitempty" doc:"Can replace the name in paths. The operator's endpoints have no id, tenant, url, events or createdAt"`
	Name         string     `json:"name" example:"crm"`
	Tenant       *string    `json:"tenant,omitempty"`
	URL          string     `json:"url,omitempty"`
	Events       *[]string  `json:"events,omitempty" doc:"The topics that are sent; empty for all"`
	Secret       string     `json:"secret,omitempty" doc:"The signing secret, returned only when the endpoint is created"`
	CreatedAt    *timestamp `json:"createdAt,omitempty"`
	Failures     int64      `json:"failures" minimum:"0" doc:"Number of failures since the last successful delivery"`
	FailingSince timestamp  `json:"failingSince" nullable:"true"`
	DisabledAt   timestamp  `json:"disabledAt" nullable:"true"`
	Reason       *string    `json:"reason" doc:"Why the endpoint is disabled: gone, failing or manual"`
}

func newWebhookBody(e *notifyq.WebhookEndpoint) receiverBody {
	body := newReceiverBody(&e.EndpointStatus)
	body.ID, body.Tenant, body.URL = e.ID, &e.Tenant, e.URL
	body.Events, body.CreatedAt = new(append([]string{}, e.Events...)), new(timestamp(e.CreatedAt))
	return body
}

type createWebhookBody struct {
	Name   string   `json:"name" maxLength:"64" doc:"Unique within the tenant: letters, digits, _, . and -, starting with a letter"`
	URL    string   `json:"url" maxLength:"2048" doc:"A public http or https URL without credentials"`
	Events []string `json:"events,omitempty" maxItems:"50" doc:"The topics to send; a trailing * matches any suffix. Empty or absent for all"`
	Reason string   `json:"reason,omitempty" maxLength:"255" doc:"The reason, recorded in the audit log with the caller's name"`
}

type updateWebhookBody struct {
	URL    string   `json:"url,omitempty" maxLength:"2048" doc:"The new URL, which also receives pending deliveries"`
	Events []string `json:"events,omitempty" maxItems:"50" doc:"The topics to send from now on; empty for all"`
	Reason string   `json:"reason,omitempty" maxLength:"255" doc:"The reason, recorded in the audit log with the caller's name"`
}

type webhookActionBody struct {
	Reason string `json:"reason,omitempty" maxLength:"255" doc:"The reason, recorded in the audit log with the caller's name"`
}

type rotateSecretBody struct {
	OverlapSeconds int    `json:"overlapSeconds,omitempty" minimum:"0" maximum:"604800" doc:"How long the replaced secret also signs. Defaults to 86,400"`
	Reason         string `json:"reason,omitempty" maxLength:"255" doc:"The reason, recorded in the audit log with the caller's name"`
}

type replayWebhookBody struct {
	EventID string `json:"eventId,omitempty" format:"uuid"`
	State   string `json:"state,omitempty" enum:"pending,published,parked"`
	Since   string `json:"since,omitempty" format:"date-time" doc:"Only events created at or after this time"`
	Until   string `json:"until,omitempty" format:"date-time" doc:"Only events created before this time"`
	Cursor  string `json:"cursor,omitempty" doc:"The nextCursor of the previous response"`
	Reason  string `json:"reason,omitempty" maxLength:"255" doc:"The reason, recorded in the audit log with the caller's name"`
}

type webhookSecretBody struct {
	_      struct{} `additionalProperties:"true"`
	Secret string   `json:"secret" doc:"The new signing secret, which cannot be retrieved later"`
}

type webhookTestBody struct {
	_       struct{} `additionalProperties:"true"`
	EventID string   `json:"eventId" format:"uuid"`
}

type deletedWebhookBody struct {
	_       struct{} `additionalProperties:"true"`
	Deleted bool     `json:"deleted"`
}

type replayedWebhookBody struct {
	_          struct{} `additionalProperties:"true"`
	Replayed   int      `json:"replayed" minimum:"0"`
	NextCursor *string  `json:"nextCursor" doc:"If it is not null, repeat the request with this cursor"`
}

type webhookDeliveriesBody struct {
	_          struct{}              `additionalProperties:"true"`
	Items      []webhookDeliveryBody `json:"items" nullable:"false"`
	NextCursor *string               `json:"nextCursor"`
}

type webhookDeliveryBody struct {
	_             struct{}  `additionalProperties:"true"`
	ID            string    `json:"id" format:"uuid"`
	EventID       string    `json:"eventId" format:"uuid" doc:"The webhook-id header"`
	JobID         *string   `json:"jobId" format:"uuid"`
	Topic         string    `json:"topic"`
	State         string    `json:"state" doc:"pending, published or parked"`
	ParkedReason  *string   `json:"parkedReason" doc:"exhausted, refused or disabled"`
	Failures      int       `json:"failures" minimum:"0" doc:"Number of failed attempts since the delivery was created or replayed"`
	LastError     *string   `json:"lastError"`
	CreatedAt     timestamp `json:"createdAt"`
	NextAttemptAt timestamp `json:"nextAttemptAt" nullable:"true"`
	FinishedAt    timestamp `json:"finishedAt" nullable:"true" doc:"When the delivery was published or parked"`
}

func newWebhookDeliveryBody(d *notifyq.WebhookDelivery) webhookDeliveryBody {
	body := webhookDeliveryBody{
		ID: d.ID.String(), EventID: d.EventID.String(), Topic: d.Topic, State: string(d.State), ParkedReason: orNull(string(d.ParkedReason)),
		Failures: d.Failures, LastError: orNull(d.LastError),
		CreatedAt: timestamp(d.CreatedAt), NextAttemptAt: timestamp(d.NextAttemptAt), FinishedAt: timestamp(d.FinishedAt),
	}
	if d.JobID != uuid.Nil {
		body.JobID = orNull(d.JobID.String())
	}
	return body
}

// webhookRequest holds the input of any route for a tenant's endpoint.
type webhookRequest struct {
	endpoints notifyq.WebhookEndpoints
	name      string
	settings  notifyq.WebhookSettings
	filter    notifyq.WebhookDeliveryFilter
	overlap   time.Duration
	op        notifyq.Operation
}

// decode reads the members that d's model declares.
func (r *webhookRequest) decode(d *decoder, body []byte) {
	for name, value := range d.members(body) {
		field := string(name)
		if !slices.Contains(memberNames(d.model), field) {
			d.unknown(name)
			continue
		}
		switch field {
		case "name":
			r.name = d.text(field, value)
		case "url":
			r.settings.URL = d.filter(field, value)
		case "events":
			r.settings.Events = decodeTopics(d, value)
		case "overlapSeconds":
			seconds := d.integer(field, value)
			d.is(seconds >= 0 && seconds <= 604_800, field, value, "must be between 0 and 604,800 (7 days)")
			r.overlap = time.Duration(seconds) * time.Second
		case "reason":
			r.op.Reason = d.text(field, value)
		default:
			if text := d.filter(field, value); text != "" {
				r.setFilter(d, field, text)
			}
		}
	}
}

// setFilter reads a body member or query parameter that selects deliveries.
func (r *webhookRequest) setFilter(d *decoder, field, text string) {
	validTime := true
	switch f := &r.filter; field {
	case "eventId":
		id, err := uuid.Parse(text)
		if f.EventID = id; err != nil || id == uuid.Nil {
			d.fault(field, "must be the UUID of an event")
		}
	case "state":
		f.State = normalize(text, []notifyq.WebhookState{notifyq.WebhookPending, notifyq.WebhookPublished, notifyq.WebhookParked})
	case "since":
		f.Since, validTime = parseTime(text)
	case "until":
		f.Until, validTime = parseTime(text)
	case "cursor":
		f.Cursor = text
	}
	if !validTime {
		d.fault(field, timeRule)
	}
}

func decodeTopics(d *decoder, array []byte) []string {
	topics := []string{}
	if !d.is(array[0] == '[', "events", array, "must be an array of topics") {
		return nil
	}
	for value := range elements(array) {
		if topics = append(topics, d.text(fmt.Sprintf("events[%d]", len(topics)), value)); d.broken != nil {
			break
		}
	}
	return topics
}
