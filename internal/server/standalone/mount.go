package standalone

import (
	"net/http"
	"reflect"

	"github.com/danielgtaylor/huma/v2"

	"github.com/notifyq/notifyq/internal/server/auth"
	"github.com/notifyq/notifyq/internal/server/route"
)

// These types document the responses of handlers in other packages. A test keeps them consistent.
type (
	livenessBody struct {
		_      struct{} `additionalProperties:"true"`
		Status string   `json:"status" doc:"Always ok"`
	}
	readinessBody struct {
		_        struct{} `additionalProperties:"true"`
		Status   string   `json:"status" enum:"ready,unready"`
		Failing  []string `json:"failing" nullable:"false" doc:"The causes of a 503, such as database, schema, loops or draining"`
		Impaired []string `json:"impaired,omitempty" nullable:"false" doc:"Failing checks that leave the process ready, such as replica"`
		Reason   string   `json:"reason,omitempty" doc:"Describes the problem"`
		Note     string   `json:"note,omitempty" doc:"A remark about the process's configuration"`
	}
	healthCheckBody struct {
		_       struct{}                       `additionalProperties:"true"`
		Status  string                         `json:"status" enum:"ok,error"`
		Info    map[string]healthComponentBody `json:"info" doc:"The healthy components, such as database"`
		Error   map[string]healthComponentBody `json:"error" doc:"The failing components"`
		Details map[string]healthComponentBody `json:"details" doc:"All components"`
	}
	healthComponentBody struct {
		_      struct{} `additionalProperties:"true"`
		Status string   `json:"status" enum:"up,down"`
	}
	metricsSummaryBody struct {
		_               struct{}            `additionalProperties:"true"`
		Jobs            metricsJobsBody     `json:"jobs" doc:"The number of jobs in each status"`
		QueueLagSeconds float64             `json:"queueLagSeconds"`
		Webhooks        metricsWebhooksBody `json:"webhooks" doc:"The number of events in each state"`
		Estimated       bool                `json:"estimated" doc:"True if any count is an estimate"`
	}
	metricsJobsBody struct {
		_            struct{} `additionalProperties:"true"`
		Pending      int64    `json:"pending"`
		Processing   int64    `json:"processing"`
		Sent         int64    `json:"sent"`
		Failed       int64    `json:"failed"`
		DeadLettered int64    `json:"deadLettered"`
		Cancelled    int64    `json:"cancelled"`
	}
	metricsWebhooksBody struct {
		_         struct{} `additionalProperties:"true"`
		Pending   int64    `json:"pending"`
		Delivered int64    `json:"delivered"`
		GivenUp   int64    `json:"givenUp" doc:"Events that are no longer retried, including those kept for a disabled endpoint"`
	}
	demoReceiptBody struct {
		_            struct{} `additionalProperties:"true"`
		Duplicate    bool     `json:"duplicate"`
		Redeliveries int64    `json:"redeliveries" doc:"How often the event has arrived again"`
	}
)

// addMountedRoutes adds the routes whose handlers are configured. Only /metrics needs an API key, because it has all tenants' totals.
func (h *Handler) addMountedRoutes() {
	op := func(id, path, summary, description string) huma.Operation {
		return huma.Operation{
			OperationID: id,
			Method:      http.MethodGet,
			Path:        path,
			Summary:     summary,
			Description: description,
			Tags:        []string{"health"},
		}
	}

	routes := []route.Route{{
		Op:        op("get-health", "/health", "Check database connectivity", ""),
		Successes: healthResponses[healthCheckBody](),
		Handler:   h.cfg.Health,
	}, {
		Op:        op("get-livez", "/livez", "Check liveness", ""),
		Successes: route.OK[livenessBody]("Alive"),
		Handler:   h.cfg.Health,
	}, {
		Op:        op("get-readyz", "/readyz", "Check readiness", ""),
		Successes: healthResponses[readinessBody](),
		Handler:   h.cfg.Health,
	}, {
		Op: op("get-metrics", "/metrics", "Retrieve metrics",
			"Returns the Prometheus text format, or a JSON summary if the Accept header prefers application/json."),
		Successes: []route.Success{{
			Status: http.StatusOK,
			Doc:    "The metrics",
			Type:   reflect.TypeFor[metricsSummaryBody](),
			File:   route.PlainText,
		}},
		Scope:      auth.ScopeRead,
		AllTenants: true,
		Handler:    h.cfg.Metrics,
	}, {
		Op: huma.Operation{
			OperationID: "receive-demo-webhook",
			Method:      http.MethodPost,
			Path:        "/webhooks/mock",
			Summary:     "Receive an event (demo)",
			Description: "A webhook endpoint for testing. It verifies the signature, stores event IDs and counts duplicates.",
			Tags:        []string{"webhooks"},
		},
		Successes: route.OK[demoReceiptBody]("Received"),
		Problems: []int{
			http.StatusBadRequest, http.StatusUnauthorized, http.StatusRequestEntityTooLarge, http.StatusUnsupportedMediaType,
			http.StatusTooManyRequests, http.StatusServiceUnavailable,
		},
		Handler: h.cfg.Demo,
	}}

	for _, r := range routes {
		if r.Handler != nil {
			h.Add(r)
		}
	}
}

func healthResponses[Body any]() []route.Success {
	return append(route.OK[Body]("Healthy"), route.Status[Body](http.StatusServiceUnavailable, "Unhealthy")...)
}
