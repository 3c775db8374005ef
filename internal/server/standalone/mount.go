package standalone

import (
	"net/http"
	"reflect"
	"strconv"

	"github.com/danielgtaylor/huma/v2"
)

// mounted is a route with its own handler. It needs no API key and exposes no job data.
type mounted struct {
	handler   http.Handler
	op        huma.Operation
	responses map[int]string
	content   map[string]*huma.MediaType // of all responses
	problems  []int
}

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
		GivenUp   int64    `json:"givenUp" doc:"Parked events, including those held for a disabled endpoint"`
	}
	demoReceiptBody struct {
		_            struct{} `additionalProperties:"true"`
		Duplicate    bool     `json:"duplicate"`
		Redeliveries int64    `json:"redeliveries" doc:"How often the event has arrived again"`
	}
)

func (h *Handler) mount() {
	healthy := map[int]string{http.StatusOK: "Healthy", http.StatusServiceUnavailable: "Unhealthy"}
	for _, m := range []mounted{
		{h.cfg.Health, huma.Operation{
			OperationID: "get-health", Method: http.MethodGet, Path: "/health", Summary: "Check database connectivity",
		}, healthy, h.content(healthCheckBody{}), nil},
		{h.cfg.Health, huma.Operation{
			OperationID: "get-livez", Method: http.MethodGet, Path: "/livez", Summary: "Check liveness",
		}, map[int]string{http.StatusOK: "Alive"}, h.content(livenessBody{}), nil},
		{h.cfg.Health, huma.Operation{
			OperationID: "get-readyz", Method: http.MethodGet, Path: "/readyz", Summary: "Check readiness",
		}, healthy, h.content(readinessBody{}), nil},
		{h.cfg.Metrics, huma.Operation{
			OperationID: "get-metrics", Method: http.MethodGet, Path: "/metrics", Summary: "Retrieve metrics",
			Description: "Returns the Prometheus text format, or a JSON summary if the Accept header prefers application/json.",
		}, map[int]string{http.StatusOK: "The metrics"}, h.content(metricsSummaryBody{}, "text/plain"), []int{http.StatusServiceUnavailable}},
		{h.cfg.Demo, huma.Operation{
			OperationID: "receive-demo-webhook", Method: http.MethodPost, Path: "/webhooks/mock", Summary: "Receive an event (demo)",
			Description: "A webhook endpoint for testing. It verifies the signature, stores event IDs and counts duplicate deliveries.",
			Tags:        []string{"webhooks"},
		}, map[int]string{http.StatusOK: "Received"}, h.content(demoReceiptBody{}), []int{
			http.StatusBadRequest, http.StatusUnauthorized, http.StatusRequestEntityTooLarge, http.StatusUnsupportedMediaType,
			http.StatusTooManyRequests, http.StatusServiceUnavailable,
		}},
	} {
		if m.handler != nil {
			h.Handle(h.mountedOperation(m), m.handler.ServeHTTP)
		}
	}
}

func (h *Handler) mountedOperation(m mounted) *huma.Operation {
	op := m.op
	if op.Tags == nil {
		op.Tags = []string{"health"}
	}
	if op.Security == nil {
		op.Security = []map[string][]string{}
	}
	op.Responses = map[string]*huma.Response{}
	for status, doc := range m.responses {
		op.Responses[strconv.Itoa(status)] = &huma.Response{Description: doc, Content: m.content}
	}
	for _, status := range append(m.problems, http.StatusInternalServerError) {
		op.Responses[strconv.Itoa(status)] = h.ProblemResponse(status)
	}
	return &op
}

// content documents a body that is JSON of body's type, or text of one of the other media types.
func (h *Handler) content(body any, others ...string) map[string]*huma.MediaType {
	content := map[string]*huma.MediaType{"application/json": {Schema: h.schemaOf(body)}}
	for _, mediaType := range others {
		content[mediaType] = &huma.MediaType{Schema: &huma.Schema{Type: huma.TypeString}}
	}
	return content
}

func (h *Handler) schemaOf(body any) *huma.Schema {
	return h.OpenAPI().Components.Schemas.Schema(reflect.TypeOf(body), true, "")
}
