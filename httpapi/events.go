package httpapi

import (
	"context"
	"net/http"
	"slices"
	"time"

	"github.com/danielgtaylor/huma/v2"

	"github.com/notifyq/notifyq"
)

type parkedEventBody struct {
	_            struct{}  `additionalProperties:"true"`
	ID           string    `json:"id" format:"uuid"`
	Topic        string    `json:"topic" example:"notification.sent"`
	Key          string    `json:"key"`
	JobID        *string   `json:"jobId" format:"uuid" doc:"Null for an application's own events"`
	Endpoint     *string   `json:"endpoint" doc:"Null if the publisher has no endpoints"`
	ParkedReason string    `json:"parkedReason" enum:"exhausted,refused,disabled"`
	Failures     int       `json:"failures" minimum:"0"`
	LastError    *string   `json:"lastError"`
	CreatedAt    timestamp `json:"createdAt"`
	ParkedAt     timestamp `json:"parkedAt"`
}

type parkedEventsBody struct {
	_          struct{}          `additionalProperties:"true"`
	Items      []parkedEventBody `json:"items" nullable:"false"`
	NextCursor *string           `json:"nextCursor" doc:"Null on the last page"`
}

func (a *api) parkedEventsEndpoint() endpoint {
	return endpoint{
		op: huma.Operation{
			OperationID: "list-parked-events", Method: http.MethodGet, Path: "/events/parked", Summary: "List parked events",
			Description: "Returns the events that are no longer retried, ordered by ID.", Tags: []string{tagWebhooks},
		},
		scope:      ScopeRead,
		allTenants: true,
		query: []parameter{
			{"endpoint", "Filter by webhook endpoint", &huma.Schema{Type: huma.TypeString}},
			{"limit", "The page size, from 1 to 1,000. The default is 50", &huma.Schema{Type: huma.TypeInteger}},
			{"cursor", "The nextCursor of the previous page", &huma.Schema{Type: huma.TypeString}},
		},
		successes: []success{{status: http.StatusOK, doc: "A page of parked events", body: parkedEventsBody{}}},
		serve: func(ctx context.Context, c *call) (reply, error) {
			limit, err := readLimit(c.query)
			if err != nil {
				return reply{}, err
			}
			page, err := c.client.ListParked(ctx, notifyq.ParkedParams{Endpoint: c.query.Get("endpoint"), Limit: limit, Cursor: c.query.Get("cursor")})
			items := make([]parkedEventBody, len(page.Events))
			for i := range page.Events {
				e := &page.Events[i]
				items[i] = parkedEventBody{
					ID: e.ID.String(), Topic: e.Topic, Key: e.Key, JobID: idOrNull(e.JobID), Endpoint: orNull(e.Endpoint),
					ParkedReason: string(e.Reason), Failures: e.Failures, LastError: orNull(e.LastError),
					CreatedAt: timestamp(e.CreatedAt), ParkedAt: timestamp(e.ParkedAt),
				}
			}
			return reply{body: parkedEventsBody{Items: items, NextCursor: orNull(page.Next)}}, err
		},
	}
}

type eventRetriedBody struct {
	_  struct{} `additionalProperties:"true"`
	ID string   `json:"id" format:"uuid"`
}

func (a *api) retryEventEndpoint() endpoint {
	return endpoint{
		op: huma.Operation{
			OperationID: "retry-event", Method: http.MethodPost, Path: "/events/{id}/retry", Summary: "Redrive a parked event",
			Description: "Makes the event due immediately, with the same ID. If its endpoint is disabled, it is parked again.",
			Tags:        []string{tagWebhooks},
		},
		scope:      ScopeOperate,
		allTenants: true,
		body:       reasonOnly(),
		successes:  []success{{status: http.StatusOK, doc: "The event is pending", body: eventRetriedBody{}}},
		problems:   []int{http.StatusNotFound, http.StatusConflict},
		serve: func(ctx context.Context, c *call) (reply, error) {
			id, err := c.pathID()
			if err != nil {
				return reply{}, err
			}
			reason, err := decodeReason(c.body)
			if err != nil {
				return reply{}, err
			}
			return reply{body: eventRetriedBody{ID: id.String()}}, c.client.RedriveEvent(ctx, id, c.operation(reason))
		},
	}
}

type retryEventsBody struct {
	Endpoint     string    `json:"endpoint,omitempty" minLength:"1" maxLength:"255" doc:"Filter by webhook endpoint"`
	ParkedReason string    `json:"parkedReason,omitempty" enum:"exhausted,refused,disabled" doc:"Filter by why the event was parked"`
	Since        time.Time `json:"since,omitempty" doc:"Include only events parked at or after this time"`
	Limit        int       `json:"limit,omitempty" minimum:"1" maximum:"1000" doc:"The maximum number of events to redrive. The default is 100"`
	PerSecond    float64   `json:"perSecond,omitempty" minimum:"0" maximum:"1000000" doc:"Number of events that become due per second; 0 makes all of them due immediately"`
	Reason       string    `json:"reason,omitempty" maxLength:"255" doc:"The reason, recorded in the audit log with the caller's name"`
}

type eventsRetriedBody struct {
	_         struct{} `additionalProperties:"true"`
	Retried   int      `json:"retried" minimum:"0"`
	Remaining int      `json:"remaining" minimum:"0" doc:"Number of matching events that remain, capped at 100,000"`
}

func (a *api) retryEventsEndpoint() endpoint {
	return endpoint{
		op: huma.Operation{
			OperationID: "retry-events", Method: http.MethodPost, Path: "/events/retry", Summary: "Redrive up to 1,000 parked events",
			Description: "Redrives matching events in ID order. Repeat the request to redrive the remaining events.",
			Tags:        []string{tagWebhooks},
		},
		scope:      ScopeOperate,
		allTenants: true,
		body: &bodyType{
			model: retryEventsBody{}, example: `{"limit": 500, "perSecond": 20, "reason": "the endpoint is fixed"}`,
			maxBytes: maxBodyBytes, optional: true,
		},
		successes: []success{{status: http.StatusOK, doc: "The result of the operation", body: eventsRetriedBody{}}},
		serve: func(ctx context.Context, c *call) (reply, error) {
			params, err := decodeRetryEvents(c.body)
			if err != nil {
				return reply{}, err
			}
			params.Operation.Actor = c.actor
			done, err := c.client.RedriveEvents(ctx, params)
			return reply{body: eventsRetriedBody{Retried: done.Retried, Remaining: done.Remaining}}, err
		},
	}
}

var parkedReasons = []notifyq.ParkedReason{notifyq.ParkedExhausted, notifyq.ParkedRefused, notifyq.ParkedDisabled}

func decodeRetryEvents(body []byte) (p notifyq.RedriveEventsParams, err error) {
	if len(body) == 0 {
		return p, nil
	}
	d := decoder{whole: "body", model: (*retryEventsBody)(nil)}
	if !d.object(body) {
		return p, d.err()
	}
	for name, value := range d.members(body) {
		switch field := string(name); field {
		case "endpoint":
			p.Endpoint = d.filter(field, value)
		case "parkedReason":
			p.Reason = word(&d, field, value, parkedReasons...)
		case "since":
			p.Since = d.time(field, value)
		case "limit":
			p.Limit = d.count(field, value, maxLimit)
		case "perSecond":
			p.PerSecond = d.number(field, value)
		case "reason":
			p.Operation.Reason = d.text(field, value)
		default:
			d.unknown(name)
		}
	}
	if err = d.err(); err == nil && p.Reason != "" && !slices.Contains(parkedReasons, p.Reason) { // the library would name reason
		err = invalidRequest("parkedReason", "must be exhausted, refused or disabled")
	}
	return p, err
}
