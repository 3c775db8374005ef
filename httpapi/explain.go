package httpapi

import (
	"context"
	"net/http"

	"github.com/danielgtaylor/huma/v2"
	"github.com/google/uuid"

	"github.com/notifyq/notifyq"
)

type explanationBody struct {
	_      struct{}    `additionalProperties:"true"`
	Job    jobBody     `json:"job"`
	Causes []causeBody `json:"causes" nullable:"false" minItems:"1" doc:"All causes that apply, most important first"`
}

// causeBody is one reason that a job is delayed or has ended.
type causeBody struct {
	_       struct{}  `additionalProperties:"true"`
	Code    string    `json:"code" example:"channel_paused" doc:"Machine-readable cause. Future versions may add codes"`
	Text    string    `json:"text" doc:"Human-readable description"`
	Do      *string   `json:"do" doc:"Suggested action"`
	Until   timestamp `json:"until" nullable:"true" doc:"When the cause is expected to clear, if known"`
	By      *string   `json:"by" doc:"The operator, worker or webhook endpoint responsible. Hidden from keys restricted to a tenant"`
	Reason  *string   `json:"reason" doc:"The reason recorded with the action"`
	JobID   *string   `json:"jobId" format:"uuid" doc:"A related job whose lastError shows the underlying error"`
	EventID *string   `json:"eventId" format:"uuid" doc:"The job's event, if the cause concerns it"`
	Command *string   `json:"command" doc:"A CLI command that performs the suggested action"`
}

func (a *api) explainEndpoint() endpoint {
	return endpoint{
		op: huma.Operation{
			OperationID: "explain-notification", Method: http.MethodGet, Path: "/notifications/{id}/explain",
			Summary:     "Explain a job's status",
			Description: "Returns why the job is still pending or why it ended. Always reads from the primary database.",
			Tags:        []string{tagNotifications},
		},
		scope:     ScopeRead,
		successes: []success{{status: http.StatusOK, doc: "The job and the causes of its status", body: explanationBody{}}},
		problems:  []int{http.StatusNotFound},
		serve: func(ctx context.Context, c *call) (reply, error) {
			id, err := c.pathID()
			if err != nil {
				return reply{}, err
			}
			why, err := c.client.Explain(ctx, id)
			body := explanationBody{Job: newJobBody(&why.Job), Causes: make([]causeBody, len(why.Causes))}
			for i := range why.Causes {
				body.Causes[i] = newCauseBody(&why.Causes[i])
			}
			return reply{body: body}, err
		},
	}
}

func newCauseBody(c *notifyq.Cause) causeBody {
	return causeBody{
		Code: string(c.Code), Text: c.Text, Do: orNull(c.Do), Until: timestamp(c.Until), By: orNull(c.By), Reason: orNull(c.Reason),
		JobID: idOrNull(c.JobID), EventID: idOrNull(c.EventID), Command: orNull(c.Command),
	}
}

func idOrNull(id uuid.UUID) *string {
	if id == uuid.Nil {
		return nil
	}
	return orNull(id.String())
}
