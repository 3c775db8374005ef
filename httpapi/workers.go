package httpapi

import (
	"context"
	"net/http"

	"github.com/danielgtaylor/huma/v2"

	"github.com/notifyq/notifyq"
)

// workerBody is a worker as it is sent.
type workerBody struct {
	_         struct{}        `additionalProperties:"true"`
	Name      string          `json:"name" doc:"As in lockedBy and in its logs"`
	Version   string          `json:"version" doc:"Of notifyq"`
	Channels  []string        `json:"channels" nullable:"false"`
	StartedAt timestamp       `json:"startedAt"`
	Alive     bool            `json:"alive"`
	GoneAt    timestamp       `json:"goneAt" nullable:"true" doc:"When others noticed that it is gone; it is shown for a day"`
	Draining  bool            `json:"draining" doc:"It was told to stop"`
	LeftAlone []leftAloneBody `json:"leftAlone" nullable:"false" doc:"Channels whose providers it does not call for a while, since they fail"`
}

// leftAloneBody is a provider that a worker does not call for a while.
type leftAloneBody struct {
	_       struct{}  `additionalProperties:"true"`
	Channel string    `json:"channel" example:"EMAIL"`
	Until   timestamp `json:"until" nullable:"true"`
	JobID   *string   `json:"jobId" format:"uuid" doc:"Whose lastError tells why"`
}

// workersBody is the answer to a list of workers.
type workersBody struct {
	_     struct{}     `additionalProperties:"true"`
	Items []workerBody `json:"items" nullable:"false"`
}

func (a *api) workersEndpoint() endpoint {
	return endpoint{
		op: huma.Operation{
			OperationID: "list-workers", Method: http.MethodGet, Path: "/workers", Summary: "List the workers",
			Description: "Up to 1,000, those first that live. Workers of the first release are not known.",
			Tags:        []string{tagWorkers},
		},
		scope:      ScopeRead,
		allTenants: true,
		successes:  []success{{status: http.StatusOK, words: "The workers", body: workersBody{}}},
		serve: func(ctx context.Context, c *call) (reply, error) {
			known, err := c.client.Workers(ctx)
			items := make([]workerBody, len(known))
			for i := range known {
				items[i] = newWorkerBody(&known[i])
			}
			return reply{body: workersBody{Items: items}}, err
		},
	}
}

func newWorkerBody(w *notifyq.KnownWorker) workerBody {
	body := workerBody{
		Name: w.Name, Version: w.Version, Channels: make([]string, len(w.Channels)), StartedAt: timestamp(w.StartedAt), Alive: w.Alive,
		GoneAt: timestamp(w.GoneAt), Draining: w.Draining, LeftAlone: make([]leftAloneBody, len(w.LeftAlone)),
	}
	for i, channel := range w.Channels {
		body.Channels[i] = string(channel)
	}
	for i, l := range w.LeftAlone {
		body.LeftAlone[i] = leftAloneBody{Channel: string(l.Channel), Until: timestamp(l.Until), JobID: idOrNull(l.JobID)}
	}
	return body
}
