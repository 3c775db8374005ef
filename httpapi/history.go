package httpapi

import (
	"context"
	"net/http"

	"github.com/danielgtaylor/huma/v2"

	"github.com/notifyq/notifyq"
)

type historyBody struct {
	_          struct{}           `additionalProperties:"true"`
	Operations []jobOperationBody `json:"operations" nullable:"false"`
	Events     []jobEventBody     `json:"events" nullable:"false"`
}

type jobOperationBody struct {
	_      struct{}  `additionalProperties:"true"`
	At     timestamp `json:"at"`
	Action string    `json:"action" example:"redrive" doc:"Future versions may add actions"`
	Actor  *string   `json:"actor" doc:"Hidden from keys restricted to a tenant"`
	Reason *string   `json:"reason" doc:"Hidden from keys restricted to a tenant"`
}

type jobEventBody struct {
	_             struct{}  `additionalProperties:"true"`
	ID            string    `json:"id" format:"uuid"`
	Topic         string    `json:"topic" example:"notification.sent"`
	CreatedAt     timestamp `json:"createdAt"`
	NextAttemptAt timestamp `json:"nextAttemptAt" nullable:"true" doc:"Null unless the event is pending"`
	PublishedAt   timestamp `json:"publishedAt" nullable:"true"`
	ParkedAt      timestamp `json:"parkedAt" nullable:"true"`
	ParkedReason  *string   `json:"parkedReason" doc:"exhausted, refused or disabled"`
	Failures      int       `json:"failures" minimum:"0"`
	Endpoint      *string   `json:"endpoint" doc:"Hidden from keys restricted to a tenant"`
	LastError     *string   `json:"lastError" doc:"Hidden from keys restricted to a tenant"`
}

func (a *api) historyEndpoint() endpoint {
	return endpoint{
		op: huma.Operation{
			OperationID: "get-notification-history", Method: http.MethodGet, Path: "/notifications/{id}/history",
			Summary:     "Retrieve a job's audit log and events",
			Description: "Returns the job's latest 100 operator actions and 100 events, oldest first.",
			Tags:        []string{tagNotifications},
		},
		scope:     ScopeRead,
		successes: []success{{status: http.StatusOK, doc: "The job's history", body: historyBody{}}},
		problems:  []int{http.StatusNotFound},
		serve: func(ctx context.Context, c *call) (reply, error) {
			id, err := c.pathID()
			if err != nil {
				return reply{}, err
			}
			operations, err := c.client.Operations(ctx, id)
			if err != nil {
				return reply{}, err
			}
			events, err := c.client.JobEvents(ctx, id)
			return reply{body: newHistoryBody(operations, events)}, err
		},
	}
}

func newHistoryBody(operations []notifyq.JobOperation, events []notifyq.JobEvent) historyBody {
	body := historyBody{Operations: make([]jobOperationBody, len(operations)), Events: make([]jobEventBody, len(events))}
	for i, o := range operations {
		body.Operations[i] = jobOperationBody{At: timestamp(o.At), Action: o.What, Actor: orNull(o.Actor), Reason: orNull(o.Reason)}
	}
	for i := range events {
		e := &events[i]
		body.Events[i] = jobEventBody{
			ID: e.ID.String(), Topic: e.Topic, CreatedAt: timestamp(e.CreatedAt), NextAttemptAt: timestamp(e.NextAttemptAt),
			PublishedAt: timestamp(e.PublishedAt), ParkedAt: timestamp(e.ParkedAt), ParkedReason: orNull(string(e.Reason)),
			Failures: e.Failures, Endpoint: orNull(e.Endpoint), LastError: orNull(e.LastError),
		}
	}
	return body
}
