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
	Reports    []jobReportBody    `json:"reports" nullable:"false"`
}

type jobReportBody struct {
	_             struct{}  `additionalProperties:"true"`
	Kind          string    `json:"kind" example:"bounced" doc:"Future versions may add kinds"`
	At            timestamp `json:"at"`
	Provider      string    `json:"provider" example:"ses"`
	ProviderID    *string   `json:"providerId"`
	Address       *string   `json:"address" doc:"The recipient, cc or bcc; null after erasure"`
	Code          *string   `json:"code" doc:"The vendor's status code"`
	Detail        *string   `json:"detail" doc:"The vendor's diagnostic text"`
	Authenticated bool      `json:"authenticated" doc:"False for a bounce or feedback mail, which can be forged"`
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
			Summary:     "Retrieve a job's audit log, events and delivery reports",
			Description: "Returns the job's latest 100 operator actions and 100 events, and its delivery reports, oldest first.",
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
			if err != nil {
				return reply{}, err
			}
			reports, err := c.client.Reports(ctx, id)
			return reply{body: newHistoryBody(operations, events, reports)}, err
		},
	}
}

func newHistoryBody(operations []notifyq.JobOperation, events []notifyq.JobEvent, reports []notifyq.Report) historyBody {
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
	body.Reports = make([]jobReportBody, len(reports))
	for i, r := range reports {
		body.Reports[i] = jobReportBody{
			Kind: string(r.Kind), At: timestamp(r.At), Provider: r.Provider, ProviderID: orNull(r.ProviderID), Address: orNull(r.Address),
			Code: orNull(r.Code), Detail: orNull(r.Detail), Authenticated: !r.Unauthenticated,
		}
	}
	return body
}
