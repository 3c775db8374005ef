package httpapi

import (
	"context"
	"net/http"
	"net/url"
	"strconv"
	"time"

	"github.com/danielgtaylor/huma/v2"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/server/auth"
	"github.com/notifyq/notifyq/internal/server/route"
	"github.com/notifyq/notifyq/internal/wire/api"
)

func (a *apiHandler) statusRoutes() []route.Route {
	return []route.Route{{
		Op: huma.Operation{
			OperationID: "get-status",
			Method:      http.MethodGet,
			Path:        "/status",
			Summary:     "Check the queue's health",
			Description: "Returns the current problems of the queue, or of the key's tenant. The status code is 200 at every " +
				"level. A check that does not complete is reported as unknown.",
			Tags: []string{tagHealth},
		},
		Scope:       auth.ScopeRead,
		HealthCheck: true,
		Query: []route.Parameter{
			{
				Name:   "lagWarningSeconds",
				Doc:    "How long a job can be due before it causes a warning. The default is 60",
				Schema: &huma.Schema{Type: huma.TypeNumber},
			},
			{
				Name:   "lagCriticalSeconds",
				Doc:    "How long a job can be due before it is critical. The default is 600",
				Schema: &huma.Schema{Type: huma.TypeNumber},
			},
		},
		Successes: route.OK[api.QueueStatus]("The health report"),
		Serve:     a.getStatus,
	}, {
		Op: huma.Operation{
			OperationID: "list-workers",
			Method:      http.MethodGet,
			Path:        "/workers",
			Summary:     "List workers",
			Description: "Returns up to 1,000 workers, running workers first. Workers too old to register themselves are not listed.",
			Tags:        []string{tagWorkers},
		},
		Scope:      auth.ScopeRead,
		AllTenants: true,
		Successes:  route.OK[api.Workers]("The workers"),
		Serve:      listWorkers,
	}}
}

func (a *apiHandler) getStatus(ctx context.Context, call *route.Call) (route.Reply, error) {
	lagWarning, err := readLag(call.Query, "lagWarningSeconds")
	if err != nil {
		return route.Reply{}, err
	}

	lagCritical, err := readLag(call.Query, "lagCriticalSeconds")
	if err != nil {
		return route.Reply{}, err
	}

	health, err := call.Client.Health(ctx, notifyq.HealthParams{
		LagWarning:  lagWarning,
		LagCritical: lagCritical,
		Timeout:     a.cfg.Timeout,
	})
	if err != nil {
		return route.Reply{}, err
	}

	return route.Reply{Body: newQueueStatusBody(&health)}, nil
}

func readLag(query url.Values, name string) (time.Duration, error) {
	if !query.Has(name) {
		return 0, nil
	}

	const rule = "must be a number between 0.001 and 1,000,000,000"
	seconds, err := strconv.ParseFloat(query.Get(name), 64)
	if err != nil {
		return 0, invalidRequest(name, rule)
	}

	inRange := seconds >= 0.001 && seconds <= 1e9 // false for NaN
	if !inRange {
		return 0, invalidRequest(name, rule)
	}
	return time.Duration(seconds * float64(time.Second)), nil
}

func newQueueStatusBody(h *notifyq.Health) api.QueueStatus {
	body := api.QueueStatus{
		Level:     string(h.Level),
		CheckedAt: api.At(h.CheckedAt),
		Unchecked: append([]string{}, h.Unchecked...),
		Problems:  make([]api.QueueProblem, len(h.Problems)),
		Channels:  newChannelStateBodies(h.Channels),
	}

	for _, r := range h.Reminders {
		body.Reminders = append(body.Reminders, api.Reminder{Code: r.Code, Text: r.Text, Do: r.Do})
	}

	for i := range h.Problems {
		p := &h.Problems[i]
		body.Problems[i] = api.QueueProblem{
			Code:     string(p.Code),
			Level:    string(p.Level),
			Text:     p.Text,
			Do:       p.Do,
			Command:  api.Text(p.Command),
			Since:    api.At(p.Since),
			Count:    p.Count,
			Channel:  api.Text(p.Channel),
			Tenant:   api.Text(p.Tenant),
			Endpoint: api.Text(p.Endpoint),
			Status:   api.Text(p.Status),
			Error:    api.Text(p.Error),
			JobID:    api.OptionalID(p.JobID),
			Group:    api.Text(p.Group),
			Category: api.Text(p.Category),
			Topic:    api.Text(p.Topic),
		}
	}

	return body
}

func listWorkers(ctx context.Context, call *route.Call) (route.Reply, error) {
	known, err := call.Client.Workers(ctx)
	if err != nil {
		return route.Reply{}, err
	}

	items := make([]api.Worker, len(known))
	for i := range known {
		items[i] = newWorkerBody(&known[i])
	}
	return route.Reply{Body: api.Workers{Items: items}}, nil
}

func newWorkerBody(w *notifyq.KnownWorker) api.Worker {
	body := api.Worker{
		Name:         w.Name,
		Version:      w.Version,
		Channels:     make([]string, len(w.Channels)),
		StartedAt:    api.At(w.StartedAt),
		Alive:        w.Alive,
		Unresponsive: w.Unresponsive,
		SeenAt:       api.At(w.SeenAt),
		GoneAt:       api.At(w.GoneAt),
		Draining:     w.Draining,
		LeftAlone:    make([]api.LeftAlone, len(w.LeftAlone)),
	}

	for i, channel := range w.Channels {
		body.Channels[i] = string(channel)
	}

	for i, l := range w.LeftAlone {
		body.LeftAlone[i] = api.LeftAlone{
			Channel: string(l.Channel),
			Until:   api.At(l.Until),
			JobID:   api.OptionalID(l.JobID),
		}
	}
	return body
}
