package httpapi

import (
	"context"
	"net/http"

	"github.com/danielgtaylor/huma/v2"

	"github.com/notifyq/notifyq"
)

// workerBody is a worker in a response.
type workerBody struct {
	_            struct{}        `additionalProperties:"true"`
	Name         string          `json:"name" doc:"The worker's ID, as shown in attempts and logs"`
	Version      string          `json:"version" doc:"The notifyq version that the worker runs"`
	Channels     []string        `json:"channels" nullable:"false"`
	StartedAt    timestamp       `json:"startedAt"`
	Alive        bool            `json:"alive"`
	Unresponsive bool            `json:"unresponsive" doc:"True if an offline worker is still connected but sends no heartbeats, as when it is frozen"`
	SeenAt       timestamp       `json:"seenAt" doc:"The latest time at which the worker is known to have been running"`
	GoneAt       timestamp       `json:"goneAt" nullable:"true" doc:"When the worker went offline, if known. Offline workers are listed for one day"`
	Draining     bool            `json:"draining" doc:"True during graceful shutdown"`
	LeftAlone    []leftAloneBody `json:"leftAlone" nullable:"false" doc:"Channels on which this worker has an open circuit and no other call succeeds"`
}

// leftAloneBody is an open circuit. The type's name is the schema name in the OpenAPI document.
type leftAloneBody struct {
	_       struct{}  `additionalProperties:"true"`
	Channel string    `json:"channel" example:"EMAIL"`
	Until   timestamp `json:"until" nullable:"true"`
	JobID   *string   `json:"jobId" format:"uuid" doc:"A job whose lastError shows why the circuit opened"`
}

// workersBody is the response to a list of workers.
type workersBody struct {
	_     struct{}     `additionalProperties:"true"`
	Items []workerBody `json:"items" nullable:"false"`
}

func (a *api) workersEndpoint() endpoint {
	return endpoint{
		op: huma.Operation{
			OperationID: "list-workers", Method: http.MethodGet, Path: "/workers", Summary: "List workers",
			Description: "Returns up to 1,000 workers, running workers first. Workers too old to register themselves are not listed.",
			Tags:        []string{tagWorkers},
		},
		scope:      ScopeRead,
		allTenants: true,
		successes:  []success{{status: http.StatusOK, doc: "The workers", body: workersBody{}}},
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
		Unresponsive: w.Unresponsive, SeenAt: timestamp(w.SeenAt),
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
