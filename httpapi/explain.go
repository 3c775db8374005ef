package httpapi

import (
	"context"
	"net/http"

	"github.com/danielgtaylor/huma/v2"
	"github.com/google/uuid"

	"github.com/notifyq/notifyq"
)

// explanationBody is why a job is where it is.
type explanationBody struct {
	_      struct{}    `additionalProperties:"true"`
	Job    jobBody     `json:"job"`
	Causes []causeBody `json:"causes" nullable:"false" minItems:"1" doc:"All that hold, the most important first"`
}

// causeBody is one thing that holds a job back, or that ended it.
type causeBody struct {
	_      struct{}  `additionalProperties:"true"`
	Code   string    `json:"code" example:"channel_paused" doc:"There may be new ones"`
	Text   string    `json:"text" doc:"A sentence for people"`
	Do     *string   `json:"do" doc:"What they can do"`
	Until  timestamp `json:"until" nullable:"true" doc:"When it ends by itself, if anybody knows"`
	By     *string   `json:"by" doc:"Who did it: an operator, a worker or a receiver. Not told to the key of a tenant"`
	Reason *string   `json:"reason" doc:"What they gave"`
	JobID  *string   `json:"jobId" format:"uuid" doc:"Another job, whose lastError tells why"`
}

func (a *api) explainEndpoint() endpoint {
	return endpoint{
		op: huma.Operation{
			OperationID: "explain-notification", Method: http.MethodGet, Path: "/notifications/{id}/explain",
			Summary:     "Explain why a job waits, or what ended it",
			Description: "As it is now: the primary is asked.",
			Tags:        []string{tagNotifications},
		},
		scope:     ScopeRead,
		successes: []success{{status: http.StatusOK, words: "Why", body: explanationBody{}}},
		problems:  []int{http.StatusNotFound},
		serve: func(ctx context.Context, c *call) (reply, error) {
			id, err := c.jobID()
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
		JobID: idOrNull(c.JobID),
	}
}

func idOrNull(id uuid.UUID) *string {
	if id == uuid.Nil {
		return nil
	}
	return orNull(id.String())
}
